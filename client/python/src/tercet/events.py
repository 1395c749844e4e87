"""Events, each proven to the proxy by its certificate, or in the feed by two clouds."""

from __future__ import annotations

import logging
import time as clock
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from . import payloads
from .transport import Error, Transport, given, millis, route

logger = logging.getLogger(__name__)

# How long one request for the feed waits for news, and the pause after one that may succeed later, in seconds.
FEED_WAIT = 10
FEED_RETRY = 1


@dataclass(frozen=True)
class Receipt:
    id: str
    level: Literal["FINAL", "SEALED"]
    content_hash: str


@dataclass(frozen=True)
class Event(Receipt):
    payload: Any
    attributes: dict[str, str]


@dataclass(frozen=True)
class FeedEvent:
    """A confirmed event. A payload that is not JSON is `bytes`, and `supersedes` is a source and an id.

    An `erased` event has only its `position` and `cursor`. Store the `cursor` together with the event's effect.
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


class Events:
    def __init__(self, transport: Transport, tenant: str) -> None:
        self._transport, self._path = transport, ("tenants", tenant, "events")
        self._feed = ("tenants", tenant, "feed")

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
    ) -> Receipt:
        """Returns once the event has that level. Repeating it is safe; another payload under the id gets `id_reuse`.

        It raises `Rejected` if confirmers reject the event. With a `type`, which needs a `source`, it is a CloudEvent.
        The feed orders by `time`. That has no default, because a retry must send the same.
        `supersedes` is the id of an event of the same source that this one corrects.
        """
        if type is not None:
            time = time.isoformat() if isinstance(time, datetime) else time
            event = given(specversion="1.0", id=id, source=source, type=type, subject=subject, time=time)
            event |= given(supersedesid=supersedes) | payloads.encode_as_data(payload)
        elif subject is None and time is None:
            corrected = None if supersedes is None else {"source": source or "", "id": supersedes}
            event = given(id=id, source=source, supersedes=corrected) | payloads.encode(payload)
        else:
            raise ValueError("subject and time are attributes of a CloudEvent; give it a type and a source too")

        path = route(*self._path, wait=wait, timeoutMs=self._transport.proxy_timeout_ms)
        answer = self._transport.call("POST", path, event)
        if "warning" in answer:
            logger.warning("%s", answer["warning"])
        return Receipt(id, answer["level"], answer["contentHash"])

    def feed(
        self,
        after: str | None = None,
        *,
        type: str | None = None,
        subject: str | None = None,
        settled: bool = False,
        follow: bool = True,
        on_skip: Callable[[str], object] | None = None,
    ) -> Iterator[FeedEvent]:
        """Yields the confirmed events after a cursor or "now", each once and in the same order at every cloud.

        With `follow` it waits for new ones, also through outages; otherwise it ends after the newest.
        With `settled` it yields only events that no lying cloud can roll back. It raises `Rewound` after a restore.
        `on_skip` gets the cursor to store whenever the feed has gone on without an event for this reader.
        """
        while True:
            # A retry after a long wait would mean a later "now", and miss the events between.
            wait = FEED_WAIT if follow and after != "now" else 0
            search = given(type=type, subject=subject, settled="true" if settled else None, waitMs=millis(wait))
            try:
                page = self._transport.call("GET", route(*self._feed, after=after or None, **search), wait=wait)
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
    )
