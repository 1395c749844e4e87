"""Small texts in the register, with compare-and-swap and linearizable reads."""

from __future__ import annotations

from dataclasses import dataclass

from .transport import Error, Transport, given, route


@dataclass(frozen=True)
class Value:
    name: str
    version: int
    text: str


class Values:
    """A tenant's values. Every cloud can read them and their history is permanent, so store no secrets."""

    def __init__(self, transport: Transport, tenant: str) -> None:
        self._transport, self._tenant = transport, tenant

    def get(self, name: str) -> Value | None:
        try:
            answer = self._transport.call("GET", self._route(name))
        except Error as error:
            if error.code == "not_found":
                return None
            raise
        return Value(name, answer["version"], answer["text"])

    def list(self, prefix: str = "") -> list[Value]:
        """One snapshot of the values whose names start with `prefix`."""
        answer = self._transport.call("GET", self._route(prefix=prefix))
        return [Value(it["name"], it["version"], it["text"]) for it in answer["values"]]

    def put(self, name: str, text: str, *, version: int | None = None, force: bool = False) -> Value:
        """With `version`, raises `Conflict` unless that is the current one; 0 means that the value must not exist.

        `force` stores a new version even for equal text, which stops an earlier write whose outcome is unknown.
        """
        answer = self._transport.call("PUT", self._route(name), given(text=text, version=version, force=force))
        return Value(name, answer["version"], text)

    def delete(self, name: str, *, version: int | None = None) -> bool:
        """Returns whether the value existed. `version` works as in `put`."""
        return bool(self._transport.call("DELETE", self._route(name, version=version))["changed"])

    def _route(self, *name: str, **query: object) -> str:
        return route("tenants", self._tenant, "values", *name, timeoutMs=self._transport.proxy_timeout_ms, **query)
