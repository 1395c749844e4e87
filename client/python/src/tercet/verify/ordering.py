"""The blocks of the register, and the statements that clouds sign about them."""

from __future__ import annotations

from dataclasses import dataclass

from .encoding import Reader, Record, check_name, domain, lp, require, sha256
from .trust import Trust, is_signed

OFFER, ACCEPT = 2, 3


@dataclass(frozen=True)
class Term:
    root_serial: int
    epochs: tuple[int, ...]
    number: int


@dataclass(frozen=True)
class BlockId:
    """A legacy block has no term, and its number in place of the height."""

    term: Term | None
    height: int
    hash: bytes


@dataclass(frozen=True)
class Block:
    id: BlockId
    parent: BlockId
    time: int
    items: list[bytes]


@dataclass(frozen=True)
class Statement:
    kind: int
    block: BlockId
    cloud: str
    epoch: bytes
    data: bytes


def read_term(r: Reader) -> Term:
    return Term(r.u32(), (r.u32(), r.u32(), r.u32()), r.u64())


def read_block_id(r: Reader) -> BlockId:
    return BlockId(read_term(r) if r.option() else None, r.u64(), r.hash())


def read_block(r: Reader) -> Block:
    start = r.at
    term, parent = read_term(r), read_block_id(r)
    _rules, height, time = r.u32(), r.u64(), r.u64()
    _results, _sealed = (r.hash(), r.u64()), r.u64()
    items = [r.hash() for _ in r.count(1024)]
    return Block(BlockId(term, height, sha256(domain(b"block") + r.data[start : r.at])), parent, time, items)


def read_cloud_signature(r: Reader) -> tuple[str, int, Record, list[tuple[str, bytes]]]:
    """Returns the cloud, its epoch's number, the signer set as a trust bundle has it, and the nodes' signatures."""
    cloud, number, serial, threshold = check_name(r.text(32), 32), r.u32(), r.u32(), r.u32()
    keys = [(r.text(48), r.hash().hex()) for _ in r.count(9)]
    signers: Record = {"cloud": cloud, "threshold": threshold, "keys": keys, "root_signature": r.raw(64).hex()}
    signers.update({"epoch": number, "serial": serial} if serial else {"number": number})
    signatures = [(r.text(48), r.raw(64)) for _ in r.count(9)]
    require(all(a[0] < b[0] for a, b in zip(signatures, signatures[1:])), "the signatures are not sorted by node")
    return cloud, number, signers, signatures


def read_block_statement(r: Reader, trust: Trust) -> Statement:
    """Reads and verifies a signed offer or accept."""
    start = r.at
    kind = r.u8()
    require(kind in (OFFER, ACCEPT), "a statement is neither an offer nor an accept")
    block = read_block_id(r)
    stated = r.data[start : r.at]

    index, epoch = r.u8(), r.raw(16)
    cloud, number, signers, signatures = read_cloud_signature(r)

    require(list(trust.weights)[index : index + 1] == [cloud], "a statement names two clouds")
    is_known = trust.epochs.get((cloud, epoch), [None])[0] == number
    require(is_known, "a statement of an unknown epoch; get a newer trust bundle of this cluster")
    term = block.term
    require(term and term.epochs[index] == number, "a statement is signed in another era than its block's")
    assert term is not None
    require(kind == ACCEPT or term.number % 3 == index, "an offer is not the leader's")

    # The keys must count in the block's era, and must not have been revoked since.
    trust.as_of(term.root_serial).open(signers)
    _, nodes = trust.open(signers)
    message = domain(b"ordering") + trust.fed + lp(cloud.encode()) + epoch + stated
    is_valid = is_signed([(signers["threshold"], nodes)], message, signatures)
    require(is_valid, "a statement lacks its signer set's signatures")
    return Statement(kind, block, cloud, epoch, r.data[start : r.at])
