"""Canonical bytes, strict JSON and names."""

from __future__ import annotations

import hashlib
import json
import re
import struct
from typing import Any

Record = dict[str, Any]


class Refused(Exception):
    pass


def require(condition: object, why: str) -> None:
    if not condition:
        raise Refused(why)


def read_json(text: str) -> Any:
    """JSON in which no name occurs twice: readers would disagree on its value."""

    def members(pairs: list[tuple[str, Any]]) -> Record:
        require(len({name for name, _ in pairs}) == len(pairs), "a name occurs twice in one JSON object")
        return dict(pairs)

    try:
        return json.loads(text, object_pairs_hook=members)
    except (ValueError, RecursionError) as error:
        raise Refused(f"not JSON: {error}") from None


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def lp(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def u32(n: int) -> bytes:
    return struct.pack(">I", n)


def u64(n: int) -> bytes:
    return struct.pack(">Q", n)


def domain(name: bytes) -> bytes:
    return lp(b"tercet/v1/" + name)


class Reader:
    def __init__(self, data: bytes, name: bytes | None) -> None:
        self.data, self.at = data, 0
        if name is not None:
            require(self.lp(64) == b"tercet/v1/" + name, "the bytes do not begin with the domain " + name.decode())

    def raw(self, n: int) -> bytes:
        require(self.at + n <= len(self.data), "the bytes end too early")
        self.at += n
        return self.data[self.at - n : self.at]

    def u8(self) -> int:
        return self.raw(1)[0]

    def u32(self) -> int:
        return int.from_bytes(self.raw(4), "big")

    def u64(self) -> int:
        return int.from_bytes(self.raw(8), "big")

    def lp(self, most: int) -> bytes:
        n = self.u32()
        require(n <= most, f"a field of {n} bytes, at most {most} are allowed")
        return self.raw(n)

    def text(self, most: int) -> str:
        try:
            return self.lp(most).decode("utf-8")
        except UnicodeDecodeError:
            raise Refused("a text field is not UTF-8") from None

    def count(self, most: int) -> range:
        n = self.u32()
        require(n <= most, f"a list of {n}, at most {most} are allowed")
        return range(n)

    def hash(self) -> bytes:
        return self.raw(32)

    def option(self) -> bool:
        flag = self.u8()
        require(flag <= 1, "an option is 0 or 1")
        return flag == 1

    def finish(self) -> None:
        require(self.at == len(self.data), "bytes are left over")


def check_name(text: str, most: int) -> str:
    require(len(text) <= most and re.fullmatch(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?", text), f"bad name {text!r}")
    return text


def check_key(source: str, event_id: str) -> tuple[str, str]:
    for text in (source, event_id):
        control = any(ord(c) < 32 or 127 <= ord(c) < 160 for c in text)
        require(len(text.encode()) <= 256 and not control, "bad event key")
    require(event_id not in ("", ".", ".."), "bad event id")
    return source, event_id
