"""Tests without a cluster: the leader loop on a scripted proxy and clock, transport errors, and the wheel."""

from __future__ import annotations

import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tercet import Client, Error, roles
from tercet.transport import Transport


def test_the_loop_steps_only_on_a_timely_renewal_and_releases_at_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    def granted(token: int) -> dict[str, object]:
        return {"session": "s", "fencingToken": token, "validForMs": 9000, "leaseMs": 10000, "grant": ""}

    # Each expected request, the seconds that it takes, and its answer.
    script: list[tuple[str, int, object]] = [
        ("acquire", 30, Error("lease_held", "")),
        ("acquire", 20, granted(1)),
        ("renew", 8, granted(1)),
        ("renew", 0, Error("proxy_unreachable", "", retryable=True)),
        ("renew", 0, Error("stale_token", "")),
        ("acquire", 0, granted(2)),
        ("renew", 2, granted(3)),
        ("release", 0, {}),
    ]
    elapsed: list[float] = []

    def call(_: Transport, method: str, path: str, body: object, wait: float = 0) -> object:
        verb, seconds, answer = script.pop(0)
        assert path.endswith(verb)
        elapsed.append(seconds)
        if isinstance(answer, Error):
            raise answer
        return answer

    monkeypatch.setattr(Transport, "call", call)
    monkeypatch.setattr(roles, "now", lambda: sum(elapsed))
    monkeypatch.setattr(time, "sleep", elapsed.append)
    for tenure in Client().role("r").lead("a"):
        assert (tenure.fencing_token, tenure.remaining()) == (3, 7)
        break
    assert script == []


def test_only_a_request_that_reached_the_proxy_has_an_unknown_outcome(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    values = Client("proxy.sock", timeout=0.1).values
    with pytest.raises(Error) as down:
        values.put("a", "b")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("proxy.sock")
        listener.listen()
        with pytest.raises(Error) as hanging:
            values.put("a", "b")
    assert (down.value.outcome_unknown, hanging.value.outcome_unknown) == (False, True)


def test_the_wheel_installs_and_imports_with_the_standard_library_alone(tmp_path: Path) -> None:
    install = ["-m", "pip", "install", "--no-index", "--no-build-isolation", "--target", str(tmp_path)]
    subprocess.run([sys.executable, *install, Path(__file__).parents[1]], check=True)
    subprocess.run([sys.executable, "-ES", "-c", "import tercet, tercet.verify"], cwd=tmp_path, check=True)
    assert (tmp_path / "tercet/py.typed").exists()
    # Any other file would overwrite one of Patroni's.
    assert list(tmp_path.glob("patroni/**/*.py")) == [tmp_path / "patroni/dcs/tercet.py"]
