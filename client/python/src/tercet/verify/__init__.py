"""Offline verification, written from docs/PROTOCOL.md with the standard library alone.

It shares no code with the Rust implementation, so that the two can catch each other's mistakes.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from .armor import binary_certificate
from .certificates import read_certificate, verify_certificate
from .encoding import Refused, read_json
from .trust import Trust

__all__ = ["Certified", "Refused", "Trust", "certificate", "load_trust"]


@dataclass(frozen=True)
class Certified:
    """The event that a certificate proves. Check that its tenant, source and id are those that you expect."""

    tenant: str
    source: str
    id: str
    level: str
    content_type: str
    attributes: dict[str, str]
    payload: bytes
    voters: list[str]


def load_trust(path: str | os.PathLike[str]) -> Trust:
    """Reads a cluster's `trust.json`. Raises `Refused` if it is malformed or a signature in it is wrong."""
    return Trust(read_json(Path(path).read_text(encoding="utf-8-sig", errors="replace")))


def certificate(data: bytes | str, trust: Trust) -> Certified:
    """Verifies a certificate, or raises `Refused`. It is binary, or the text form, which may be quoted in a message."""
    data = binary_certificate(data.encode(errors="replace") if isinstance(data, str) else data)
    proven, content = verify_certificate(data, trust), read_certificate(data)[1]
    return Certified(
        tenant=content["tenant"],
        source=content["key"][0],
        id=content["key"][1],
        level=proven["level"],
        content_type=content["content_type"],
        attributes=dict(content["attributes"]),
        payload=content["payload"],
        voters=proven["voters"],
    )
