"""All outcomes of a tenant between two snapshots (PROTOCOL.md, "A period")."""

from __future__ import annotations

from collections.abc import Iterator

from .bundles import certified_snapshot, digest
from .certificates import read_content
from .confirmers import read_signed
from .encoding import Reader, Record, check_name, domain, lp, require, sha256, u64
from .ordering import read_cloud_signature
from .trust import Trust, is_signed

OUTCOMES = ("rejected", "confirmed", "erased")


def verify_period(data: bytes, trust: Trust) -> Record:
    r = Reader(data, b"period")
    tenant = check_name(r.text(64), 64)
    first = certified_snapshot(r.lp(1 << 20), trust) if r.option() else None
    last = certified_snapshot(r.lp(1 << 20), trust)
    require(first is None or first["number"] < last["number"], "the first snapshot is not before the last one")

    position, parts = first["logSize"] if first else 0, r.count(1 << 22)
    items: list[Record] = []
    for _ in parts:
        start, end, listed = r.u64(), r.u64(), r.lp(2 << 20)
        require(start == position, "a part does not begin where the one before ends")
        stated = lp(tenant.encode()) + bytes.fromhex(digest(last)) + u64(start) + u64(end) + sha256(listed)
        clouds = {signer(r, trust, stated) for _ in r.count(3)}
        require(sum(trust.weights[cloud] for cloud in clouds) >= trust.quorum, "no quorum has signed a part")
        items.extend(read_items(listed))
        position = end
    r.finish()

    require(parts and position == last["logSize"], "the parts do not cover the audit log between the snapshots")
    return {"tenant": tenant, "first": first, "last": last, "items": items}


def signer(r: Reader, trust: Trust, stated: bytes) -> str:
    cloud, number, signers, signatures = read_cloud_signature(r)
    is_known = any(of == cloud and epoch[0] == number for (of, _), epoch in trust.epochs.items())
    require(is_known, "a signature of an unknown epoch; get a newer trust bundle of this cluster")

    _, nodes = trust.open(signers)
    is_valid = is_signed(
        [(signers["threshold"], nodes)], domain(b"period-part") + lp(cloud.encode()) + stated, signatures
    )
    require(is_valid, f"{cloud} has not signed this list, so an event was added, removed or changed")
    return cloud


def read_items(listed: bytes) -> Iterator[Record]:
    r = Reader(listed, None)
    while r.at < len(listed):
        position, kind = r.u64(), r.u8()
        require(kind < len(OUTCOMES), "an item has an unknown outcome")
        item: Record = {"position": position, "outcome": OUTCOMES[kind], "content": None, "decisions": []}
        if item["outcome"] == "erased":
            r.hash()
        else:
            item |= {"content": read_content(r), "decisions": [read_signed(r.text(16384)) for _ in r.count(36)]}
        yield item
