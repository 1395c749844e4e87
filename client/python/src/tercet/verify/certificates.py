"""Certificates of events."""

from __future__ import annotations

import re

from .encoding import Reader, Record, check_key, check_name, domain, lp, require, sha256, u32, u64
from .logs import Note, read_leaf
from .merkle import leaf_hash, root_from_inclusion
from .trust import Trust


def content_bytes(content: Record) -> bytes:
    source, event_id = content["key"]
    out = lp(content["tenant"].encode()) + lp(source.encode()) + lp(event_id.encode())
    out += u32(len(content["attributes"]))
    for name, value in content["attributes"]:
        out += lp(name.encode()) + lp(value.encode())
    out += lp(content["content_type"].encode())
    if content["supersedes"] is None:
        out += b"\0"
    else:
        out += b"\1" + lp(content["supersedes"][0].encode()) + lp(content["supersedes"][1].encode())
    return out + lp(content["payload"])


def check_content(content: Record) -> None:
    names = [name for name, _ in content["attributes"]]
    require(names == sorted(set(names)), "the attributes are not sorted")
    require(all(re.fullmatch("[a-z0-9]{1,64}", name) for name in names), "bad name of an attribute")
    require(content["supersedes"] != content["key"], "an event supersedes itself")


def content_hash(content: Record) -> bytes:
    return sha256(domain(b"content") + content_bytes(content))


def envelope_hash(envelope: Record, plain: bytes) -> bytes:
    out = domain(b"envelope") + plain + lp(envelope["origin_cloud"].encode()) + u64(envelope["logical_clock"])
    return sha256(out + lp(envelope["region"].encode()) + u64(envelope["created_at"]))


def tag(fed: bytes, content: Record, salt: bytes) -> bytes:
    source, event_id = content["key"]
    out = domain(b"tag") + fed + lp(content["tenant"].encode())
    return sha256(out + lp(source.encode()) + lp(event_id.encode()) + salt)


def salted(plain: bytes, salt: bytes) -> bytes:
    return sha256(domain(b"salted") + plain + salt)


def read_content(r: Reader) -> Record:
    content: Record = {"tenant": check_name(r.text(64), 64), "key": check_key(r.text(256), r.text(256))}
    content["attributes"] = [(r.text(64), r.text(1024)) for _ in r.count(32)]
    content["content_type"] = r.text(1024)
    content["supersedes"] = check_key(r.text(256), r.text(256)) if r.option() else None
    content["payload"] = r.lp(262144)
    return content


def read_certificate(data: bytes) -> tuple[str, Record, Record, list[bytes], list[Note], list[Record]]:
    require(len(data) <= 1 << 20, "a certificate is too long")
    r = Reader(data, b"certificate")
    level = r.u8()
    require(level in (1, 2), "no level has this number")
    content = read_content(r)
    envelope = {"origin_cloud": check_name(r.text(32), 32), "logical_clock": r.u64()}
    envelope["region"], envelope["created_at"] = r.text(1024), r.u64()
    salts = [r.hash() for _ in range(3)]
    notes = [Note(r.text(65536)) for _ in r.count(3)]
    votes = []
    for _ in r.count(3):
        vote = {"cloud": check_name(r.text(32), 32), "epoch": r.raw(16), "index": r.u64()}
        vote["leaf"] = read_leaf(r.lp(256))
        vote["proofs"] = [(r.u64(), [r.hash() for _ in r.count(64)]) for _ in r.count(3)]
        votes.append(vote)
    r.finish()
    return {1: "FINAL", 2: "SEALED"}[level], content, envelope, salts, notes, votes


def verify_certificate(data: bytes, trust: Trust) -> Record:
    level, content, envelope, salts, notes, votes = read_certificate(data)
    check_content(content)
    for note in notes:
        note.verify(trust)
        named = {cloud for cloud, _ in list(note.audits) + [log for log, _ in note.closings]}
        require(named <= set(trust.weights), "a note names a cloud that is no voter")
    noted, voted = [note.cloud for note in notes], [vote["cloud"] for vote in votes]
    for clouds in (noted, voted):
        require(clouds == sorted(set(clouds)) and set(clouds) <= set(trust.weights), "clouds are not sorted or unknown")

    plain = content_hash(content)
    full = envelope_hash(envelope, plain)
    for vote in votes:
        leaf, cloud = vote["leaf"], vote["cloud"]
        require(leaf["kind"] == "vote" and leaf["config"] == 0, f"the leaf of {cloud} is not a vote of the genesis")
        require(leaf["tag"] == tag(trust.fed, content, salts[0]), f"the vote of {cloud} is for another event")
        require(leaf["verdict"] == 1, f"the vote of {cloud} does not confirm")
        require(leaf["content"] == salted(plain, salts[1]), f"the vote of {cloud} is for another content")
    shown = salted(full, salts[2])
    require(any(vote["leaf"]["envelope"] == shown for vote in votes), "no vote is for this envelope")

    weight = sum(trust.weights[cloud] for cloud in voted)
    require(weight >= trust.quorum, "the votes do not reach the quorum")
    needed = all(weight - trust.weights[cloud] < trust.quorum for cloud in voted)
    require(needed, "a vote is not needed")

    require(set(voted) <= set(noted), "the note of a voter is missing")
    proven = "SEALED" if len(noted) == 3 else "FINAL"
    require(proven == "SEALED" or noted == voted, "a note is not needed")
    for vote in votes:
        heads = [head for note in notes if (head := note.head_of(vote["cloud"], vote["epoch"]))]
        proofs = dict(vote["proofs"])
        require(len(heads) == len(notes), "the vote of {} is not audited by every note".format(vote["cloud"]))
        require(
            [size for size, _ in vote["proofs"]] == sorted({size for size, _ in heads}),
            "a proof is not needed or missing",
        )
        for size, root in heads:
            found = root_from_inclusion(leaf_hash(vote["leaf"]["bytes"]), vote["index"], size, proofs[size])
            require(found == root, "the vote of {} is not in a checkpoint of {} leaves".format(vote["cloud"], size))
    require(level == proven, f"it says {level} and proves {proven}")
    return {"level": level, "contentHash": plain.hex(), "hash": full.hex(), "voters": voted, "auditors": noted}
