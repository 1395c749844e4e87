"""Events, each proven to the proxy by its certificate, or in the feed by two clouds."""

from __future__ import annotations

import logging
import time as clock
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from . import payloads
from .confirmers import OtherDecision, other_decision
from .transport import Error, Transport, given, millis, route

logger = logging.getLogger(__name__)

# How long one request for the feed waits for news, and the pause after one that may succeed later, in seconds.
FEED_WAIT = 10
FEED_RETRY = 1
# How long the export of a period may take, in seconds.
EXPORT_WAIT = 3600


@dataclass(frozen=True)
class Receipt:
    id: str
    level: Literal["FINAL", "SEALED"]
    content_hash: str
    # For a correction: PENDING, FINAL or QUARANTINED, if two clouds have answered.
    original_level: str | None = field(default=None, kw_only=True)


@dataclass(frozen=True)
class Event(Receipt):
    payload: Any
    attributes: dict[str, str]


@dataclass(frozen=True)
class FeedEvent:
    """A confirmed event. A payload that is not JSON is `bytes`, and `supersedes` is a source and an id.

    An `erased` event has only its `position` and `cursor`. Store the `cursor` together with the event's effect.
    Only a feed with `outcomes` has rejected events, and erasures of earlier positions. With `and_earlier`, the events
    at all lower positions are erased too.
    """

    cursor: str
    position: int
    provisional: bool
    erased: bool
    id: str
    source: str
    type: str | None
    subject: str | None
    time: str | None
    attributes: dict[str, str]
    payload: Any
    supersedes: tuple[str, str] | None
    content_hash: str
    outcome: Literal["confirmed", "rejected", "erased"] = "confirmed"
    and_earlier: bool = False
    decisions: list[OtherDecision] = field(default_factory=list)


@dataclass(frozen=True)
class FoundEvent:
    """An event, and what has become of it. `corrected_by` has the source and id of each correction."""

    id: str
    source: str
    outcome: Literal["waiting", "confirmed", "rejected", "quarantined"]
    attributes: dict[str, str]
    payload: Any
    corrected_by: list[tuple[str, str]]
    withdrawn: bool


class Events:
    def __init__(self, transport: Transport, tenant: str) -> None:
        self._transport, self._path = transport, ("tenants", tenant, "events")
        self._tenant = ("tenants", tenant)

    def submit(
        self,
        id: str,
        payload: object,
        *,
        source: str | None = None,
        wait: Literal["final", "sealed"] = "final",
        type: str | None = None,
        subject: str | None = None,
        time: str | datetime | None = None,
        supersedes: str | None = None,
        expires: str | datetime | None = None,
    ) -> Receipt:
        """Returns once the event has that level. Repeating it is safe; another payload under the id gets `id_reuse`.

        It raises `Rejected` if confirmers reject the event. With a `type`, which needs a `source`, it is a CloudEvent.
        The feed orders by `time`. That has no default, because a retry must send the same.
        `supersedes` is the id of an event of the same source that this one corrects.
        After `expires`, confirmers can only reject the event.
        """
        if type is not None:
            event = given(specversion="1.0", id=id, source=source, type=type, subject=subject, time=_text(time))
            event |= given(supersedesid=supersedes, expirytime=_text(expires)) | payloads.encode_as_data(payload)
        elif subject is None and time is None and expires is None:
            corrected = None if supersedes is None else {"source": source or "", "id": supersedes}
            event = given(id=id, source=source, supersedes=corrected) | payloads.encode(payload)
        else:
            raise ValueError("subject, time and expires belong to a CloudEvent; give it a type and a source too")

        path = route(*self._path, wait=wait, timeoutMs=self._transport.proxy_timeout_ms)
        answer = self._transport.call("POST", path, event)
        if "warning" in answer:
            logger.warning("%s", answer["warning"])
        return Receipt(id, answer["level"], answer["contentHash"], original_level=answer.get("originalLevel"))

    def withdraw(self, id: str, *, source: str | None = None) -> None:
        """Asks for the rejection of a waiting event, and returns once it is rejected. Repeating it is safe.

        It raises `already_final` if the event counts, and `outcome_unknown` while its confirmers have not decided.
        """
        path = route(*self._path, id, "withdrawal", source=source, timeoutMs=self._transport.proxy_timeout_ms)
        self._transport.call("POST", path)

    def of_subject(
        self, subject: str, *, since: str | datetime | None = None, before: str | datetime | None = None
    ) -> Iterator[FoundEvent]:
        """Yields a subject's events, the oldest first. The tenant needs confirmers or an `index` object."""
        search = given(subject=subject, since=_text(since), before=_text(before))
        while True:
            page = self._transport.call("GET", route(*self._tenant, "lookup", **search))
            yield from map(_found_event, page["events"])
            if page["next"] is None:
                return
            search["from"] = page["next"]

    def period(
        self, month: str | None = None, *, since: str | datetime | None = None, before: str | datetime | None = None
    ) -> bytes:
        """The file with all outcomes of a month such as "2027-01", or between two times, for `tercet.verify.period`."""
        path = route(*self._tenant, "audit", "period", month=month, since=_text(since), before=_text(before))
        return self._transport.send("GET", path, wait=EXPORT_WAIT)

    def feed(
        self,
        after: str | None = None,
        *,
        type: str | None = None,
        subject: str | None = None,
        settled: bool = False,
        follow: bool = True,
        on_skip: Callable[[str], object] | None = None,
        outcomes: bool = False,
        decisions: bool = False,
    ) -> Iterator[FeedEvent]:
        """Yields the confirmed events after a cursor or "now", each once and in the same order at every cloud.

        With `follow` it waits for new ones, also through outages; otherwise it ends after the newest.
        With `settled` it yields only events that no lying cloud can roll back. It raises `Rewound` after a restore.
        `on_skip` gets the cursor to store whenever the feed has gone on without an event for this reader.
        With `outcomes` it also yields rejections and later erasures, so check each `outcome`. `decisions` adds those.
        """
        asked = {"settled": settled, "outcomes": outcomes, "decisions": decisions}
        flags = {name: "true" for name, is_set in asked.items() if is_set}
        while True:
            # A retry after a long wait would mean a later "now", and miss the events between.
            wait = FEED_WAIT if follow and after != "now" else 0
            search = given(type=type, subject=subject, waitMs=millis(wait)) | flags
            path = route(*self._tenant, "feed", after=after or None, **search)
            try:
                page = self._transport.call("GET", path, wait=wait)
            except Error as error:
                if not (follow and error.retryable):
                    raise
                logger.warning("%s; trying again", error)
                clock.sleep(FEED_RETRY)
                continue
            yield from map(_feed_event, page["events"])
            reached = page["events"][-1]["cursor"] if page["events"] else after or "0"
            if on_skip and page["cursor"] != reached:
                on_skip(page["cursor"])
            if not (follow or page["hasMore"]):
                return
            after = page["cursor"]

    def get(self, id: str, *, source: str | None = None) -> Event:
        """Reads a FINAL or SEALED event."""
        answer = self._transport.call("GET", route(*self._path, id, source=source))
        return Event(id, answer["level"], answer["contentHash"], payloads.decode(answer), answer["attributes"])

    def certificate(self, id: str, *, source: str | None = None) -> bytes:
        """The proof of an event, for `tercet.verify.certificate` or the command `tercet verify`."""
        return self._transport.send("GET", route(*self._path, id, "certificate", source=source))

    def decisions(self, id: str, *, source: str | None = None) -> bytes:
        """The proof of who confirmed or rejected an event, for `tercet.verify.decisions` or `tercet verify`."""
        return self._transport.send("GET", route(*self._path, id, "certificate", source=source, decisions="true"))


def _text(time: str | datetime | None) -> str | None:
    return time.isoformat() if isinstance(time, datetime) else time


def _found_event(it: dict[str, Any]) -> FoundEvent:
    corrected_by = [(key["source"], key["id"]) for key in it["correctedBy"]]
    payload = payloads.decode(it)
    return FoundEvent(it["id"], it["source"], it["outcome"], it["attributes"], payload, corrected_by, it["withdrawn"])


def _feed_event(it: dict[str, Any]) -> FeedEvent:
    attributes, supersedes = it.get("attributes", {}), it.get("supersedes")
    return FeedEvent(
        cursor=it["cursor"],
        position=it["position"],
        provisional=it["provisional"],
        erased="erased" in it,
        id=it.get("id", ""),
        source=it.get("source", ""),
        type=attributes.get("type"),
        subject=attributes.get("subject"),
        time=attributes.get("time"),
        attributes=attributes,
        payload=payloads.decode(it),
        supersedes=supersedes and (supersedes["source"], supersedes["id"]),
        content_hash=it.get("contentHash", ""),
        outcome=it.get("outcome", "erased" if "erased" in it else "confirmed"),
        and_earlier=it.get("andEarlier", False),
        decisions=list(map(other_decision, it.get("decisions", []))),
    )
