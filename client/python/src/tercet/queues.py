"""Queues with at-least-once delivery."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from . import payloads
from .transport import Transport, given, millis, route

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Message:
    """With `alone`, the queue's home reached no other cloud, so its successor may deliver the message too.

    `raw` has the bytes of a binary payload, or of JSON that was published in another than the canonical form.
    """

    id: str
    payload: Any
    deliveries: int
    receipt: str
    alone: bool = False
    raw: bytes | None = None


@dataclass(frozen=True)
class DeadLetter:
    """`reason` is `max-deliveries`, `max-wait` or `unknown`."""

    id: str
    payload: Any
    deliveries: int
    reason: str


class Queue:
    def __init__(self, transport: Transport, tenant: str, name: str) -> None:
        self._transport, self._path = transport, route("queues", tenant, name, "messages")

    def publish(
        self,
        id: str,
        payload: object,
        *,
        group: str | None = None,
        after: Sequence[str] | None = None,
        delay: float | None = None,
        ttl: float | None = None,
    ) -> None:
        """Repeating it is safe, because the queue takes each id once."""
        fields = given(id=id, group=group, after=after, delayMs=millis(delay), ttlMs=millis(ttl))
        self._transport.call("POST", self._path, fields | payloads.encode(payload))

    def receive(self, *, max: int = 1, wait: float = 0, lease: float | None = None) -> list[Message]:
        """Waits up to `wait` for a message. One that is not acknowledged within its `lease` is delivered again."""
        body = given(max=max, waitMs=millis(wait), leaseMs=millis(lease))
        answer = self._transport.call("POST", self._path + ":receive", body, wait=wait)
        for id, problem in answer.get("withheld", {}).items():
            logger.warning("message %r failed verification and was withheld: %s", id, problem["detail"])
        messages, alone = answer["messages"], answer.get("alone", False)
        return [
            Message(it["id"], payloads.decode(it), it["deliveries"], it["receipt"], alone, payloads.exact_bytes(it))
            for it in messages
        ]

    def acknowledge(self, message: Message) -> None:
        self._settle("acknowledge", message)

    def give_back(self, message: Message, *, delay: float | None = None) -> None:
        self._settle("give-back", message, delayMs=millis(delay))

    def extend(self, message: Message, lease: float) -> None:
        self._settle("extend", message, leaseMs=millis(lease))

    def dead_letters(self) -> Iterator[DeadLetter]:
        """Yields the dead letters as one cloud has them, the oldest first."""
        after = 0
        while page := self._transport.call("GET", f"{self._path}?stage=dead&after={after}")["messages"]:
            yield from (DeadLetter(it["id"], payloads.decode(it), it["deliveries"], it["reason"]) for it in page)
            after = page[-1]["seq"]

    def redrive(self, ids: Sequence[str] | None = None) -> int:
        """Requeues these dead letters, or all of them. Returns how many there were."""
        return int(self._transport.call("POST", self._path + ":redrive", given(ids=ids))["count"])

    def purge(self, *, dead: bool) -> int:
        """Permanently discards the dead letters, or else all other messages. Returns how many there were."""
        return int(self._transport.call("POST", self._path + ":purge", {"dead": dead, "confirm": True})["count"])

    def _settle(self, verb: str, message: Message, **fields: object) -> None:
        self._transport.send("POST", f"{self._path}:{verb}", given(receipts=[message.receipt], **fields))
