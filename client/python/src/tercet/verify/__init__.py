"""Offline verification, written from docs/internals/PROTOCOL.md with the standard library alone.

It shares no code with the Rust implementation, so that the two can catch each other's mistakes.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from .armor import binary_certificate
from .bundles import certificate_in, verify_bundle
from .certificates import read_certificate, verify_certificate
from .confirmers import proven_decisions, verify_decisions
from .encoding import Record, Refused, read_json
from .periods import verify_period
from .positions import verify_position
from .trust import Trust

__all__ = [
    "Audited",
    "Certified",
    "Outcome",
    "Period",
    "PeriodEvent",
    "Position",
    "Refused",
    "SignedDecision",
    "Trust",
    "bundle",
    "certificate",
    "decisions",
    "load_trust",
    "period",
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
    """What a bundle proves under the snapshot with this `digest`.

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
    """What confirmers have decided. Check that the tenant, source and id are those that you expect.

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


@dataclass(frozen=True)
class PeriodEvent:
    """An erased event has only its `position`. `supersedes` is a source and an id."""

    position: int
    outcome: Literal["confirmed", "rejected", "erased"]
    source: str = ""
    id: str = ""
    attributes: dict[str, str] = field(default_factory=dict)
    payload: bytes = b""
    supersedes: tuple[str, str] | None = None
    decisions: list[SignedDecision] = field(default_factory=list)


@dataclass(frozen=True)
class Period:
    """All outcomes of a tenant between two snapshots. Check that the tenant and the times are those that you expect.

    The times are in Unix milliseconds. `since` is None if the period begins with the audit log.
    """

    tenant: str
    since: int | None
    until: int
    events: list[PeriodEvent]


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


def bundle(data: bytes, trust: Trust, *, expect: Literal["omission"] | None = None) -> Audited:
    """Verifies a file of `tercet audit export`, or raises `Refused`, as for an unexpected proof of omission."""
    proven = verify_bundle(data, trust)
    if expect is not None or proven["kind"] == "omission":
        _require_kind(proven["kind"], expect or "event")
    row = bytes.fromhex(proven["row"]) if "row" in proven else None
    event = certificate(certificate_in(data), trust) if row is None else None
    return Audited(proven["kind"], event, proven.get("position"), row, proven["digest"])


def position(data: bytes, trust: Trust) -> Position:
    """Verifies a file of `tercet history --position`, or raises `Refused`."""
    it = verify_position(data, trust)
    return Position(it["id"], it["change"], it["height"], it["index"], it["time"], it["sealedBy"])


def decisions(
    data: bytes,
    trust: Trust,
    confirmers: Iterable[tuple[str, str]],
    *,
    expect: Literal["confirmed", "rejected"] = "confirmed",
) -> Outcome:
    """Verifies that a file of `tercet event certificate --decisions` proves the expected outcome, or raises `Refused`.

    `confirmers` has pairs of a cloud and a public key in hexadecimal. Do not take them from the file's sender.
    """
    proven = verify_decisions(data, trust, _keys(trust, confirmers))
    _require_kind(proven["kind"], expect)
    content = proven["content"]
    return Outcome(
        kind=proven["kind"],
        tenant=content["tenant"],
        source=content["key"][0],
        id=content["key"][1],
        level=proven["level"],
        content_type=content["content_type"],
        attributes=dict(content["attributes"]),
        payload=content["payload"],
        decisions=list(map(_decision, proven["decisions"])),
        ignored=proven["ignored"],
    )


def period(data: bytes, trust: Trust, confirmers: Iterable[tuple[str, str]] | None = None) -> Period:
    """Verifies a file of `tercet audit export --month`, or raises `Refused`.

    With `confirmers`, as for `decisions`, their keys must prove the outcome of each event.
    """
    keys = None if confirmers is None else _keys(trust, confirmers)
    proven, events = verify_period(data, trust), []
    for it in proven["items"]:
        content, signed = it["content"], it["decisions"]
        if content is None:
            events.append(PeriodEvent(it["position"], "erased"))
            continue
        if keys is not None:
            proven_decisions(content, it["outcome"] == "confirmed", signed, trust, keys)
        rest = (dict(content["attributes"]), content["payload"], content["supersedes"], list(map(_decision, signed)))
        events.append(PeriodEvent(it["position"], it["outcome"], content["key"][0], content["key"][1], *rest))
    return Period(proven["tenant"], proven["first"] and proven["first"]["time"], proven["last"]["time"], events)


def _require_kind(found: str, expected: str) -> None:
    if found != expected:
        raise Refused(f"the file is genuine, but its kind is {found}, not {expected}")


def _keys(trust: Trust, confirmers: Iterable[tuple[str, str]]) -> set[tuple[str, str]]:
    keys = {(cloud.strip(), key.strip().lower()) for cloud, key in confirmers}
    if not keys or not all(cloud in trust.weights and re.fullmatch("[0-9a-f]{64}", key) for cloud, key in keys):
        raise ValueError(f"name each confirmer by a cloud ({', '.join(trust.weights)}) and 64 hexadecimal digits")
    return keys


def _decision(signed: Record) -> SignedDecision:
    it = signed["decision"]
    return SignedDecision(it["cloud"], it["verdict"], it["reason"], it["account"], it["at"], signed["key"])
