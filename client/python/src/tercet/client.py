"""The entry point of the package."""

from __future__ import annotations

import os
from typing import Any

from .confirmers import Reviewer
from .events import Events
from .queues import Queue
from .roles import Role
from .transport import Transport
from .values import Values


class Client:
    """One tenant, through one `tercet proxy`. Threads can share it. All durations are in seconds.

    `proxy` is the path of the proxy's socket, or `http://127.0.0.1:PORT` with a `token`.
    """

    def __init__(
        self,
        proxy: str | os.PathLike[str] = ".tercet/proxy.sock",
        *,
        tenant: str = "default",
        token: str | None = None,
        timeout: float = 20,
    ) -> None:
        self._transport = Transport(os.fspath(proxy), token and token.strip(), timeout)
        self.tenant = tenant
        self.events = Events(self._transport, tenant)
        self.values = Values(self._transport, tenant)

    @property
    def timeout(self) -> float:
        return self._transport.timeout

    def role(self, name: str) -> Role:
        return Role(self._transport, self.tenant, name)

    def queue(self, name: str) -> Queue:
        return Queue(self._transport, self.tenant, name)

    def reviewer(self, cloud: str) -> Reviewer:
        """Decides the tenant's events at this cloud, as the proxy's account."""
        return Reviewer(self._transport, self.tenant, cloud)

    def with_timeout(self, timeout: float) -> Client:
        """A copy whose requests have another timeout."""
        return Client(self._transport.address, tenant=self.tenant, token=self._transport.token, timeout=timeout)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Calls any JSON route of the proxy, such as `/v1/status`."""
        return self._transport.call(method, path, body)
