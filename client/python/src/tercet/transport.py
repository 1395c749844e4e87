"""HTTP to the local proxy, and its errors. The proxy signs, verifies and fails over between clouds."""

from __future__ import annotations

import http.client
import json
import logging
import socket
import time
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

logger = logging.getLogger(__name__)

# The proxy gets this share of a timeout, so that its own error, which names the cause, arrives in time.
PROXY_SHARE = 0.85
RECONNECT_SECONDS = 0.1


class Error(Exception):
    """A failed request. `code` is one of docs/reference/errors.md, or `proxy_unreachable`.

    `retryable` says that the same request may succeed later, and `outcome_unknown` that this one may take effect.
    """

    def __init__(self, code: str, detail: str, retryable: bool = False, outcome_unknown: bool = False) -> None:
        super().__init__(code, detail)
        self.code = code
        self.detail = detail
        self.retryable = retryable
        self.outcome_unknown = outcome_unknown

    def __str__(self) -> str:
        return f"{self.detail} ({self.code})"


@dataclass(frozen=True)
class Rejection:
    """A cloud's vote against an event. `account` is None in a tenant without confirmers."""

    cloud: str
    account: str | None
    reason: str


class Rejected(Error):
    """The event was rejected, and will never be FINAL. Do not submit it again, under any id."""

    rejections: list[Rejection]


class Rewound(Error):
    """The feed has gone back, as after a restore. Go on at the cursor `resume_from`, and skip what you have seen."""

    resume_from: str


class Conflict(Error):
    """A write named a version that is not the current one, and changed nothing."""


@dataclass(frozen=True)
class Transport:
    """Opens one connection per request, so threads and forked processes can share it."""

    address: str
    token: str | None = field(repr=False)
    timeout: float

    def __post_init__(self) -> None:
        url = urlsplit(self.address)
        if "://" in self.address and not (url.scheme == "http" and url.port):
            raise ValueError(
                f"the proxy's address must be a socket's path or http://127.0.0.1:PORT, not {self.address}"
            )

    @property
    def proxy_timeout_ms(self) -> int:
        return round(self.timeout * PROXY_SHARE * 1000)

    def call(self, method: str, path: str, body: object = None, *, wait: float = 0) -> Any:
        return json.loads(self.send(method, path, body, wait=wait))

    def send(self, method: str, path: str, body: object = None, *, wait: float = 0) -> bytes:
        """`wait` is the length of a long poll, which does not count against the timeout."""
        data = None if body is None else json.dumps(body, allow_nan=False).encode()
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        connection = http.client.HTTPConnection(urlsplit(self.address).netloc or "proxy")
        deadline = time.monotonic() + self.timeout
        connected = False
        try:
            self._connect(connection, deadline)
            connection.sock.settimeout(max(deadline - time.monotonic(), RECONNECT_SECONDS) + wait)
            connected = True
            connection.request(method, path, data, headers)
            response = connection.getresponse()
            answer = response.read()
        except (OSError, http.client.HTTPException) as error:
            detail = f"no answer from `tercet proxy` at {self.address}: {error}"
            raise Error("proxy_unreachable", detail, retryable=True, outcome_unknown=connected) from error
        finally:
            connection.close()
        if response.status < 300:
            return answer

        # The caller of a batch returns each item's result, which this error has too.
        refusal = self._error(response.status, answer)
        if refusal.code == "partly_refused":
            return answer
        raise refusal

    def _connect(self, connection: http.client.HTTPConnection, deadline: float) -> None:
        """Waits for a proxy that is restarting."""
        while True:
            connection.timeout = max(deadline - time.monotonic(), RECONNECT_SECONDS)
            try:
                if "://" in self.address:
                    connection.connect()
                else:
                    connection.sock = socket.socket(socket.AF_UNIX)
                    connection.sock.settimeout(connection.timeout)
                    connection.sock.connect(self.address)
                return
            except (ConnectionRefusedError, FileNotFoundError):
                connection.close()
                if time.monotonic() + RECONNECT_SECONDS >= deadline:
                    raise
                time.sleep(RECONNECT_SECONDS)

    def _error(self, status: int, answer: bytes) -> Error:
        try:
            return error_of(json.loads(answer))
        except (ValueError, KeyError, TypeError):
            detail = f"{self.address} answered HTTP {status} without a problem document; is it `tercet proxy`?"
            return Error("proxy_unreachable", detail, outcome_unknown=True)


def error_of(problem: dict[str, Any]) -> Error:
    fields = (problem["code"], problem["detail"], problem["retryable"], problem["outcome"] != "none")
    if problem.get("rejections"):
        rejected = Rejected(*fields)
        rejected.rejections = [Rejection(it["cloud"], it["account"], it["reason"]) for it in problem["rejections"]]
        return rejected
    if "resumeFrom" in problem:
        rewound = Rewound(*fields)
        rewound.resume_from = problem["resumeFrom"]
        return rewound
    if "warning" in problem:
        logger.warning("%s", problem["warning"])
    return (Conflict if problem["code"] == "change_conflict" else Error)(*fields)


def route(*segments: str, **query: object) -> str:
    """A path under /v1, with each segment escaped."""
    path = "/v1/" + "/".join(quote(segment, safe=":") for segment in segments)
    search = urlencode(given(**query))
    return f"{path}?{search}" if search else path


def given(**fields: object) -> dict[str, object]:
    """The fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


def millis(seconds: float | None) -> int | None:
    return None if seconds is None else round(seconds * 1000)
