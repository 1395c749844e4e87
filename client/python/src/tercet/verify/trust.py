"""The trust bundle: the genesis, root updates, epochs and signer sets."""

from __future__ import annotations

import functools
import re
from typing import Any

from .ed25519 import (
    decompress,
    ed25519_verify,
    small_order,
)
from .encoding import Record, check_name, domain, lp, require, sha256, u32

OPTIONAL_INT = object()


def check_form(value: Any, form: Any, where: str = "the trust bundle") -> None:
    """Requires exactly these members, integers that fit their bytes, and bytes in lower-case hexadecimal."""
    if isinstance(form, dict):
        require(
            isinstance(value, dict) and set(value) == set(form),
            f"{where} has not exactly the members {list(form)}",
        )
        for name, inner in form.items():
            check_form(value[name], inner, name)
    elif isinstance(form, list):
        require(isinstance(value, list), f"{where} is no array")
        for item in value:
            check_form(item, form[0], where)
    elif isinstance(form, tuple):
        require(isinstance(value, list) and len(value) == len(form), f"{where} is no array of {len(form)}")
        for item, inner in zip(value, form):
            check_form(item, inner, where)
    elif form is OPTIONAL_INT:
        if value is not None:
            check_form(value, int, where)
    elif form is int:
        require(type(value) is int and 0 <= value < 2**32, f"{where} is no integer of 32 bits")
    elif form is str:
        require(isinstance(value, str), f"{where} is no text")
    else:
        found = isinstance(value, str) and re.fullmatch(f"[0-9a-f]{{{2 * form}}}", value)
        require(found, f"{where} is not {form} bytes in lower-case hexadecimal")


# Numbers are lengths of bytes in hexadecimal.
BUNDLE = {
    "version": int,
    "genesis": {"voters": [{"cloud": str, "weight": int, "root_key": 32}], "quorum": int, "nonce": 32},
    "openings": [{"cloud": str, "number": int, "keys": [(str, 32)], "threshold": int, "root_signature": 64}],
}
SIGNER_SET = {"cloud": str, "epoch": int, "serial": int, "keys": [(str, 32)], "threshold": int, "root_signature": 64}
ROOT_UPDATE = {
    "serial": int,
    "previous": 32,
    "cloud": str,
    "key": 32,
    "kept": [32],
    "successor": OPTIONAL_INT,
    "signatures": [{"cloud": str, "signature": 64}],
}


def is_signed(sets: list[tuple[int, dict[str, bytes]]], message: bytes, signatures: list[tuple[str, bytes]]) -> bool:
    """Whether exactly the threshold of any of these signer sets signed. The nodes must be distinct.

    A set that fails says nothing about the next, or a cloud could disown its statements with a set that repeats a key.
    """
    # A signature is verified once for each key, however many sets repeat that key.
    verify = functools.cache(ed25519_verify)
    return any(
        len(signatures) == threshold
        and all(node in keys and verify(keys[node], message, signature) for node, signature in signatures)
        for threshold, keys in sets
    )


class Trust:
    def __init__(self, bundle: Any) -> None:
        require(isinstance(bundle, dict), "the trust bundle is no object")
        sets, updates = bundle.get("signer_sets"), bundle.get("root_updates")
        further = {
            name: [form]
            for name, form in [("signer_sets", SIGNER_SET), ("root_updates", ROOT_UPDATE)]
            if bundle.get(name)
        }
        check_form(bundle, dict(BUNDLE, **further))
        require(bundle["version"] == (3 if updates else 2 if sets else 1), "unknown version of the trust bundle")
        genesis = bundle["genesis"]
        self.weights = {check_name(v["cloud"], 32): v["weight"] for v in genesis["voters"]}
        self.root_keys = {v["cloud"]: bytes.fromhex(v["root_key"]) for v in genesis["voters"]}
        self.quorum, total = genesis["quorum"], sum(self.weights.values())
        names = [v["cloud"] for v in genesis["voters"]]
        require(len(names) == 3 and names == sorted(set(names)), "not three clouds in order")
        require(len(set(self.root_keys.values())) == 3, "two clouds share a root key")
        require(total < 2 * self.quorum <= 2 * total, "the quorum is not a reachable majority")
        require(all(0 < w < self.quorum for w in self.weights.values()), "a weight is 0 or reaches the quorum")
        self.genesis = domain(b"genesis") + bytes.fromhex(genesis["nonce"]) + u32(self.quorum) + u32(3)
        for name in names:
            self.genesis += lp(name.encode()) + u32(self.weights[name]) + self.root_keys[name]
        self.fed = sha256(self.genesis)
        self.serial, self.latest, self.bundle = 0, self.fed, bundle
        # By cloud: its replaced root keys, the hashes that stay valid under them, and its successors' first epochs.
        self.old_keys: dict[str, list[bytes]] = {name: [] for name in names}
        self.kept: dict[str, list[str]] = {name: [] for name in names}
        self.successors: dict[str, list[int]] = {name: [] for name in names}
        for update in updates or []:
            self.follow(update)
        # Retired keys do not count, because the root updates bound them.
        first = {cloud: max([0] + epochs) for cloud, epochs in self.successors.items()}
        epochs = sum(it["number"] >= first.get(it["cloud"], 0) for it in bundle["openings"])
        require(epochs <= 1024, "more than 1024 epochs")
        in_force = sum(it["epoch"] >= first.get(it["cloud"], 0) for it in sets or [])
        require(in_force <= 6000, "more than 6000 signer sets")
        self.epochs = {}
        for opening in bundle["openings"]:
            epoch, keys = self.open(opening)
            self.epochs[(opening["cloud"], epoch)] = (opening["number"], opening["threshold"], keys)
        self.sets = [(it["cloud"], it["epoch"], it["threshold"], self.open(it)[1]) for it in sets or []]

    def as_of(self, serial: int) -> Trust:
        """The root keys after the update with this serial, without any epoch."""
        require(serial <= self.serial, "the trust bundle lacks a root update")
        updates = {"version": 3, "root_updates": self.bundle["root_updates"][:serial]} if serial else {"version": 1}
        return Trust({"genesis": self.bundle["genesis"], "openings": [], **updates})

    def update_bytes(self, update: Record) -> bytes:
        out = domain(b"root-update") + self.fed + u32(update["serial"]) + bytes.fromhex(update["previous"])
        out += lp(update["cloud"].encode()) + bytes.fromhex(update["key"])
        out += u32(len(update["kept"])) + bytes.fromhex("".join(update["kept"]))
        return out + (b"\0" if update["successor"] is None else b"\1" + u32(update["successor"]))

    def follow(self, update: Record) -> None:
        """Verifies the next root update, and applies it."""
        cloud, key, kept, successor = update["cloud"], bytes.fromhex(update["key"]), update["kept"], update["successor"]
        is_next = (update["serial"], update["previous"]) == (self.serial + 1, self.latest.hex())
        require(is_next and update["serial"] <= 100, "a root update does not follow the one before")
        require(cloud in self.weights, "a root update of an unknown cloud")
        point = decompress(key)
        require(point and not small_order(point), "a root update's key is no valid point")
        require(key not in sum(self.old_keys.values(), list(self.root_keys.values())), "a root key is used again")
        require(len(kept) <= 2048 and kept == sorted(set(kept)), "what a root update keeps is not sorted, or too much")
        require(
            successor is None or max([0] + self.successors[cloud]) < successor < 64,
            "a successor's epoch is out of range",
        )
        message, signers = self.update_bytes(update), [it["cloud"] for it in update["signatures"]]
        require(
            signers == sorted(set(signers)) and set(signers) <= set(self.weights), "signers are not sorted or unknown"
        )
        for it in update["signatures"]:
            signed = ed25519_verify(self.root_keys[it["cloud"]], message, bytes.fromhex(it["signature"]))
            require(signed, "the root key in force of {} did not sign a root update".format(it["cloud"]))
        weight = sum(self.weights[by] for by in signers if successor is None or by != cloud)
        require(weight >= self.quorum, "the signatures of a root update do not reach the quorum")
        self.serial, self.latest = update["serial"], sha256(message)
        self.old_keys[cloud].append(self.root_keys[cloud])
        self.root_keys[cloud] = key
        self.kept[cloud] += kept
        self.successors[cloud] += [] if successor is None else [successor]

    def replacements_since(self, cloud: str, epoch: bytes) -> int:
        """How often the cloud has been replaced since this epoch began. The epoch is retired unless that is 0."""
        return sum(first > self.epochs[(cloud, epoch)][0] for first in self.successors[cloud])

    def signers(self, cloud: str, epoch: bytes) -> list[tuple[int, dict[str, bytes]]]:
        """The threshold and the keys of each signer set of an epoch, its opening first."""
        number, threshold, keys = self.epochs[(cloud, epoch)]
        return [(threshold, keys)] + [it[2:] for it in self.sets if it[:2] == (cloud, number)]

    def opening_bytes(self, opening: Record) -> bytes:
        """Of an opening or a signer set."""
        named = self.fed + lp(opening["cloud"].encode())
        if "serial" in opening:
            out = domain(b"signer-set") + named + u32(opening["epoch"]) + u32(opening["serial"])
        else:
            out = domain(b"epoch") + named + u32(opening["number"])
        out += u32(opening["threshold"]) + u32(len(opening["keys"]))
        for node, key in opening["keys"]:
            out += lp(check_name(node, 48).encode()) + bytes.fromhex(key)
        return out

    def open(self, opening: Record) -> tuple[bytes, dict[str, bytes]]:
        keys, threshold = opening["keys"], opening["threshold"]
        nodes = [node for node, _ in keys]
        require(opening["cloud"] in self.weights, "an epoch of an unknown cloud")
        require(1 <= len(keys) <= 9 and nodes == sorted(set(nodes)), "the nodes of an epoch are not sorted")
        require(len({key for _, key in keys}) == len(keys), "two nodes share a key")
        cloud, number = opening["cloud"], opening["number" if "number" in opening else "epoch"]
        has_late_successor = max([0] + self.successors[cloud]) >= 60
        require(number < (64 if has_late_successor else 60), "a cloud has at most 60 epochs")
        require(1 <= opening.get("serial", 1) <= 1000, "the serial of a signer set is not 1 to 1000")
        require(len(keys) < 2 * threshold <= 2 * len(keys), "the threshold is not a majority")
        data = self.opening_bytes(opening)
        is_kept = sha256(data).hex() in self.kept[cloud]
        require(
            is_kept or number >= max([0] + self.successors[cloud]), "no root update keeps these keys of a retired epoch"
        )
        roots = [self.root_keys[cloud]] + (self.old_keys[cloud] if is_kept else [])
        signed = any(ed25519_verify(root, data, bytes.fromhex(opening["root_signature"])) for root in roots)
        require(signed, f"the root key of {cloud} did not sign its epoch")
        return sha256(data)[:16], {node: bytes.fromhex(key) for node, key in keys}
