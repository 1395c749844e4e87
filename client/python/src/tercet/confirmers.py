"""The events that wait for one cloud's decision, in a manual tenant or one with confirmers."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Literal

from . import payloads
from .transport import Error, Transport, error_of, millis, route

logger = logging.getLogger(__name__)

# The most decisions that the proxy takes in one request.
MAX_DECISIONS = 256


@dataclass(frozen=True)
class OtherDecision:
    """What the confirmer of a cloud has decided."""

    cloud: str
    account: str
    verdict: Literal["confirm", "reject"]
    reason: str


@dataclass(frozen=True)
class Correction:
    """An event that supersedes a waiting one. The tenant has signed it, and it is not rejected."""

    id: str
    source: str
    payload: Any


@dataclass(frozen=True)
class WaitingEvent:
    """The proxy has checked its content against the tenant's signature. A payload that is not JSON is `bytes`.

    `supersedes` is a source and an id. `tag` and `created_at` are the cloud's word.
    `must_reject` says why the event can only be rejected: it is superseded, withdrawn or past its deadline.
    An event that `lacks_certificate` is FINAL with a replaced cloud's vote, and needs your confirmation for its proof.
    """

    id: str
    source: str
    payload: Any
    content_type: str
    attributes: dict[str, str]
    supersedes: tuple[str, str] | None
    content_hash: str
    tag: str
    created_at: str
    decisions: list[OtherDecision] = field(default_factory=list)
    superseded_by: list[Correction] = field(default_factory=list)
    lacks_certificate: bool = False
    must_reject: str | None = None


@dataclass(frozen=True)
class Decision:
    """Only a tenant with confirmers stores the reason, which has at most 1,024 bytes."""

    event: WaitingEvent
    verdict: Literal["confirm", "reject"]
    reason: str = ""


@dataclass(frozen=True)
class Decided:
    """`error` is None if the cloud has voted as the decision says."""

    decision: Decision
    error: Error | None


class Reviewer:
    def __init__(self, transport: Transport, tenant: str, cloud: str) -> None:
        self._transport, self._path = transport, ("tenants", tenant, "clouds", cloud)

    def waiting(self, wait: float = 0) -> Iterator[WaitingEvent]:
        """Yields the PENDING events on which this cloud has not voted, the oldest first, and ends after the newest.

        If there is none, it waits up to `wait` seconds for one.
        """
        page: dict[str, Any] = {"next": 0, "hasMore": True}
        while page["hasMore"]:
            path = route(*self._path, "waiting", after=page["next"], waitMs=millis(wait))
            page = self._transport.call("GET", path, wait=wait)
            wait = 0 if page["events"] else wait
            for problem in page["withheld"]:
                logger.warning("%s", problem["detail"])
            yield from map(_waiting_event, page["events"])

    def confirm(self, event: WaitingEvent, reason: str = "") -> None:
        """It cannot be withdrawn. Repeating it is safe, and the other verdict gets `already_voted`.

        An event that can only be rejected gets `not_confirmable`.
        """
        self._transport.call("POST", route(*self._path, "decisions"), _item(Decision(event, "confirm", reason)))

    def reject(self, event: WaitingEvent, reason: str = "") -> None:
        """The opposite of `confirm`."""
        self._transport.call("POST", route(*self._path, "decisions"), _item(Decision(event, "reject", reason)))

    def decide(self, decisions: Iterable[Decision]) -> list[Decided]:
        """Sends the decisions in batches, and returns a result for each. One that is refused blocks no other.

        It raises `Error` if a whole request fails. Earlier batches then stand, and repeating them is safe.
        """
        rest, results = iter(decisions), []
        while batch := list(islice(rest, MAX_DECISIONS)):
            answer = self._transport.call("POST", route(*self._path, "decisions"), [_item(it) for it in batch])
            for decision, result in zip(batch, answer["results"]):
                results.append(Decided(decision, error_of(result["error"]) if "error" in result else None))
        return results


def other_decision(it: dict[str, Any]) -> OtherDecision:
    return OtherDecision(it["cloud"], it["account"], it["verdict"], it["reason"])


def _waiting_event(it: dict[str, Any]) -> WaitingEvent:
    decisions, corrections = it.get("decisions", []), it.get("supersededBy", [])
    return WaitingEvent(
        id=it["id"],
        source=it["source"],
        payload=payloads.decode(it),
        content_type=it["contentType"],
        attributes=it["attributes"],
        supersedes=it["supersedes"] and (it["supersedes"]["source"], it["supersedes"]["id"]),
        content_hash=it["contentHash"],
        tag=it["tag"],
        created_at=it["createdAt"],
        decisions=list(map(other_decision, decisions)),
        superseded_by=[Correction(by["id"], by["source"], payloads.decode(by)) for by in corrections],
        lacks_certificate=it.get("lacksCertificate", False),
        must_reject=it.get("mustReject"),
    )


def _item(decision: Decision) -> dict[str, str]:
    event = decision.event
    named = {"id": event.id, "source": event.source, "tag": event.tag, "contentHash": event.content_hash}
    return named | {"verdict": decision.verdict, "reason": decision.reason}
