"""Evidence that a cloud signed two statements that contradict each other."""

from __future__ import annotations

from .encoding import Reader, Record, check_name, require, sha256
from .grants import read_lease_vote
from .logs import Head, Note, read_leaf
from .merkle import leaf_hash, root_from_inclusion
from .trust import Trust


def read_statement(r: Reader) -> Record:
    start = r.at
    note, index, leaf = Note(r.text(65536)), r.u64(), read_leaf(r.lp(256))
    path = [r.hash() for _ in r.count(64)]
    return {"note": note, "index": index, "leaf": leaf, "path": path, "bytes": r.data[start : r.at]}


def grew(note: Note, before: Note) -> bool:
    """Whether an honest cloud that signed `before` may sign this note of the same log later."""

    def more(head: Head, was: Head) -> bool:
        return head[0] > was[0] or head == was

    audited = all(log in note.audits and more(note.audits[log], head) for log, head in before.audits.items())
    closed = note.closings[: len(before.closings)] == before.closings
    return audited and closed and more((note.size, note.root), (before.size, before.root))


def accused(cloud: str, epochs: list[bytes], trust: Trust) -> Record:
    """Both parts must be from between the same two replacements. Says so if they accuse only a predecessor."""
    since = {trust.replacements_since(cloud, epoch) for epoch in epochs}
    require(len(since) == 1, "the cloud was replaced between the two parts")
    return {"cloud": cloud} if since == {0} else {"cloud": cloud, "replaced": True}


def verify_evidence(data: bytes, trust: Trust) -> Record:
    r = Reader(data, b"evidence")
    cloud, kind = check_name(r.text(32), 32), r.u8()
    require(kind in (1, 2, 3, 4, 5), "no evidence has this kind")
    if kind == 5:
        return dict(verify_double_lease_vote(r, cloud, trust), id=sha256(data).hex())
    if kind in (2, 4):
        texts = [r.text(65536), r.text(65536)]
        notes, order = [Note(text) for text in texts], [text.encode() for text in texts]
    else:
        parts = [read_statement(r), read_statement(r)]
        notes, order = [part["note"] for part in parts], [part["bytes"] for part in parts]
    r.finish()
    require(order[0] < order[1], "the parts are not in order")
    for note in notes:
        note.verify(trust)
        require(note.cloud == cloud, "a note is of another cloud")
    same_log = notes[0].origin == notes[1].origin
    proven = dict(accused(cloud, [note.epoch for note in notes], trust), id=sha256(data).hex())
    if kind == 2:
        require(same_log and notes[0].size == notes[1].size and notes[0].root != notes[1].root, "no fork at a size")
        return {"kind": "fork-at-size", **proven}
    if kind == 4:
        require(
            same_log and not (notes[0].size == notes[1].size and notes[0].root != notes[1].root), "a fork at a size"
        )
        require(not grew(notes[0], notes[1]) and not grew(notes[1], notes[0]), "one note grew from the other")
        return {"kind": "diverging-notes", **proven}
    for part in parts:
        root = root_from_inclusion(leaf_hash(part["leaf"]["bytes"]), part["index"], part["note"].size, part["path"])
        require(root == part["note"].root, "a leaf is not in the log that its note signs")
    leaves, same_place = [part["leaf"] for part in parts], same_log and parts[0]["index"] == parts[1]["index"]
    if kind == 3:
        require(same_place and leaves[0]["bytes"] != leaves[1]["bytes"], "no fork at an index")
        return {"kind": "fork-at-index", **proven}
    require(not same_place and all(leaf["kind"] == "vote" for leaf in leaves), "not two votes at two places")
    require(leaves[0]["tag"] == leaves[1]["tag"], "the votes are for different events")
    answers = [(leaf["verdict"], leaf["content"]) for leaf in leaves]
    require(answers[0] != answers[1], "the votes say the same")
    return {"kind": "double-vote", **proven}


def verify_double_lease_vote(r: Reader, cloud: str, trust: Trust) -> Record:
    (first, epoch, claim, one), (second, other_epoch, other, two) = read_lease_vote(r, trust), read_lease_vote(r, trust)
    r.finish()
    require(one < two, "the parts are not in order")
    require(first == second == cloud, "a vote is of another cloud")

    def key(claim: Record) -> list[object]:
        return [claim[part] for part in ("tenant", "lease", "fencingToken", "renewal")]

    require(key(claim) == key(other), "the votes have different keys")
    require(claim != other, "the votes say the same")
    return {"kind": "double-lease-vote", **accused(cloud, [epoch, other_epoch], trust)}
