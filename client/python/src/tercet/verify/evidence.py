"""Evidence that a cloud signed two statements that contradict each other."""

from __future__ import annotations

from .encoding import Reader, Record, check_name, require, sha256
from .grants import read_lease_vote
from .logs import Head, Note, read_leaf
from .merkle import leaf_hash, root_from_inclusion
from .ordering import read_block_statement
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


def verify_evidence(data: bytes, trust: Trust) -> Record:
    """Says so if the evidence accuses only a predecessor."""
    kind, cloud, epochs = convict(data, trust)
    replaced = {"replaced": True} if trust.replacements_since(cloud, epochs[0]) else {}
    return {"kind": kind, "cloud": cloud, **replaced, "id": sha256(data).hex()}


def convict(data: bytes, trust: Trust) -> tuple[str, str, list[bytes]]:
    """The kind of the proven lie, the cloud, and the epochs in which it signed the two parts."""
    r = Reader(data, b"evidence")
    cloud, number = check_name(r.text(32), 32), r.u8()
    require(1 <= number <= 6, "no evidence has this kind")
    if number == 5:
        kind, epochs = "double-lease-vote", verify_double_lease_vote(r, cloud, trust)
    elif number == 6:
        kind, epochs = "double-block", verify_double_block(r, cloud, trust)
    else:
        kind, epochs = verify_logs(r, cloud, number, trust)

    since = {trust.replacements_since(cloud, epoch) for epoch in epochs}
    require(len(since) == 1, "the cloud was replaced between the two parts")
    return kind, cloud, epochs


def verify_logs(r: Reader, cloud: str, kind: int, trust: Trust) -> tuple[str, list[bytes]]:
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
    epochs = [note.epoch for note in notes]
    if kind == 2:
        require(same_log and notes[0].size == notes[1].size and notes[0].root != notes[1].root, "no fork at a size")
        return "fork-at-size", epochs
    if kind == 4:
        require(
            same_log and not (notes[0].size == notes[1].size and notes[0].root != notes[1].root), "a fork at a size"
        )
        require(not grew(notes[0], notes[1]) and not grew(notes[1], notes[0]), "one note grew from the other")
        return "diverging-notes", epochs
    for part in parts:
        root = root_from_inclusion(leaf_hash(part["leaf"]["bytes"]), part["index"], part["note"].size, part["path"])
        require(root == part["note"].root, "a leaf is not in the log that its note signs")
    leaves, same_place = [part["leaf"] for part in parts], same_log and parts[0]["index"] == parts[1]["index"]
    if kind == 3:
        require(same_place and leaves[0]["bytes"] != leaves[1]["bytes"], "no fork at an index")
        return "fork-at-index", epochs
    require(not same_place and all(leaf["kind"] == "vote" for leaf in leaves), "not two votes at two places")
    require(leaves[0]["tag"] == leaves[1]["tag"], "the votes are for different events")
    answers = [(leaf["verdict"], leaf["content"]) for leaf in leaves]
    require(answers[0] != answers[1], "the votes say the same")
    return "double-vote", epochs


def verify_double_lease_vote(r: Reader, cloud: str, trust: Trust) -> list[bytes]:
    (first, epoch, claim, one), (second, other_epoch, other, two) = read_lease_vote(r, trust), read_lease_vote(r, trust)
    r.finish()
    require(one < two, "the parts are not in order")
    require(first == second == cloud, "a vote is of another cloud")

    def key(claim: Record) -> list[object]:
        return [claim[part] for part in ("tenant", "lease", "fencingToken", "renewal")]

    require(key(claim) == key(other), "the votes have different keys")
    require(claim != other, "the votes say the same")
    return [epoch, other_epoch]


def verify_double_block(r: Reader, cloud: str, trust: Trust) -> list[bytes]:
    one, two = read_block_statement(r, trust), read_block_statement(r, trust)
    r.finish()
    require(one.data < two.data, "the parts are not in order")
    require(one.cloud == two.cloud == cloud and one.epoch == two.epoch, "the statements are not of one epoch")

    places = {(it.kind, it.block.term, it.block.height) for it in (one, two)}
    require(len(places) == 1 and one.block.hash != two.block.hash, "the statements do not contradict each other")
    return [one.epoch]
