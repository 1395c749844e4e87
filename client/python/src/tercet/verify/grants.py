"""The votes and grants of roles."""

from __future__ import annotations

import re

from .encoding import Reader, Record, check_name, domain, lp, require, u64
from .trust import Trust, is_signed

HOLDER_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,63}")


def read_claim(r: Reader) -> Record:
    claim: Record = {
        "tenant": check_name(r.text(64), 64),
        "lease": check_name(r.text(64), 64),
        "fencingToken": r.u64(),
        "renewal": r.u64(),
        "holder": r.text(64),
        "session": r.hash().hex(),
        "durationMs": r.u32(),
    }
    require(HOLDER_NAME.fullmatch(claim["holder"]), f"bad name {claim['holder']!r}")
    return claim


def read_scope(r: Reader) -> str:
    kind = r.u8()
    require(1 <= kind <= 3, "no scope has that number")
    return ["global", "strict"][kind - 1] if kind < 3 else "cloud:" + check_name(r.text(32), 32)


def read_voters(r: Reader, message: bytes, cloud: str, epoch: bytes, trust: Trust) -> None:
    require((cloud, epoch) in trust.epochs, "a vote of an unknown epoch")
    signed = [(r.text(48), r.raw(64)) for _ in r.count(9)]
    require(all(a[0] < b[0] for a, b in zip(signed, signed[1:])), "the signatures are not sorted by node")
    is_valid = is_signed(trust.signers(cloud, epoch), message, signed)
    require(is_valid, "a vote is not signed by exactly the threshold of one signer set")


def read_lease_vote(r: Reader, trust: Trust) -> tuple[str, bytes, Record, bytes]:
    start = r.at
    cloud, epoch, begun = r.text(32), r.raw(16), r.at
    claim = read_claim(r)
    claim["scope"] = read_scope(r)
    stated = r.data[begun : r.at]
    message = domain(b"lease-vote") + trust.fed + lp(cloud.encode()) + epoch + stated + u64(r.u64())
    read_voters(r, message, cloud, epoch, trust)
    return cloud, epoch, claim, r.data[start : r.at]


def verify_grant(data: bytes, trust: Trust) -> Record:
    r = Reader(data, b"lease-grant")
    begun = r.at
    claim = read_claim(r)
    scope = read_scope(r)
    stated = data[begun : r.at]
    voters: list[str] = []
    clouds, first = [], None
    for _ in r.count(3):
        cloud, epoch, voted_at = r.text(32), r.raw(16), r.u64()
        require(not voters or voters[-1] < cloud, "the votes are not sorted by cloud")
        message = domain(b"lease-vote") + trust.fed + lp(cloud.encode()) + epoch + stated + u64(voted_at)
        read_voters(r, message, cloud, epoch, trust)
        voters.append(cloud)
        if not trust.replacements_since(cloud, epoch):
            clouds.append(cloud)
        first = voted_at if first is None else min(first, voted_at)
    r.finish()
    weight = sum(trust.weights[cloud] for cloud in clouds)
    enough = {"global": weight >= trust.quorum, "strict": set(clouds) == set(trust.weights)}
    require(enough.get(scope, scope[6:] in clouds), "the votes are too few")
    claim.update(scope=scope, clouds=clouds, acquiredAt=first, expiresAt=first + claim["durationMs"])
    return claim
