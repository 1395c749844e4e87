"""Strict Ed25519 verification (RFC 8032, section 5.1). It handles no secrets, so it need not run in constant time."""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import cast

Point = tuple[int, int, int, int]

P = 2**255 - 19
L = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, P - 2, P) % P
SQRT_M1 = pow(2, (P - 1) // 4, P)
IDENTITY = (0, 1, 1, 0)
# Certificates repeat the signatures of root keys and checkpoints, so the latest verdicts are kept.
MAX_VERDICTS = 1024
# Only the base point and the nodes' few keys are multiplied, so their doublings are kept.
MAX_POINTS = 64


def add(a: Point, b: Point) -> Point:
    s, t = (a[1] - a[0]) * (b[1] - b[0]) % P, (a[1] + a[0]) * (b[1] + b[0]) % P
    u, v = 2 * a[3] * b[3] * D % P, 2 * a[2] * b[2] % P
    e, f, g, h = t - s, v - u, v + u, t + s
    return e * f % P, g * h % P, f * g % P, e * h % P


@lru_cache(maxsize=MAX_POINTS)
def doublings(point: Point) -> tuple[Point, ...]:
    """The point times 1, 2, 4 and so on, for each bit of a scalar."""
    found = [point]
    while len(found) < 256:
        found.append(add(found[-1], found[-1]))
    return tuple(found)


def multiply(scalar: int, point: Point) -> Point:
    out, powers = IDENTITY, doublings(point)
    for bit in range(scalar.bit_length()):
        if scalar >> bit & 1:
            out = add(out, powers[bit])
    return out


def same(a: Point, b: Point) -> bool:
    return (a[0] * b[2] - b[0] * a[2]) % P == 0 and (a[1] * b[2] - b[1] * a[2]) % P == 0


def decompress(data: bytes) -> Point | None:
    y = int.from_bytes(data, "little")
    sign, y = y >> 255, y & (2**255 - 1)
    if len(data) != 32 or y >= P:
        return None
    square = (y * y - 1) * pow(D * y * y + 1, -1, P) % P
    x = pow(square, (P + 3) // 8, P)
    if (x * x - square) % P:
        x = x * SQRT_M1 % P
    if (x * x - square) % P or (x == 0 and sign):
        return None
    if x & 1 != sign:
        x = P - x
    return x, y, 1, x * y % P


BASE = cast(Point, decompress((4 * pow(5, P - 2, P) % P).to_bytes(32, "little")))


def small_order(point: Point) -> bool:
    for _ in range(3):
        point = add(point, point)
    return same(point, IDENTITY)


def ed25519_verify(key: bytes, message: bytes, signature: bytes) -> bool:
    h = int.from_bytes(hashlib.sha512(signature[:32] + key + message).digest(), "little") % L
    return _verify_hashed(bytes(key), h, bytes(signature))


@lru_cache(maxsize=MAX_VERDICTS)
def _verify_hashed(key: bytes, h: int, signature: bytes) -> bool:
    a, r, s = decompress(key), decompress(signature[:32]), int.from_bytes(signature[32:], "little")
    if len(signature) != 64 or a is None or r is None or s >= L or small_order(a) or small_order(r):
        return False
    return same(multiply(s, BASE), add(r, multiply(h, a)))
