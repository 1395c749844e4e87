"""Leader election, and the statuses of a role's candidates. Nothing here renews a lease in the background."""

from __future__ import annotations

import logging
import time
from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Literal

from .transport import Error, Transport, given, millis, route

logger = logging.getLogger(__name__)

CAMPAIGN_SECONDS = 30
RETRY_SECONDS = 0.5
# How long after its `waitMs` the proxy still waits for the clouds.
WATCH_OVERRUN_MS = 3000
# The codes which say that the caller does not hold the role, as opposed to not knowing.
NOT_HELD = ("lease_held", "lease_frozen", "stale_token")


def now() -> float:
    """A monotonic clock that also counts the time for which the machine was suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True)
class Tenure:
    """The right to act as the leader for `valid_for` seconds from `asked_at`, which is before the request."""

    fencing_token: int
    asked_at: float
    valid_for: float
    lease: float
    grant: str = field(repr=False)

    def remaining(self) -> float:
        """The seconds for which the program may still act."""
        return max(0.0, self.asked_at + self.valid_for - now())


@dataclass(frozen=True)
class Leader:
    """A role as a quorum sees it. A new role is `starting` for one lease, in which nobody can win it."""

    state: Literal["held", "free", "starting"]
    name: str | None
    fencing_token: int
    lease: float


@dataclass(frozen=True)
class Status:
    candidate: str
    version: int
    data: Any


@dataclass(frozen=True)
class Statuses:
    """The unexpired statuses, and the latest one that a holder published, which does not expire."""

    current: list[Status]
    last_holder: Status | None


class Role:
    def __init__(self, transport: Transport, tenant: str, name: str) -> None:
        self.name = name
        self._transport, self._path = transport, ("tenants", tenant, "roles", name)

    def lead(self, candidate: str, *, interval: float = 1) -> Generator[Tenure, None, None]:
        """Campaigns forever, and yields every `interval`, or third of a lease if that is less, while it leads.

        Each step follows a renewal, and has at least a quarter of the lease left. Send its `fencing_token` with every
        write. Leaving the loop releases the role. Only an error that waiting cannot cure is raised.
        """
        campaign = {"candidate": candidate, "waitMs": millis(CAMPAIGN_SECONDS)}
        session = None
        try:
            while True:
                try:
                    if session is None:
                        won = self._transport.call(
                            "POST", route(*self._path, "acquire"), campaign, wait=CAMPAIGN_SECONDS
                        )
                        session = {"session": won["session"]}
                    tenure = _claim(self._transport, route(*self._path, "renew"), session)
                except Error as error:
                    if not error.retryable and error.code not in NOT_HELD:
                        raise
                    if error.code == "stale_token":
                        session = None
                    logger.log(logging.DEBUG if error.code == "lease_held" else logging.WARNING, "%s", error)
                    time.sleep(RETRY_SECONDS)
                    continue
                pause = tenure.lease / 10
                if tenure.remaining() >= tenure.lease / 4:
                    yield tenure
                    pause = min(interval, tenure.lease / 3)
                time.sleep(max(0, tenure.asked_at + pause - now()))
        finally:
            if session is not None:
                with suppress(Error):  # The lease expires by itself.
                    self._transport.call("POST", route(*self._path, "release"), session)

    def leader(self) -> Leader:
        """Says who leads. Never act as the leader on this answer."""
        return self._watch(0, waitMs=max(0, self._transport.proxy_timeout_ms - WATCH_OVERRUN_MS))

    def watch(self, fencing_token: int, *, wait: float = 30) -> Leader:
        """Like `leader`, but first waits up to `wait` for another token than this one. 0 stands for no leader."""
        return self._watch(wait, fencingToken=fencing_token, waitMs=millis(wait))

    def session(self, candidate: str) -> Session:
        return Session(self._transport, route(*self._path, "sessions", candidate))

    def publish_status(self, candidate: str, data: object, *, ttl: float, fencing_token: int | None = None) -> None:
        """Publishes JSON that expires after `ttl`. With the holder's `fencing_token`, it also becomes `last_holder`."""
        body = given(ttlMs=millis(ttl), fencingToken=fencing_token) | {"status": data}
        self._transport.call("PUT", self._status_route(candidate), body)

    def statuses(self) -> Statuses:
        answer = self._transport.call("GET", self._status_route())
        last = answer["lastHolder"]
        return Statuses([_status(it) for it in answer["statuses"]], _status(last) if last else None)

    def clear_statuses(self) -> None:
        """Removes the statuses of all candidates, and `last_holder`."""
        self._transport.call("DELETE", self._status_route())

    def _status_route(self, *candidate: str) -> str:
        return route(*self._path, "statuses", *candidate, timeoutMs=self._transport.proxy_timeout_ms)

    def _watch(self, wait: float, **query: object) -> Leader:
        answer = self._transport.call("GET", route(*self._path, "watch", **query), wait=wait)
        return Leader(answer["state"], answer["leader"], answer["fencingToken"], answer["leaseMs"] / 1000)


class Session:
    """A named session, which survives restarts of the program and of the proxy. Only one process may use its name.

    It serves a program with a loop of its own. After an `Error`, the earlier tenure stands until it ends.
    """

    def __init__(self, transport: Transport, path: str) -> None:
        self._transport, self._path = transport, path

    def acquire(self, duration: float | None = None) -> Tenure | None:
        """Wins or renews the role for `duration`, by default its lease. Returns None if it is not free."""
        return self._claim("acquire", duration)

    def renew(self, duration: float | None = None) -> Tenure | None:
        """Returns None if this session does not hold the role."""
        return self._claim("renew", duration)

    def release(self, tenure: Tenure) -> bool:
        """Takes the latest tenure, so that a delayed request cannot end a later one."""
        return bool(self._transport.call("POST", f"{self._path}/release", {"grant": tenure.grant})["released"])

    def _claim(self, verb: str, duration: float | None) -> Tenure | None:
        body = given(durationMs=millis(duration), waitMs=self._transport.proxy_timeout_ms)
        try:
            return _claim(self._transport, f"{self._path}/{verb}", body)
        except Error as error:
            if error.code in NOT_HELD:
                return None
            raise


def _claim(transport: Transport, path: str, body: object) -> Tenure:
    asked_at = now()
    answer = transport.call("POST", path, body)
    return Tenure(
        answer["fencingToken"], asked_at, answer["validForMs"] / 1000, answer["leaseMs"] / 1000, answer["grant"]
    )


def _status(answer: dict[str, Any]) -> Status:
    return Status(answer["candidate"], answer["version"], answer["status"])
