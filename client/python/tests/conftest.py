"""The tests use a real proxy. They need `tercet` on the PATH, and TERCET_CONTEXT of a cluster that is only for tests.

`tests/run python::` provides both.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tercet import Client

LEASE = 30


def unique() -> str:
    return "test-" + uuid.uuid4().hex[:8]


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.1)


class Proxy:
    def __init__(self, folder: Path, *options: str, context: str | None = None) -> None:
        self.context = context or os.environ["TERCET_CONTEXT"]
        self.socket, self.log = str(folder / "proxy.sock"), folder / "proxy.log"
        self.options = options or ("--socket", self.socket)
        self.start()

    def start(self) -> None:
        command = ["tercet", "--context", self.context, "proxy", *self.options]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        eventually(lambda: "listening" in self.log.read_text() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@pytest.fixture(scope="session")
def proxy() -> Iterator[Proxy]:
    with tempfile.TemporaryDirectory() as folder:
        proxy = Proxy(Path(folder))
        yield proxy
        proxy.kill()


@pytest.fixture(scope="session")
def scope() -> str:
    return unique()


@pytest.fixture(scope="session")
def client(proxy: Proxy, scope: str) -> Client:
    client = Client(proxy.socket, timeout=60)
    # The first wait of Patroni's role passes while other tests run.
    client.call("PUT", f"/v1/objects/role/default/{scope}", {"lease": f"{LEASE}s"})
    client.role(scope).leader()
    return client
