"""The proof of a change's position in the register."""

from __future__ import annotations

from .encoding import Reader, Record, require, sha256
from .evidence import convict
from .ordering import ACCEPT, read_block, read_block_statement
from .trust import Trust


def verify_position(data: bytes, trust: Trust) -> Record:
    r = Reader(data, b"position")
    payload = r.lp(256 << 10)
    seal = [read_block_statement(r, trust) for _ in r.count(3)]
    evidence = r.lp(1 << 20) if r.option() else None
    blocks = [read_block(r) for _ in r.count(100_000)]
    r.finish()

    require(blocks, "the proof has no block")
    require(all(a.parent == b.id for a, b in zip(blocks, blocks[1:])), "a block is not the parent of the one before")
    sealed, own, change = blocks[0].id, blocks[-1], sha256(payload)
    require(change in own.items, "the last block does not list the change")

    require(all((it.kind, it.block) == (ACCEPT, sealed) for it in seal), "the seal is not of the first block")
    accepted = [it.cloud for it in seal]
    require(accepted == sorted(set(accepted)), "the accepts are not of distinct clouds, in order")
    require(sum(trust.weights[cloud] for cloud in accepted) >= trust.quorum, "no quorum has accepted the block")

    # With only a quorum's accepts, a faulty cloud could still have the block rolled back.
    missing = set(trust.weights) - set(accepted)
    if evidence is not None and sealed.term is not None:
        _, cloud, epochs = convict(evidence, trust)
        number = sealed.term.epochs[list(trust.weights).index(cloud)]
        later = sum(first > number for first in trust.successors[cloud])
        require(trust.replacements_since(cloud, epochs[0]) == later, "the cloud was replaced between lie and seal")
        require(cloud in missing, "the evidence is against a cloud that has accepted the block")
        missing.remove(cloud)
    require(not missing, "a cloud has not accepted the block, and there is no evidence against it")

    return {
        "id": change.hex(),
        "change": payload.decode(errors="replace"),
        "height": own.id.height,
        "index": own.items.index(change),
        "time": own.time,
        "sealedBy": accepted,
    }
