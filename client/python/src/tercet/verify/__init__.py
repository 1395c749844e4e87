"""Offline verification, written from docs/internals/PROTOCOL.md with the standard library alone.

It shares no code with the Rust implementation, so that the two can catch each other's mistakes.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from .armor import binary_certificate
from .bundles import certificate_in, verify_bundle
from .certificates import read_certificate, verify_certificate
from .confirmers import verify_decisions
from .encoding import Refused, read_json
from .positions import verify_position
from .trust import Trust

__all__ = [
    "Audited",
    "Certified",
    "Outcome",
    "Position",
    "Refused",
    "SignedDecision",
    "Trust",
    "bundle",
    "certificate",
    "decisions",
    "load_trust",
    "position",
]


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


@dataclass(frozen=True)
class Audited:
    """What a bundle proves under the snapshot with this `digest`. Check `kind`: a proof of omission verifies too.

    An `event` has a `position` in the audit log. A `ledger-row`, such as an invoice, has a `row` and no event.
    The receipts of anchors are not checked; `tercet audit verify` does that.
    """

    kind: Literal["event", "omission", "ledger-row"]
    event: Certified | None
    position: int | None
    row: bytes | None
    digest: str


@dataclass(frozen=True)
class SignedDecision:
    """Only `key` identifies the confirmer. The account and `at`, in Unix milliseconds, are what that key has signed."""

    cloud: str
    verdict: Literal["confirm", "reject"]
    reason: str
    account: str
    at: int
    key: str


@dataclass(frozen=True)
class Outcome:
    """What confirmers have decided. Check `kind`, and that the tenant, source and id are those that you expect.

    `level` is None for a rejected event. `ignored` counts the decisions by other keys.
    """

    kind: Literal["confirmed", "rejected"]
    tenant: str
    source: str
    id: str
    level: str | None
    content_type: str
    attributes: dict[str, str]
    payload: bytes
    decisions: list[SignedDecision]
    ignored: int


@dataclass(frozen=True)
class Position:
    """Where a change stands in the register. It may have been refused there. `change` is its JSON, and `id` the hash.

    `index` counts from 0 within the block at `height`. `time` is that block's, in Unix milliseconds.
    """

    id: str
    change: str
    height: int
    index: int
    time: int
    sealed_by: list[str]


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


def bundle(data: bytes, trust: Trust) -> Audited:
    """Verifies a file of `tercet audit export`, or raises `Refused`."""
    proven = verify_bundle(data, trust)
    row = bytes.fromhex(proven["row"]) if "row" in proven else None
    event = certificate(certificate_in(data), trust) if row is None else None
    return Audited(proven["kind"], event, proven.get("position"), row, proven["digest"])


def position(data: bytes, trust: Trust) -> Position:
    """Verifies a file of `tercet history --position`, or raises `Refused`."""
    it = verify_position(data, trust)
    return Position(it["id"], it["change"], it["height"], it["index"], it["time"], it["sealedBy"])


def decisions(data: bytes, trust: Trust, confirmers: Iterable[tuple[str, str]]) -> Outcome:
    """Verifies a file of `tercet event certificate --decisions`, or raises `Refused`.

    `confirmers` has pairs of a cloud and a public key in hexadecimal. Do not take them from the file's sender.
    """
    keys = {(cloud.strip(), key.strip().lower()) for cloud, key in confirmers}
    if not keys or not all(cloud in trust.weights and re.fullmatch("[0-9a-f]{64}", key) for cloud, key in keys):
        raise ValueError(f"name each confirmer by a cloud ({', '.join(trust.weights)}) and 64 hexadecimal digits")
    proven = verify_decisions(data, trust, keys)
    content, signed = proven["content"], [(it["decision"], it["key"]) for it in proven["decisions"]]
    return Outcome(
        kind=proven["kind"],
        tenant=content["tenant"],
        source=content["key"][0],
        id=content["key"][1],
        level=proven["level"],
        content_type=content["content_type"],
        attributes=dict(content["attributes"]),
        payload=content["payload"],
        decisions=[
            SignedDecision(it["cloud"], it["verdict"], it["reason"], it["account"], it["at"], key) for it, key in signed
        ],
        ignored=proven["ignored"],
    )
