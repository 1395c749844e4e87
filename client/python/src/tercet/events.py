"""Events, each proven to the proxy by its certificate."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal

from . import payloads
from .transport import Transport, given, route


@dataclass(frozen=True)
class Receipt:
    id: str
    level: Literal["FINAL", "SEALED"]
    content_hash: str


@dataclass(frozen=True)
class Event(Receipt):
    payload: Any
    attributes: dict[str, str]


class Events:
    def __init__(self, transport: Transport, tenant: str) -> None:
        self._transport, self._path = transport, ("tenants", tenant, "events")

    def submit(
        self, id: str, payload: object, *, source: str | None = None, wait: Literal["final", "sealed"] = "final"
    ) -> Receipt:
        """Returns once the event has that level. Repeating it is safe; another payload under the id gets `id_reuse`."""
        path = route(*self._path, wait=wait, timeoutMs=self._transport.proxy_timeout_ms)
        answer = self._transport.call("POST", path, given(id=id, source=source) | payloads.encode(payload))
        return Receipt(id, answer["level"], answer["contentHash"])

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
