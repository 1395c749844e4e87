"""An event with its confirmers' decisions (PROTOCOL.md, "Confirmers")."""

from __future__ import annotations

import json
from collections.abc import Collection

from .certificates import content_hash, read_certificate, read_content, verify_certificate
from .ed25519 import decompress, ed25519_verify, small_order
from .encoding import Reader, Record, check_key, check_name, domain, read_json, require
from .trust import Trust, check_form

SOURCE = "tercet:confirmer"
LATEST = 253_402_300_799_999
# The members are in the order of the file. Only `at` is missing, which comes last.
DECISION = {
    "event": {"source": str, "id": str},
    "tag": 32,
    "contentHash": 32,
    "cloud": str,
    "verdict": str,
    "reason": str,
    "account": str,
}


def compact(value: Record, sort: bool) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=sort).encode(errors="replace")


def read_signed(text: str) -> Record:
    signed = read_json(text)
    require(isinstance(signed, dict) and isinstance(signed.get("decision"), dict), "a decision is no object")
    said = dict(signed["decision"])
    at = said.pop("at", None)
    check_form(signed | {"decision": said}, {"decision": DECISION, "key": 32, "signature": 64}, "a decision")
    require(type(at) is int and 0 <= at < 2**64, "a decision's time is no integer of 64 bits")
    require(said["verdict"] in ("confirm", "reject"), "a decision has an unknown verdict")
    event = {"source": said["event"]["source"], "id": said["event"]["id"]}
    decision = {name: said[name] for name in DECISION} | {"event": event, "at": at}
    ordered = {"decision": decision, "key": signed["key"], "signature": signed["signature"]}
    require(compact(ordered, sort=False) == text.encode(), "a decision is not in its canonical form")
    check_key(event["source"], event["id"])
    check_name(said["cloud"], 32)
    point = decompress(bytes.fromhex(signed["key"]))
    require(point is not None and not small_order(point), "a decision's key is no public key")
    return ordered


def check_signature(signed: Record, tenant: str, trust: Trust) -> None:
    decision = signed["decision"]
    is_short = len(decision["reason"].encode()) <= 1024 and len(decision["account"].encode()) <= 64
    require(is_short and decision["at"] <= LATEST, "a decision's reason, account or time is out of range")
    require(decision["event"]["source"] != SOURCE, "a decision is about another decision")
    holder: Record = {
        "tenant": tenant,
        "key": (SOURCE, f"{decision['tag']}/{decision['cloud']}"),
        "attributes": [],
        "content_type": "application/json",
        "supersedes": None,
        "payload": compact(decision, sort=True),
    }
    message = domain(b"submit") + trust.fed + content_hash(holder)
    is_valid = ed25519_verify(bytes.fromhex(signed["key"]), message, bytes.fromhex(signed["signature"]))
    require(is_valid, f"the signature does not cover the decision for {decision['cloud']}")


def verify_decisions(data: bytes, trust: Trust, keys: Collection[tuple[str, str]]) -> Record:
    """`keys` has pairs of one of the bundle's clouds and a public key in lower-case hexadecimal."""
    r = Reader(data, b"decisions")
    if r.option():
        certificate = r.lp(1 << 20)
        level, content = verify_certificate(certificate, trust)["level"], read_certificate(certificate)[1]
    else:
        level, content = None, read_content(r)
    found = [read_signed(r.text(16384)) for _ in r.count(36)]
    r.finish()

    known = proven_decisions(content, level is not None, found, trust, keys)
    kind = "confirmed" if level else "rejected"
    return {"kind": kind, "level": level, "content": content, "decisions": known, "ignored": len(found) - len(known)}


def proven_decisions(
    content: Record, is_confirmed: bool, found: list[Record], trust: Trust, keys: Collection[tuple[str, str]]
) -> list[Record]:
    """The decisions that these keys have signed. They must prove the outcome."""
    known = [it for it in found if (it["decision"]["cloud"], it["key"]) in keys]
    subject = (*content["key"], content_hash(content).hex())
    parties: dict[tuple[str, str], str] = {}
    for signed in known:
        check_signature(signed, content["tenant"], trust)
        decision, cloud = signed["decision"], signed["decision"]["cloud"]
        named = (decision["event"]["source"], decision["event"]["id"], decision["contentHash"])
        require(named == subject, f"the decision for {cloud} is about another event or content")
        for party in (("key", signed["key"]), ("account", decision["account"])):
            require(parties.setdefault(party, cloud) == cloud, "one account or key has decided for two clouds")

    verdict, kind = ("confirm", "confirmed") if is_confirmed else ("reject", "rejected")
    clouds = sorted({it["decision"]["cloud"] for it in known if it["decision"]["verdict"] == verdict})
    weight = sum(trust.weights[cloud] for cloud in clouds)
    is_proven = weight >= trust.quorum if is_confirmed else sum(trust.weights.values()) - weight < trust.quorum
    where = "only at " + " and ".join(clouds) if clouds else "at no cloud"
    require(is_proven, f"the confirmers' keys have {kind} this event {where}")
    return known
