"""Tests without a cluster: the leader loop on a scripted proxy and clock, transport errors, the text form of
certificates, and the wheel.
"""

from __future__ import annotations

import base64
import hashlib
import json
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tercet import Client, Error, roles, verify
from tercet.transport import Transport

VECTORS = Path(__file__).parents[3] / "docs/vectors"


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


def as_text(data: bytes) -> str:
    checksum, body = hashlib.sha256(data).hexdigest()[:16], base64.encodebytes(data).decode()
    return f"-----BEGIN TERCET CERTIFICATE-----\nChecksum: {checksum}\n\n{body}-----END TERCET CERTIFICATE-----\n"


def test_a_certificate_verifies_as_text_even_in_a_quoted_message() -> None:
    trust, vectors = verify.load_trust(VECTORS / "trust.json"), json.loads((VECTORS / "certificates.json").read_text())
    one, other = (bytes.fromhex(vector["bytes"]) for vector in vectors["certificates"][:2])
    text = as_text(one)
    reply = "Ann wrote:\r\n> " + text.replace("\n", "\r\n> ") + "\r\nThank you!"
    for form in (text, text.encode(), reply, reply.encode("utf-16"), text + reply, text.replace("=", "=3D")):
        assert verify.certificate(form, trust) == verify.certificate(one, trust)
    for wrong, why in (
        (text[:-40], "in transit"),
        (text[40:], "in transit"),
        (text[:200] + text[201:], "in transit"),
        (text.replace("AAAA", "AAAB", 1), "in transit"),
        (text + as_text(other), "several"),
        (as_text(one[:-1] + bytes([one[-1] ^ 1])), "vote"),
        (one + text.encode(), "left over"),
        ("hello", None),
    ):
        with pytest.raises(verify.Refused, match=why):
            verify.certificate(wrong, trust)


def test_the_wheel_installs_and_imports_with_the_standard_library_alone(tmp_path: Path) -> None:
    install = ["-m", "pip", "install", "--no-index", "--no-build-isolation", "--target", str(tmp_path)]
    subprocess.run([sys.executable, *install, Path(__file__).parents[1]], check=True)
    subprocess.run([sys.executable, "-ES", "-c", "import tercet, tercet.verify"], cwd=tmp_path, check=True)
    assert (tmp_path / "tercet/py.typed").exists()
    # Any other file would overwrite one of Patroni's.
    assert list(tmp_path.glob("patroni/**/*.py")) == [tmp_path / "patroni/dcs/tercet.py"]
