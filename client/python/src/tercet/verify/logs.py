"""A cloud's log: its signed checkpoints and its leaves."""

from __future__ import annotations

import base64
import re

from .encoding import Reader, Record, Refused, check_name, require, sha256
from .trust import Trust, is_signed

Head = tuple[int, bytes]


class Note:
    """A signed note in its one form."""

    SIZE = r"(0|[1-9][0-9]{0,19})"
    ROOT = r"([A-Za-z0-9+/]{43}=)"
    LOG = r"([0-9a-f]{64})/([a-z0-9-]+)/([0-9a-f]{32})"

    def __init__(self, text: str) -> None:
        require(len(text.encode()) <= 65536, "a note is too long")
        body, _, signatures = text.partition("\n\n")
        self.body = body + "\n"
        lines = body.split("\n")
        require(len(lines) >= 3, "a note without a checkpoint")
        origin = re.fullmatch(self.LOG, lines[0])
        if not origin:
            raise Refused("a note without an origin")
        self.origin, self.fed = lines[0], bytes.fromhex(origin[1])
        self.cloud, self.epoch = check_name(origin[2], 32), bytes.fromhex(origin[3])
        self.size, self.root = self.number(lines[1]), self.hash(lines[2])
        self.audits: dict[tuple[str, bytes], Head] = {}
        self.closings: list[tuple[tuple[str, bytes], Head]] = []
        word = "audited"
        for line in lines[3:]:
            found = re.fullmatch(f"(audited|closed) {self.LOG} {self.SIZE} {self.ROOT}", line)
            if not found:
                raise Refused(f"{line!r} is not an extension line")
            log = (check_name(found[3], 32), bytes.fromhex(found[4]))
            require(bytes.fromhex(found[2]) == self.fed and log[0] != self.cloud, "a line names a wrong log")
            require(word == "audited" or found[1] == "closed", "an audit after a closing")
            word, head = found[1], (self.number(found[5]), self.hash(found[6]))
            if word == "audited":
                require(all(log > known for known in self.audits), "the audits are not sorted")
                self.audits[log] = head
            else:
                require(log not in [known for known, _ in self.closings], "a log is closed twice")
                self.closings.append((log, head))
        self.signatures = []
        require(signatures.endswith("\n"), "no signature lines")
        for line in signatures[:-1].split("\n"):
            found = re.fullmatch(f"\u2014 {re.escape(self.origin)}/([a-z0-9-]+) ([A-Za-z0-9+/=]+)", line)
            if not found:
                raise Refused(f"{line!r} is not a signature line")
            blob = self.base64(found[2])
            require(len(blob) == 68, "a signature has a wrong length")
            self.signatures.append((check_name(found[1], 48), blob[:4], blob[4:]))
        nodes = [node for node, _, _ in self.signatures]
        require(nodes == sorted(set(nodes)), "the signatures are not sorted")

    def number(self, text: str) -> int:
        require(re.fullmatch(self.SIZE, text) and int(text) < 2**64, f"{text!r} is not a size")
        return int(text)

    def hash(self, text: str) -> bytes:
        require(re.fullmatch(self.ROOT, text), f"{text!r} is not a root")
        return self.base64(text)

    def base64(self, text: str) -> bytes:
        try:
            data = base64.b64decode(text, validate=True)
        except ValueError:
            raise Refused(f"{text!r} is not base64") from None
        require(base64.b64encode(data).decode() == text, f"{text!r} is not canonical base64")
        return data

    def verify(self, trust: Trust) -> None:
        require(self.fed == trust.fed and (self.cloud, self.epoch) in trust.epochs, "the epoch of a note is unknown")

        def key_id_of(node: str, key: bytes) -> bytes:
            return sha256((f"{self.origin}/{node}\n").encode() + b"\1" + key)[:4]

        def is_named(keys: dict[str, bytes]) -> bool:
            return all(node in keys and key_id_of(node, keys[node]) == named for node, named, _ in self.signatures)

        named = [(threshold, keys) for threshold, keys in trust.signers(self.cloud, self.epoch) if is_named(keys)]
        require(named, f"a note of {self.cloud} has keys of no known signer set")
        signatures = [(node, signature) for node, _, signature in self.signatures]
        is_valid = is_signed(named, self.body.encode(), signatures)
        require(is_valid, f"a note of {self.cloud} is not signed by exactly the threshold of one signer set")

    def head_of(self, cloud: str, epoch: bytes) -> Head | None:
        """What the note says of that log: its own checkpoint, or the one it audited."""
        if cloud == self.cloud:
            return (self.size, self.root) if epoch == self.epoch else None
        return self.audits.get((cloud, epoch))


def read_leaf(data: bytes) -> Record:
    reader = Reader(data, b"leaf")
    kind = reader.u8()
    leaf: Record = {"bytes": data}
    require(kind <= 2, "no leaf has this type")
    if kind == 0:
        leaf.update(kind="open", opening=reader.hash(), config=reader.u32(), config_hash=reader.hash())
        leaf["predecessor"] = (reader.raw(16).hex(), reader.u64(), reader.hash()) if reader.option() else None
    elif kind == 2:
        leaf.update(kind="held", config=reader.u32(), tag=reader.hash())
    else:
        leaf.update(kind="vote", config=reader.u32(), tag=reader.hash(), verdict=reader.u8())
        leaf.update(content=reader.hash(), envelope=reader.hash())
        require(leaf["verdict"] in (1, 2), "no verdict has this number")
    reader.finish()
    return leaf
