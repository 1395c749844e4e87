#!/usr/bin/env python3
"""An independent verifier, written from docs/PROTOCOL.md with the standard library alone.

    check.py                            check every vector beside this file
    check.py certificate FILE TRUST     verify a certificate against a trust bundle (JSON)
    check.py evidence FILE TRUST        verify evidence against a trust bundle (JSON)
    check.py grant FILE TRUST           verify the bytes of a lease's grant against a trust bundle (JSON)
    check.py bundle FILE TRUST          verify a bundle of the audit log, except for its anchors' receipts
    check.py invoice FILE TRUST         verify an invoice's bundle, and work out its amounts again
    check.py change FILE BLOCK TRUST    verify the certificates of a change, and of the block that puts it into its place

It shares no code with the Rust implementation, so that the two can catch each other's mistakes.
"""
import base64
import fractions
import hashlib
import hmac
import json
import pathlib
import re
import struct
import sys


class Refused(Exception):
    pass


def require(condition, why):
    if not condition:
        raise Refused(why)


def read_json(text):
    """JSON in which no name occurs twice: readers would disagree on its value."""
    def members(pairs):
        require(len({name for name, _ in pairs}) == len(pairs), "a name occurs twice in one JSON object")
        return dict(pairs)
    try:
        return json.loads(text, object_pairs_hook=members)
    except ValueError as error:
        raise Refused("not JSON: %s" % error)


def sha256(data):
    return hashlib.sha256(data).digest()


# ---- Ed25519, RFC 8032 section 5.1, strict ----

P = 2**255 - 19
L = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, P - 2, P) % P
SQRT_M1 = pow(2, (P - 1) // 4, P)
IDENTITY = (0, 1, 1, 0)


def add(a, b):
    s, t = (a[1] - a[0]) * (b[1] - b[0]) % P, (a[1] + a[0]) * (b[1] + b[0]) % P
    u, v = 2 * a[3] * b[3] * D % P, 2 * a[2] * b[2] % P
    e, f, g, h = t - s, v - u, v + u, t + s
    return e * f % P, g * h % P, f * g % P, e * h % P


def multiply(scalar, point):
    out = IDENTITY
    while scalar:
        if scalar & 1:
            out = add(out, point)
        point = add(point, point)
        scalar >>= 1
    return out


def same(a, b):
    return (a[0] * b[2] - b[0] * a[2]) % P == 0 and (a[1] * b[2] - b[1] * a[2]) % P == 0


def decompress(data):
    y = int.from_bytes(data, "little")
    sign, y = y >> 255, y & (2**255 - 1)
    if len(data) != 32 or y >= P:
        return None
    square = (y * y - 1) * pow(D * y * y + 1, P - 2, P) % P
    x = pow(square, (P + 3) // 8, P)
    if (x * x - square) % P:
        x = x * SQRT_M1 % P
    if (x * x - square) % P or (x == 0 and sign):
        return None
    if x & 1 != sign:
        x = P - x
    return x, y, 1, x * y % P


BASE = decompress((4 * pow(5, P - 2, P) % P).to_bytes(32, "little"))


def small_order(point):
    return same(multiply(8, point), IDENTITY)


def ed25519_verify(key, message, signature):
    a, r, s = decompress(key), decompress(signature[:32]), int.from_bytes(signature[32:], "little")
    if len(signature) != 64 or a is None or r is None or s >= L or small_order(a) or small_order(r):
        return False
    h = int.from_bytes(hashlib.sha512(signature[:32] + key + message).digest(), "little") % L
    return same(multiply(s, BASE), add(r, multiply(h, a)))


# ---- bytes ----

def lp(data):
    return struct.pack(">I", len(data)) + data


def u32(n):
    return struct.pack(">I", n)


def u64(n):
    return struct.pack(">Q", n)


def domain(name):
    return lp(b"tercet/v1/" + name)


class Reader:
    def __init__(self, data, name):
        self.data, self.at = data, 0
        require(self.lp(64) == b"tercet/v1/" + name, "the bytes do not begin with the domain " + name.decode())

    def raw(self, n):
        require(self.at + n <= len(self.data), "the bytes end too early")
        self.at += n
        return self.data[self.at - n:self.at]

    def u8(self):
        return self.raw(1)[0]

    def u32(self):
        return struct.unpack(">I", self.raw(4))[0]

    def u64(self):
        return struct.unpack(">Q", self.raw(8))[0]

    def lp(self, most):
        n = self.u32()
        require(n <= most, "a field of %d bytes, at most %d are allowed" % (n, most))
        return self.raw(n)

    def text(self, most):
        try:
            return self.lp(most).decode("utf-8")
        except UnicodeDecodeError:
            raise Refused("a text field is not UTF-8")

    def count(self, most):
        n = self.u32()
        require(n <= most, "a list of %d, at most %d are allowed" % (n, most))
        return range(n)

    def hash(self):
        return self.raw(32)

    def option(self):
        flag = self.u8()
        require(flag <= 1, "an option is 0 or 1")
        return flag == 1

    def finish(self):
        require(self.at == len(self.data), "bytes are left over")


def check_name(text, most):
    require(len(text) <= most and re.fullmatch(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?", text), "bad name %r" % text)
    return text


def check_key(source, event_id):
    for text in (source, event_id):
        control = any(ord(c) < 32 or 127 <= ord(c) < 160 for c in text)
        require(len(text.encode()) <= 256 and not control, "bad event key")
    require(event_id not in ("", ".", ".."), "bad event id")
    return source, event_id


# ---- Merkle, RFC 6962 ----

def leaf_hash(data):
    return sha256(b"\0" + data)


def node_hash(left, right):
    return sha256(b"\1" + left + right)


def tree_root(leaves):
    """The definition, over leaf hashes."""
    if not leaves:
        return sha256(b"")
    if len(leaves) == 1:
        return leaves[0]
    k = 1 << (len(leaves) - 1).bit_length() - 1
    return node_hash(tree_root(leaves[:k]), tree_root(leaves[k:]))


def root_from_inclusion(leaf, index, size, path):
    if index >= size:
        return None
    node, last, root = index, size - 1, leaf
    for sibling in path:
        if last == 0:
            return None
        if node & 1 or node == last:
            root = node_hash(sibling, root)
            while not node & 1 and node:
                node, last = node >> 1, last >> 1
        else:
            root = node_hash(root, sibling)
        node, last = node >> 1, last >> 1
    return root if last == 0 else None


def consistent(old, new, old_root, new_root, path):
    if old == new or old == 0:
        return not path and old_root == (new_root if old == new else sha256(b""))
    path = list(path)
    if old & (old - 1) == 0:
        path.insert(0, old_root)
    if old > new or not path:
        return False
    node, last = old - 1, new - 1
    while node & 1:
        node, last = node >> 1, last >> 1
    first = second = path[0]
    for sibling in path[1:]:
        if last == 0:
            return False
        if node & 1 or node == last:
            first, second = node_hash(sibling, first), node_hash(sibling, second)
            while not node & 1 and node:
                node, last = node >> 1, last >> 1
        else:
            second = node_hash(second, sibling)
        node, last = node >> 1, last >> 1
    return last == 0 and first == old_root and second == new_root


# ---- genesis, epochs, trust bundle ----

OPTIONAL_INT = object()


def check_form(value, form, where="the trust bundle"):
    """Exactly this form: an object has these members and no other, an integer fits its bytes, bytes are lower-case hexadecimal."""
    if isinstance(form, dict):
        require(isinstance(value, dict) and set(value) == set(form), "%s has not exactly the members %s" % (where, list(form)))
        for name, inner in form.items():
            check_form(value[name], inner, name)
    elif isinstance(form, list):
        require(isinstance(value, list), "%s is no array" % where)
        for item in value:
            check_form(item, form[0], where)
    elif isinstance(form, tuple):
        require(isinstance(value, list) and len(value) == len(form), "%s is no array of %d" % (where, len(form)))
        for item, inner in zip(value, form):
            check_form(item, inner, where)
    elif form is OPTIONAL_INT:
        if value is not None:
            check_form(value, int, where)
    elif form is int:
        require(type(value) is int and 0 <= value < 2**32, "%s is no integer of 32 bits" % where)
    elif form is str:
        require(isinstance(value, str), "%s is no text" % where)
    else:
        found = isinstance(value, str) and re.fullmatch("[0-9a-f]{%d}" % (2 * form), value)
        require(found, "%s is not %d bytes in lower-case hexadecimal" % (where, form))


# Numbers are lengths of bytes in hexadecimal.
BUNDLE = {
    "version": int,
    "genesis": {"voters": [{"cloud": str, "weight": int, "root_key": 32}], "quorum": int, "nonce": 32},
    "openings": [{"cloud": str, "number": int, "keys": [(str, 32)], "threshold": int, "root_signature": 64}],
}
SIGNER_SET = {"cloud": str, "epoch": int, "serial": int, "keys": [(str, 32)], "threshold": int, "root_signature": 64}
ROOT_UPDATE = {"serial": int, "previous": 32, "cloud": str, "key": 32, "kept": [32], "successor": OPTIONAL_INT,
               "signatures": [{"cloud": str, "signature": 64}]}


class Trust:
    def __init__(self, bundle):
        require(isinstance(bundle, dict), "the trust bundle is no object")
        sets, updates = bundle.get("signer_sets"), bundle.get("root_updates")
        further = {name: [form] for name, form in [("signer_sets", SIGNER_SET), ("root_updates", ROOT_UPDATE)] if bundle.get(name)}
        check_form(bundle, dict(BUNDLE, **further))
        require(bundle["version"] == (3 if updates else 2 if sets else 1), "unknown version of the trust bundle")
        require(len(sets or []) <= 3000, "more than 3000 signer sets")
        require(len(bundle["openings"]) <= 1024, "more than 1024 epochs")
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
        self.serial, self.latest = 0, self.fed
        # For each cloud: its replaced root keys, the hashes that stay valid under them, and its successors' first epochs.
        self.old_keys, self.kept, self.successors = ({name: [] for name in names} for _ in range(3))
        for update in updates or []:
            self.follow(update)
        self.epochs = {}
        for opening in bundle["openings"]:
            epoch, keys = self.open(opening)
            self.epochs[(opening["cloud"], epoch)] = (opening["number"], opening["threshold"], keys)
        self.sets = [(it["cloud"], it["epoch"], it["threshold"], self.open(it)[1]) for it in sets or []]

    def update_bytes(self, update):
        out = domain(b"root-update") + self.fed + u32(update["serial"]) + bytes.fromhex(update["previous"])
        out += lp(update["cloud"].encode()) + bytes.fromhex(update["key"])
        out += u32(len(update["kept"])) + bytes.fromhex("".join(update["kept"]))
        return out + (b"\0" if update["successor"] is None else b"\1" + u32(update["successor"]))

    def follow(self, update):
        """Verifies the next root update, and applies it."""
        cloud, key, kept, successor = update["cloud"], bytes.fromhex(update["key"]), update["kept"], update["successor"]
        is_next = (update["serial"], update["previous"]) == (self.serial + 1, self.latest.hex())
        require(is_next and update["serial"] <= 100, "a root update does not follow the one before")
        require(cloud in self.weights, "a root update of an unknown cloud")
        require(decompress(key) and not small_order(decompress(key)), "a root update's key is no valid point")
        require(key not in sum(self.old_keys.values(), list(self.root_keys.values())), "a root key is used again")
        require(len(kept) <= 2048 and kept == sorted(set(kept)), "what a root update keeps is not sorted, or too much")
        require(successor is None or max([0] + self.successors[cloud]) < successor < 60, "a successor's epoch is out of range")
        message, signers = self.update_bytes(update), [it["cloud"] for it in update["signatures"]]
        require(signers == sorted(set(signers)) and set(signers) <= set(self.weights), "signers are not sorted or unknown")
        for it in update["signatures"]:
            signed = ed25519_verify(self.root_keys[it["cloud"]], message, bytes.fromhex(it["signature"]))
            require(signed, "the root key in force of %s did not sign a root update" % it["cloud"])
        weight = sum(self.weights[by] for by in signers if successor is None or by != cloud)
        require(weight >= self.quorum, "the signatures of a root update do not reach the quorum")
        self.serial, self.latest = update["serial"], sha256(message)
        self.old_keys[cloud].append(self.root_keys[cloud])
        self.root_keys[cloud] = key
        self.kept[cloud] += kept
        self.successors[cloud] += [] if successor is None else [successor]

    def replacements_since(self, cloud, epoch):
        """How often the cloud has been replaced since this epoch began. The epoch is retired unless that is 0."""
        return sum(first > self.epochs[(cloud, epoch)][0] for first in self.successors[cloud])

    def signers(self, cloud, epoch):
        """The threshold and the keys of each signer set of an epoch, its opening first."""
        number, threshold, keys = self.epochs[(cloud, epoch)]
        return [(threshold, keys)] + [it[2:] for it in self.sets if it[:2] == (cloud, number)]

    def opening_bytes(self, opening):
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

    def open(self, opening):
        keys, threshold = opening["keys"], opening["threshold"]
        nodes = [node for node, _ in keys]
        require(opening["cloud"] in self.weights, "an epoch of an unknown cloud")
        require(1 <= len(keys) <= 9 and nodes == sorted(set(nodes)), "the nodes of an epoch are not sorted")
        require(len({key for _, key in keys}) == len(keys), "two nodes share a key")
        cloud, number = opening["cloud"], opening.get("number", opening.get("epoch"))
        require(number < 60, "a cloud has at most 60 epochs")
        require(1 <= opening.get("serial", 1) <= 1000, "the serial of a signer set is not 1 to 1000")
        require(len(keys) < 2 * threshold <= 2 * len(keys), "the threshold is not a majority")
        data = self.opening_bytes(opening)
        is_kept = sha256(data).hex() in self.kept[cloud]
        require(is_kept or number >= max([0] + self.successors[cloud]), "no root update keeps these keys of a retired epoch")
        roots = [self.root_keys[cloud]] + (self.old_keys[cloud] if is_kept else [])
        signed = any(ed25519_verify(root, data, bytes.fromhex(opening["root_signature"])) for root in roots)
        require(signed, "the root key of %s did not sign its epoch" % cloud)
        return sha256(data)[:16], {node: bytes.fromhex(key) for node, key in keys}


# ---- notes ----

class Note:
    """A signed note in its one form."""

    SIZE = r"(0|[1-9][0-9]{0,19})"
    ROOT = r"([A-Za-z0-9+/]{43}=)"
    LOG = r"([0-9a-f]{64})/([a-z0-9-]+)/([0-9a-f]{32})"

    def __init__(self, text):
        require(len(text.encode()) <= 65536, "a note is too long")
        body, _, signatures = text.partition("\n\n")
        self.body = body + "\n"
        lines = body.split("\n")
        require(len(lines) >= 3, "a note without a checkpoint")
        origin = re.fullmatch(self.LOG, lines[0])
        require(origin, "a note without an origin")
        self.origin, self.fed = lines[0], bytes.fromhex(origin[1])
        self.cloud, self.epoch = check_name(origin[2], 32), bytes.fromhex(origin[3])
        self.size, self.root = self.number(lines[1]), self.hash(lines[2])
        self.audits, self.closings, word = {}, [], "audited"
        for line in lines[3:]:
            found = re.fullmatch("(audited|closed) %s %s %s" % (self.LOG, self.SIZE, self.ROOT), line)
            require(found, "%r is not an extension line" % line)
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
            found = re.fullmatch("\u2014 %s/([a-z0-9-]+) ([A-Za-z0-9+/=]+)" % re.escape(self.origin), line)
            require(found, "%r is not a signature line" % line)
            blob = self.base64(found[2])
            require(len(blob) == 68, "a signature has a wrong length")
            self.signatures.append((check_name(found[1], 48), blob[:4], blob[4:]))
        nodes = [node for node, _, _ in self.signatures]
        require(nodes == sorted(set(nodes)), "the signatures are not sorted")

    def number(self, text):
        require(re.fullmatch(self.SIZE, text) and int(text) < 2**64, "%r is not a size" % text)
        return int(text)

    def hash(self, text):
        require(re.fullmatch(self.ROOT, text), "%r is not a root" % text)
        return self.base64(text)

    def base64(self, text):
        try:
            data = base64.b64decode(text, validate=True)
        except ValueError:
            raise Refused("%r is not base64" % text)
        require(base64.b64encode(data).decode() == text, "%r is not canonical base64" % text)
        return data

    def verify(self, trust):
        require(self.fed == trust.fed and (self.cloud, self.epoch) in trust.epochs, "the epoch of a note is unknown")
        key_id_of = lambda node, key: sha256(("%s/%s\n" % (self.origin, node)).encode() + b"\1" + key)[:4]
        is_named = lambda keys: all(node in keys and key_id_of(node, keys[node]) == named for node, named, _ in self.signatures)
        sets = trust.signers(self.cloud, self.epoch)
        threshold, keys = next((it for it in sets if is_named(it[1])), sets[0])
        require(len(self.signatures) == threshold, "a note of %s has not %d signatures" % (self.cloud, threshold))
        for node, key_id, signature in self.signatures:
            require(node in keys, "%s is not a signer of this epoch" % node)
            valid = key_id == key_id_of(node, keys[node]) and ed25519_verify(keys[node], self.body.encode(), signature)
            require(valid, "the signature of node %s does not verify" % node)

    def head_of(self, cloud, epoch):
        """What the note says of that log: its own checkpoint, or the one it audited."""
        if cloud == self.cloud:
            return (self.size, self.root) if epoch == self.epoch else None
        return self.audits.get((cloud, epoch))


# ---- leaves ----

def read_leaf(data):
    reader = Reader(data, b"leaf")
    kind, leaf = reader.u8(), {"bytes": data}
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


# ---- content and envelope ----

def content_bytes(content):
    source, event_id = content["key"]
    out = lp(content["tenant"].encode()) + lp(source.encode()) + lp(event_id.encode())
    out += u32(len(content["attributes"]))
    for name, value in content["attributes"]:
        out += lp(name.encode()) + lp(value.encode())
    out += lp(content["content_type"].encode())
    if content["supersedes"] is None:
        out += b"\0"
    else:
        out += b"\1" + lp(content["supersedes"][0].encode()) + lp(content["supersedes"][1].encode())
    return out + lp(content["payload"])


def check_content(content):
    names = [name for name, _ in content["attributes"]]
    require(names == sorted(set(names)), "the attributes are not sorted")
    require(all(re.fullmatch("[a-z0-9]{1,64}", name) for name in names), "bad name of an attribute")
    require(content["supersedes"] != content["key"], "an event supersedes itself")


def content_hash(content):
    return sha256(domain(b"content") + content_bytes(content))


def envelope_hash(envelope, plain):
    out = domain(b"envelope") + plain + lp(envelope["origin_cloud"].encode()) + u64(envelope["logical_clock"])
    return sha256(out + lp(envelope["region"].encode()) + u64(envelope["created_at"]))


def tag(fed, content, salt):
    source, event_id = content["key"]
    out = domain(b"tag") + fed + lp(content["tenant"].encode())
    return sha256(out + lp(source.encode()) + lp(event_id.encode()) + salt)


def salted(plain, salt):
    return sha256(domain(b"salted") + plain + salt)


# ---- certificates ----

def read_certificate(data):
    require(len(data) <= 1 << 20, "a certificate is too long")
    r = Reader(data, b"certificate")
    level = r.u8()
    require(level in (1, 2), "no level has this number")
    content = {"tenant": check_name(r.text(64), 64), "key": check_key(r.text(256), r.text(256))}
    content["attributes"] = [(r.text(64), r.text(1024)) for _ in r.count(32)]
    content["content_type"] = r.text(1024)
    content["supersedes"] = check_key(r.text(256), r.text(256)) if r.option() else None
    content["payload"] = r.lp(262144)
    envelope = {"origin_cloud": check_name(r.text(32), 32), "logical_clock": r.u64()}
    envelope["region"], envelope["created_at"] = r.text(1024), r.u64()
    salts = [r.hash() for _ in range(3)]
    notes = [Note(r.text(65536)) for _ in r.count(3)]
    votes = []
    for _ in r.count(3):
        vote = {"cloud": check_name(r.text(32), 32), "epoch": r.raw(16), "index": r.u64()}
        vote["leaf"] = read_leaf(r.lp(256))
        vote["proofs"] = [(r.u64(), [r.hash() for _ in r.count(64)]) for _ in r.count(3)]
        votes.append(vote)
    r.finish()
    return {1: "FINAL", 2: "SEALED"}[level], content, envelope, salts, notes, votes


def verify_certificate(data, trust):
    level, content, envelope, salts, notes, votes = read_certificate(data)
    check_content(content)
    for note in notes:
        note.verify(trust)
        named = {cloud for cloud, _ in list(note.audits) + [log for log, _ in note.closings]}
        require(named <= set(trust.weights), "a note names a cloud that is no voter")
    noted, voted = [note.cloud for note in notes], [vote["cloud"] for vote in votes]
    for clouds in (noted, voted):
        require(clouds == sorted(set(clouds)) and set(clouds) <= set(trust.weights), "clouds are not sorted or unknown")

    plain = content_hash(content)
    full = envelope_hash(envelope, plain)
    for vote in votes:
        leaf, cloud = vote["leaf"], vote["cloud"]
        require(leaf["kind"] == "vote" and leaf["config"] == 0, "the leaf of %s is not a vote of the genesis" % cloud)
        require(leaf["tag"] == tag(trust.fed, content, salts[0]), "the vote of %s is for another event" % cloud)
        require(leaf["verdict"] == 1, "the vote of %s does not confirm" % cloud)
        require(leaf["content"] == salted(plain, salts[1]), "the vote of %s is for another content" % cloud)
    shown = salted(full, salts[2])
    require(any(vote["leaf"]["envelope"] == shown for vote in votes), "no vote is for this envelope")

    weight = sum(trust.weights[cloud] for cloud in voted)
    require(weight >= trust.quorum, "the votes do not reach the quorum")
    needed = all(weight - trust.weights[cloud] < trust.quorum for cloud in voted)
    require(needed, "a vote is not needed")

    require(set(voted) <= set(noted), "the note of a voter is missing")
    proven = "SEALED" if len(noted) == 3 else "FINAL"
    require(proven == "SEALED" or noted == voted, "a note is not needed")
    for vote in votes:
        heads, proofs = [note.head_of(vote["cloud"], vote["epoch"]) for note in notes], dict(vote["proofs"])
        require(None not in heads, "the vote of %s is not audited by every note" % vote["cloud"])
        require([size for size, _ in vote["proofs"]] == sorted({size for size, _ in heads}), "a proof is not needed or missing")
        for size, root in heads:
            found = root_from_inclusion(leaf_hash(vote["leaf"]["bytes"]), vote["index"], size, proofs[size])
            require(found == root, "the vote of %s is not in a checkpoint of %d leaves" % (vote["cloud"], size))
    require(level == proven, "it says %s and proves %s" % (level, proven))
    return {"level": level, "contentHash": plain.hex(), "hash": full.hex(), "voters": voted, "auditors": noted}


# ---- evidence ----

def read_statement(r):
    start = r.at
    note, index, leaf = Note(r.text(65536)), r.u64(), read_leaf(r.lp(256))
    path = [r.hash() for _ in r.count(64)]
    return {"note": note, "index": index, "leaf": leaf, "path": path, "bytes": r.data[start:r.at]}


def grew(note, before):
    """Whether an honest cloud that signed `before` may sign this note of the same log later."""
    more = lambda head, was: head[0] > was[0] or head == was
    audited = all(log in note.audits and more(note.audits[log], head) for log, head in before.audits.items())
    closed = note.closings[:len(before.closings)] == before.closings
    return audited and closed and more((note.size, note.root), (before.size, before.root))


def accused(cloud, epochs, trust):
    """Both parts must be from between the same two replacements. Says so if they accuse only a predecessor."""
    since = {trust.replacements_since(cloud, epoch) for epoch in epochs}
    require(len(since) == 1, "the cloud was replaced between the two parts")
    return {"cloud": cloud} if since == {0} else {"cloud": cloud, "replaced": True}


def verify_evidence(data, trust):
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
        require(same_log and not (notes[0].size == notes[1].size and notes[0].root != notes[1].root), "a fork at a size")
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


# ---- the vectors ----

# ---- leases ----

def read_claim(r):
    claim = {
        "tenant": check_name(r.text(64), 64), "lease": check_name(r.text(64), 64), "fencingToken": r.u64(),
        "renewal": r.u64(), "holder": check_name(r.text(64), 64), "session": r.hash().hex(), "durationMs": r.u32(),
    }
    return claim


def read_scope(r):
    kind = r.u8()
    require(1 <= kind <= 3, "no scope has that number")
    return ["global", "strict"][kind - 1] if kind < 3 else "cloud:" + check_name(r.text(32), 32)


def read_voters(r, message, cloud, epoch, trust):
    require((cloud, epoch) in trust.epochs, "a vote of an unknown epoch")
    signed = [(r.text(48), r.raw(64)) for _ in r.count(9)]
    require(all(a[0] < b[0] for a, b in zip(signed, signed[1:])), "the signatures are not sorted by node")
    is_by = lambda keys: all(node in keys and ed25519_verify(keys[node], message, signature) for node, signature in signed)
    is_valid = any(len(signed) == threshold and is_by(keys) for threshold, keys in trust.signers(cloud, epoch))
    require(is_valid, "a vote is not signed by exactly the threshold of one signer set")


def read_lease_vote(r, trust):
    start = r.at
    cloud, epoch, begun = r.text(32), r.raw(16), r.at
    claim = read_claim(r)
    claim["scope"] = read_scope(r)
    stated = r.data[begun:r.at]
    message = domain(b"lease-vote") + trust.fed + lp(cloud.encode()) + epoch + stated + u64(r.u64())
    read_voters(r, message, cloud, epoch, trust)
    return cloud, epoch, claim, r.data[start:r.at]


def verify_double_lease_vote(r, cloud, trust):
    (first, epoch, claim, one), (second, other_epoch, other, two) = read_lease_vote(r, trust), read_lease_vote(r, trust)
    r.finish()
    require(one < two, "the parts are not in order")
    require(first == second == cloud, "a vote is of another cloud")
    key = lambda claim: [claim[part] for part in ("tenant", "lease", "fencingToken", "renewal")]
    require(key(claim) == key(other), "the votes have different keys")
    require(claim != other, "the votes say the same")
    return {"kind": "double-lease-vote", **accused(cloud, [epoch, other_epoch], trust)}


def verify_grant(data, trust):
    r = Reader(data, b"lease-grant")
    begun = r.at
    claim = read_claim(r)
    scope = read_scope(r)
    stated = data[begun:r.at]
    voters, clouds, first = [], [], None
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


def vector_content(case):
    key = lambda k: (k["source"], k["id"])
    content = dict(case["content"], key=key(case["content"]["key"]), payload=bytes.fromhex(case["content"]["payload"]))
    content["attributes"] = [tuple(pair) for pair in content["attributes"]]
    content["supersedes"] = content["supersedes"] and key(content["supersedes"])
    return content


def check_contents(vectors):
    fed, secret = bytes.fromhex(vectors["fedId"]), bytes.fromhex(vectors["tenantSecret"])
    salt = lambda *fields: hmac.new(secret, b"".join(fields), hashlib.sha256).digest()
    for case in vectors["cases"]:
        content = vector_content(case)
        check_content(content)
        plain = content_hash(content)
        full = envelope_hash(case["envelope"], plain)
        source, event_id = content["key"]
        key_salt = salt(lp(b"k"), lp(source.encode()), lp(event_id.encode()))
        content_salt, envelope_salt = salt(lp(b"c"), plain), salt(lp(b"e"), full)
        found = {
            "contentHash": plain, "hash": full, "keySalt": key_salt, "tag": tag(fed, content, key_salt),
            "contentSalt": content_salt, "saltedContent": salted(plain, content_salt),
            "envelopeSalt": envelope_salt, "saltedEnvelope": salted(full, envelope_salt),
        }
        for name, value in found.items():
            require(value.hex() == case[name], "%s of event %r" % (name, event_id))
    return len(vectors["cases"])


def check_signatures(vectors):
    fed, batch = bytes.fromhex(vectors["fedId"]), vectors["batch"]

    def check(signed, message, expected):
        require(message.hex() == expected, "message of a tenant signature")
        valid = ed25519_verify(bytes.fromhex(signed["key"]), message, bytes.fromhex(signed["signature"]))
        require(valid, "a tenant signature does not verify")

    single = vectors["single"]
    message = domain(b"submit") + fed + bytes.fromhex(single["contentHash"])
    check(single["tenantSignature"]["single"], message, single["message"])
    for item in batch["items"]:
        signed = item["tenantSignature"]["batch"]
        leaf, path = leaf_hash(bytes.fromhex(item["contentHash"])), [bytes.fromhex(h) for h in signed["path"]]
        root = root_from_inclusion(leaf, signed["index"], signed["size"], path)
        require(root is not None and root.hex() == batch["root"], "the path of a batch item")
        check(signed, domain(b"submit-batch") + fed + u64(signed["size"]) + root, batch["message"])
    return 1 + len(batch["items"])


def check_refused_bundles(bundle):
    """What a reader of JSON may let through, and a verifier must not."""
    text = json.dumps(bundle)
    voter, opening = bundle["genesis"]["voters"][0], bundle["openings"][0]
    signature = opening["root_signature"]
    wrong = [
        text.replace(signature, signature.upper()),
        text.replace(json.dumps(voter), json.dumps(list(voter.values()))),
        json.dumps(list(bundle.values())),
        json.dumps(dict(bundle, more=1)),
        json.dumps(dict(bundle, version=True)),
        json.dumps(dict(bundle, version=1.0)),
        text.replace('"version": 1', '"version": 1, "version": 1'),
    ]
    for changed in wrong:
        require(changed != text, "a bundle that is not changed")
        try:
            Trust(read_json(changed))
        except Refused:
            continue
        raise Refused("a trust bundle in another form is taken: %s" % changed[:80])
    return len(wrong)


def check_epochs(vectors, trust):
    require(trust.genesis.hex() == vectors["genesis"] and trust.fed.hex() == vectors["fedId"], "genesis")
    for case in vectors["epochs"]:
        data = trust.opening_bytes(case["opening"])
        epoch, _ = trust.open(case["opening"])
        origin = "%s/%s/%s" % (trust.fed.hex(), case["opening"]["cloud"], epoch.hex())
        require((data.hex(), epoch.hex(), origin) == (case["bytes"], case["epoch"], case["origin"]), "an epoch")
        require(len(case["opening"]["keys"]) == len(case["vkeys"]), "a vkey for each node")
        for (node, key), vkey in zip(case["opening"]["keys"], case["vkeys"]):
            name, typed = "%s/%s" % (origin, node), b"\1" + bytes.fromhex(key)
            key_id = sha256(name.encode() + b"\n" + typed)[:4].hex()
            require(vkey == "%s+%s+%s" % (name, key_id, base64.b64encode(typed).decode()), "the vkey of " + node)
    return len(vectors["epochs"])


def check_leaves(vectors):
    for case in vectors["leaves"]:
        leaf = read_leaf(bytes.fromhex(case["bytes"]))
        require(leaf_hash(leaf["bytes"]).hex() == case["leafHash"], "the hash of a leaf")
        (kind, fields), = case["leaf"].items()
        require(leaf["kind"] == kind.lower() and leaf["config"] == fields["config"], "the fields of a leaf")
        if kind == "Vote":
            require(leaf["verdict"] == {"confirm": 1, "reject-operator": 2}[fields["verdict"]], "a verdict")
        for name in {"Vote": ("tag", "content", "envelope"), "Open": ("opening", "config_hash"), "Held": ("tag",)}[kind]:
            require(leaf[name].hex() == fields[name], "%s of a leaf" % name)
    return len(vectors["leaves"])


def check_merkle(vectors):
    leaves = [leaf_hash(bytes.fromhex(leaf)) for leaf in vectors["leaves"]]
    roots, size = [bytes.fromhex(root) for root in vectors["roots"]], vectors["size"]
    require(roots == [tree_root(leaves[:n]) for n in range(size + 1)], "roots")
    hashes = lambda case: [bytes.fromhex(h) for h in case["path"]]
    for case in vectors["inclusion"]:
        found = root_from_inclusion(leaves[case["index"]], case["index"], size, hashes(case))
        require(found == roots[size], "inclusion of leaf %d" % case["index"])
    for case in vectors["consistency"]:
        holds = consistent(case["old"], size, roots[case["old"]], roots[size], hashes(case))
        require(holds, "consistency from %d" % case["old"])
    return len(vectors["inclusion"]) + len(vectors["consistency"])


def check_notes(vectors, trust):
    for case in vectors["notes"]:
        note = Note(case["text"])
        note.verify(trust)
        require((note.size, note.root.hex()) == (case["size"], case["root"]), "the checkpoint of a note")
    return len(vectors["notes"])


def refuses_changes(data, verify, step):
    """A sample of single changed bytes; the Rust tests try all of them."""
    for at in range(0, len(data), step):
        changed = data[:at] + bytes([data[at] ^ 1 << at % 8]) + data[at + 1:]
        try:
            verify(changed)
        except Refused:
            continue
        raise Refused("byte %d may change" % at)


def check_objects(cases, verify, trust):
    for case in cases:
        data = bytes.fromhex(case["bytes"])
        for name, value in verify(data, trust).items():
            require(value == case[name], "%s differs: %r" % (name, value))
        refuses_changes(data, lambda changed: verify(changed, trust), 47)
    return len(cases)


def check_signed(vectors, trust):
    for case in vectors["claims"] + vectors["releases"]:
        signature = bytes.fromhex(case["signature"])
        require(ed25519_verify(bytes.fromhex(case["session"]), bytes.fromhex(case["bytes"]), signature), "a session signs")
    for case in vectors["claims"]:
        r = Reader(bytes.fromhex(case["bytes"]), b"lease-claim")
        require(r.hash() == trust.fed and read_claim(r)["fencingToken"] == case["token"], "a claim")
        r.finish()
    for case in vectors["reports"]:
        mac = hmac.new(bytes.fromhex(case["secret"]), bytes.fromhex(case["bytes"]), hashlib.sha256).hexdigest()
        require(mac == case["mac"], "the MAC of a report")
    return len(vectors["claims"] + vectors["releases"] + vectors["reports"])


def register_content(source, event_id, payload):
    """What an event of the register is hashed over."""
    tenant = "system-links" if source == "/register" else "system"
    form = {"attributes": [], "content_type": "application/json", "supersedes": None}
    return content_hash({"tenant": tenant, "key": (source, event_id), "payload": payload, **form})


def check_pass(token, trust, at=None):
    """A bearer token that root keys of clouds signed which reach the quorum."""
    word, time, *signed = token.split(".")
    message = (bound_to(b"bound-pass", trust, at) if at else domain(b"root-pass") + trust.fed) + u64(int(time))
    valid = {c for c, s in zip(signed[::2], signed[1::2]) if ed25519_verify(trust.root_keys[c], message, bytes.fromhex(s))}
    require(word == "root" and sum(trust.weights[cloud] for cloud in valid) >= trust.quorum, "a pass of root keys")
    return message


def bound_to(name, trust, cloud):
    return domain(name) + trust.fed + lp(cloud.encode()) + u32(len(trust.successors[cloud]))


def check_bound_value(text, trust):
    """A token's bearer value for one cloud. Returns the token's key, and what it signed."""
    word, cloud, key, signature = text.split(".")
    message = bound_to(b"bound-token", trust, cloud)
    require(word == "tercet-bound" and ed25519_verify(bytes.fromhex(key), message, bytes.fromhex(signature)), "a bound value")
    return key, message


def check_token(case, trust):
    key, message = check_bound_value(case["boundValue"], trust)
    require(case["public"] == {"hash": sha256(case["text"].encode()).hex(), "key": key}, "the public part of a token")
    require(message.hex() == case["message"], "what a token signs")


def check_register(vectors, trust):
    check_token(vectors["token"], trust)
    bound = vectors["boundPass"]
    require(check_pass(bound["token"], trust, bound["cloud"]).hex() == bound["message"], "what a bound pass signs")
    require(check_pass(vectors["pass"]["token"], trust).hex() == vectors["pass"]["message"], "what a pass signs")
    case = vectors["change"]
    payload = bytes.fromhex(case["payload"])
    require(sha256(payload).hex() == case["id"], "the id of a change")
    require(register_content("/changes", case["id"], payload).hex() == case["contentHash"], "the content of a change")
    link = vectors["link"]
    written = bytes.fromhex(link["payload"])
    require(register_content("/register", str(link["number"]), written).hex() == link["contentHash"], "a link")
    require(case["id"] in json.loads(written)["changes"], "the link names the change")
    thing = vectors["object"]
    spec = bytes.fromhex(thing["spec"])
    named = domain(b"object") + lp(thing["kind"].encode()) + lp(thing["name"].encode())
    require(sha256(named + u64(thing["version"]) + b"\1" + lp(spec)).hex() == thing["hash"], "the hash of an object")
    return 4


def verify_change(change, link, trust):
    """The certificate of a change or a motion, and that of a link which names it."""
    said = []
    made = ("system-links", "/motions") if read_certificate(change)[1]["key"][0] == "/motions" else ("system", "/changes")
    for data, tenant, source in ((change, *made), (link, "system-links", "/register")):
        verify_certificate(data, trust)
        content = read_certificate(data)[1]
        require((content["tenant"], content["key"][0]) == (tenant, source), "a certificate is not of %s %s" % (tenant, source))
        said.append((content["key"][1], read_json(content["payload"].decode())))
    (name, wanted), (_, place) = said
    require(name in place["changes"], "the link names other changes")
    return {"id": name, "change": wanted, "height": place["height"], "time": place["time"]}


# ---- snapshots and bundles ----

MAX_BUNDLE = 16 << 20
SNAPSHOT_FIELDS = [("federation", str), ("number", int), ("previous", str), ("cut", int), ("time", int), ("cutsRoot", str),
                   ("logSize", int), ("logRoot", str), ("usageRoot", str), ("ledgerRoot", str)]


def snapshot_bytes(spec):
    require(isinstance(spec, dict) and set(spec) == {name for name, _ in SNAPSHOT_FIELDS}, "a snapshot has other fields")
    fields = (u64(spec[name]) if kind is int else bytes.fromhex(spec[name]) for name, kind in SNAPSHOT_FIELDS)
    return domain(b"snapshot") + b"".join(fields)


def digest(spec):
    return sha256(snapshot_bytes(spec)).hex()


def read_snapshot(data):
    r = Reader(data, b"snapshot")
    spec = {name: r.u64() if kind is int else r.hash().hex() for name, kind in SNAPSHOT_FIELDS}
    r.finish()
    return spec


def certified_snapshot(data, trust):
    verify_certificate(data, trust)
    content = read_certificate(data)[1]
    is_motion = (content["tenant"], content["key"]) == ("system-links", ("/motions", sha256(content["payload"]).hex()))
    require(is_motion, "the snapshot's certificate is not that of a motion")
    operation = read_json(content["payload"].decode())["operation"]
    require(operation["kind"] == "snapshot", "the motion does not make a snapshot")
    spec = read_snapshot(snapshot_bytes(operation.get("spec")))
    require(operation["name"] == str(spec["number"]) and spec["federation"] == trust.fed.hex(), "a foreign snapshot")
    return spec


def certified_event(data, trust):
    """Its content hash, its votes, and the entry that the audit log must have for it."""
    verified, votes = verify_certificate(data, trust), read_certificate(data)[5]
    return verified["contentHash"], votes, votes[0]["leaf"]["tag"] + votes[0]["leaf"]["content"]


def read_path(r):
    return [r.hash() for _ in r.count(64)]


def require_listed(entry, position, path, snapshot):
    root = root_from_inclusion(leaf_hash(entry), position, snapshot["logSize"], path)
    require(root == bytes.fromhex(snapshot["logRoot"]), "an entry is not in the snapshot's log")


def verify_event(r, snapshot, trust):
    plain, _, entry = certified_event(r.lp(1 << 20), trust)
    position = r.u64()
    require_listed(entry, position, read_path(r), snapshot)
    return {"kind": "event", "contentHash": plain, "position": position}


def verify_ledger_row(r, snapshot, _):
    salt, row = r.hash(), r.lp(MAX_BUNDLE)
    root = leaf_hash(domain(b"ledger-row") + salt + lp(row))
    for _ in r.count(128):
        root = node_hash(root, r.hash()) if r.option() else node_hash(r.hash(), root)
    require(root.hex() == snapshot["ledgerRoot"], "the row is not in the snapshot's ledger")
    return {"kind": "ledger-row", "row": row.hex()}


def read_proven_cut(outer, snapshot, votes):
    """Its number, the size of the log with it, and how many of the votes it contains."""
    data = outer.lp(MAX_BUNDLE)
    r = Reader(data, b"cut")
    number, _, heads = r.u64(), r.hash(), {}
    for _ in r.count(180):
        _, epoch, size, _ = r.text(32), r.raw(16), r.u64(), r.hash()
        heads[epoch] = size
    for _ in r.count(180):
        r.raw(16)
    size, _ = r.u64(), r.hash()
    r.finish()
    require(number > 0, "there is no cut 0")
    root = root_from_inclusion(leaf_hash(data), number - 1, snapshot["cut"], read_path(outer))
    require(root == bytes.fromhex(snapshot["cutsRoot"]), "a cut is not in the snapshot")
    return number, size, sum(heads.get(vote["epoch"], 0) > vote["index"] for vote in votes)


def verify_omission(r, snapshot, trust):
    plain, votes, entry = certified_event(r.lp(1 << 20), trust)
    number, size, held = read_proven_cut(r, snapshot, votes) if r.option() else (0, 0, 0)
    require(held == 0, "the cut before the proof already contains a vote")
    first = number + 1
    for _ in r.count(4096):
        before, start, held_before = number, size, held
        number, size, held = read_proven_cut(r, snapshot, votes)
        require(number == before + 1 and held > 0 and held_before < len(votes), "a cut is missing or not needed")
        position = r.u64()
        require(start <= position <= size, "a gap lies outside its cut")
        for at, is_on_its_side in ((position - 1, entry.__gt__), (position, entry.__lt__)):
            require(r.option() == (start <= at < size), "a neighbour is missing or not needed")
            if start <= at < size:
                neighbour = r.raw(64)
                require_listed(neighbour, at, read_path(r), snapshot)
                require(is_on_its_side(neighbour), "a neighbour is on the wrong side of the event")
    require(held == len(votes), "the last cut does not contain all votes")
    return {"kind": "omission", "contentHash": plain, "cuts": [first, number]}


def verify_bundle(data, trust):
    require(len(data) <= MAX_BUNDLE and sha256(data[:-32]) == data[-32:], "the bundle is damaged")
    r = Reader(data[:-32], b"bundle")
    require(r.hash() == trust.fed, "the bundle is of another federation")
    chain = [certified_snapshot(r.lp(1 << 20), trust)]
    verify_subject = {1: verify_event, 2: verify_ledger_row, 3: verify_omission}.get(r.u8())
    require(verify_subject, "an unknown subject")
    proven = verify_subject(r, chain[0], trust)
    for _ in r.count(8192):
        before, later = chain[-1], read_snapshot(r.lp(MAX_BUNDLE))
        named = (later["federation"], later["number"], later["previous"])
        grew = later["cut"] > before["cut"] and later["logSize"] >= before["logSize"]
        require(grew and named == (before["federation"], before["number"] + 1, digest(before)), "the chain is broken")
        chain.append(later)
    receipts = [(r.u64(), r.text(32), r.lp(MAX_BUNDLE)) for _ in r.count(16)]
    r.finish()
    numbers, digests = [chain[0]["number"]] + [number for number, _, _ in receipts], {it["number"]: digest(it) for it in chain}
    require(receipts == sorted(set(receipts)) and numbers == sorted(numbers), "the receipts are not in order")
    require(numbers[-1] == chain[-1]["number"], "the chain does not end at the last receipt")
    unchecked = [{"kind": kind, "snapshot": number, "digest": digests[number]} for number, kind, _ in receipts]
    return {**proven, "digest": digest(chain[0]), "uncheckedReceipts": unchecked}


DECIMALS = {**dict.fromkeys("BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF".split(), 0),
            **dict.fromkeys("BHD IQD JOD KWD LYD OMR TND".split(), 3)}


def verify_invoice(data, trust):
    proven = verify_bundle(data, trust)
    require(proven.pop("kind") == "ledger-row", "the bundle is not that of an invoice")
    invoice = read_json(bytes.fromhex(proven.pop("row")).decode())
    try:
        check_amounts(invoice)
    except (KeyError, TypeError, ValueError, ZeroDivisionError) as error:
        raise Refused("the row is not an invoice: %r" % error)
    return {"kind": "invoice", "invoice": invoice, **proven}


def check_amounts(invoice):
    """`round` takes a fraction half to even."""
    number, decimals, nets = fractions.Fraction, DECIMALS.get(invoice["currency"], 2), {}
    for at, line in enumerate(invoice["lines"], 1):
        value = (number(line["quantity"]) - number(line["included"])) * number(line["unitPrice"]) / number(line["per"])
        value *= number(line["multiplierPpm"] * line["factorPpm"], 10**12)
        if "corrects" in line:
            require(abs(number(line["exact"]) - value) < number(1, 10**9), "line %d has a wrong exact amount" % at)
        else:
            rounded = (round(value, 12), round(value, decimals))
            require((number(line["exact"]), number(line["amount"])) == rounded, "line %d has a wrong amount" % at)
        if "taxPpm" in line:
            key = (line["taxPpm"], line.get("corrects", ""))
            nets[key] = nets.get(key, 0) + number(line["amount"])
    total = sum(number(line["amount"]) for line in invoice["lines"])
    require(number(invoice["total"]) == total, "the total is not the sum of the lines")
    taxes = invoice.get("taxes", [])
    stated = [((tax["ratePpm"], tax.get("corrects", "")), number(tax["net"])) for tax in taxes]
    require(stated == sorted(nets.items()), "the taxes are not on the sums of the lines")
    for tax in taxes:
        value, amount = number(tax["net"]) * tax["ratePpm"] / 10**6, number(tax["amount"])
        is_right = abs(amount - value) * 10**decimals <= 1 if "corrects" in tax else amount == round(value, decimals)
        require(is_right, "a tax is wrong")
    require(number(invoice.get("gross", invoice["total"])) == total + sum(number(tax["amount"]) for tax in taxes),
            "the gross amount is wrong")


def check_bundles(vectors, trust):
    spec = vectors["snapshot"]["spec"]
    require(snapshot_bytes(spec).hex() == vectors["snapshot"]["bytes"], "the bytes of a snapshot")
    require(digest(spec) == vectors["snapshot"]["digest"], "the digest of a snapshot")
    for leaves, root in (("entries", "logRoot"), ("cuts", "cutsRoot")):
        require(tree_root([leaf_hash(bytes.fromhex(leaf)) for leaf in vectors[leaves]]).hex() == spec[root], "the root of the " + leaves)
    for case in vectors["bundles"]:
        if not case["uncheckedReceipts"]:
            refuses_changes(bytes.fromhex(case["bytes"])[:-32], lambda body: verify_bundle(body + sha256(body), trust), 149)
    return 1 + check_objects(vectors["bundles"], verify_bundle, trust)


def check_signer_sets(vectors, before, earlier):
    """`before` lacks the sets, and `earlier` are certificates from before them."""
    trust = Trust(vectors["trust"])
    require([trust.opening_bytes(it).hex() for it in vectors["trust"]["signer_sets"]] == vectors["bytes"], "a signer set")
    for name, verify in [("certificate", verify_certificate), ("grant", verify_grant)]:
        verify(bytes.fromhex(vectors[name]), trust)
        for data, bundle in [(vectors[name], before), (vectors["mixed"][name], trust)]:
            try:
                verify(bytes.fromhex(data), bundle)
            except Refused:
                continue
            raise Refused("a %s is taken without the threshold of one known signer set" % name)
    for case in earlier:
        verify_certificate(bytes.fromhex(case["bytes"]), trust)
    return len(vectors["bytes"])


def refuses(why, verify, *arguments):
    try:
        verify(*arguments)
    except Refused:
        return
    raise Refused("%s is taken" % why)


def check_first_leaves(case, trust):
    """A successor's first leaves, under a checkpoint that covers exactly them."""
    note, leaves = Note(case["checkpoint"]), [read_leaf(bytes.fromhex(leaf)) for leaf in case["bytes"]]
    note.verify(trust)
    require((note.size, note.root) == (len(leaves), tree_root([leaf_hash(leaf["bytes"]) for leaf in leaves])), "the first leaves")
    heads = [(head["epoch"], head["size"], bytes.fromhex(head["root"])) for head in case["heads"]]
    require([leaf["predecessor"] for leaf in leaves] == heads + [None], "the heads that a successor names")
    for leaf in leaves:
        named = (leaf["opening"][:16], leaf["config"], leaf["config_hash"])
        require(named == (note.epoch, case["range"], trust.fed), "the fields of a successor's first leaf")
    since = trust.replacements_since(note.cloud, note.epoch)
    require(all(trust.replacements_since(note.cloud, bytes.fromhex(head[0])) > since for head in heads), "a head is not retired")


def check_root_updates(vectors, before):
    """`before` lacks the updates."""
    bundle, valid, invalid = vectors["trust"], vectors["valid"], vectors["invalid"]
    trust, data = Trust(bundle), lambda name: bytes.fromhex(valid[name])
    messages = [trust.update_bytes(update) for update in bundle["root_updates"]]
    require([{"bytes": it.hex(), "hash": sha256(it).hex()} for it in messages] == vectors["updates"], "a root update")
    check_first_leaves(vectors["firstLeaves"], trust)
    for name, verify in [("earlierCertificate", verify_certificate), ("certificate", verify_certificate), ("grant", verify_grant)]:
        verify(data(name), trust)
    replaced = [verify_evidence(data("evidenceAgainst" + whom), trust).get("replaced") for whom in ("Predecessor", "Successor")]
    require(replaced == [True, None], "whom evidence accuses")
    check_pass(valid["pass"], trust, "gcp")
    check_bound_value(valid["boundValue"], trust)

    adding = lambda member, item: dict(bundle, **{member: bundle[member] + [item]})
    Trust(adding("root_updates", vectors["next"]["valid"]))
    verify_grant(bytes.fromhex(invalid["grant"]), before)
    refusals = [
        ("a successor's certificate without the update", verify_certificate, data("certificate"), before),
        ("a root update in version 2", Trust, dict(bundle, version=2)),
        ("a grant that needs the predecessor's vote", verify_grant, bytes.fromhex(invalid["grant"]), trust),
        ("a pass that needs a replaced root key", check_pass, invalid["pass"], trust, "gcp"),
        ("a bound value that the predecessor saw", check_bound_value, invalid["boundValue"], trust),
    ]
    refusals += [("evidence across a replacement", verify_evidence, bytes.fromhex(it), trust) for it in invalid["evidence"]]
    refusals += [(it["why"], Trust, adding(it["member"], it["keys"])) for it in invalid["keys"]]
    refusals += [("an update with " + it["why"], Trust, adding("root_updates", it["update"])) for it in vectors["next"]["invalid"]]
    for refusal in refusals:
        refuses(*refusal)
    return len(messages) + len(valid) + len(refusals)


def check_vectors():
    folder = pathlib.Path(__file__).resolve().parent
    load = lambda name: json.loads((folder / name).read_text(encoding="utf-8"))
    trust = Trust(load("trust.json"))
    checks = [
        ("trust bundles that are refused", check_refused_bundles(load("trust.json"))),
        ("epochs", check_epochs(load("epochs.json"), trust)),
        ("signer sets", check_signer_sets(load("signer-sets.json"), trust, load("certificates.json")["certificates"])),
        ("root updates", check_root_updates(load("root-updates.json"), trust)),
        ("contents", check_contents(load("contents.json"))),
        ("tenant signatures", check_signatures(load("tenant-signatures.json"))),
        ("leaves", check_leaves(load("leaves.json"))),
        ("Merkle proofs", check_merkle(load("merkle.json"))),
        ("notes", check_notes(load("notes.json"), trust)),
        ("certificates", check_objects(load("certificates.json")["certificates"], verify_certificate, trust)),
        ("evidence", check_objects(load("evidence.json")["evidence"], verify_evidence, trust)),
        ("grants of leases", check_objects(load("leases.json")["grants"], verify_grant, trust)),
        ("claims, releases, reports", check_signed(load("leases.json"), trust)),
        ("changes, links, objects, passes", check_register(load("register.json"), trust)),
        ("snapshots and bundles", check_bundles(load("bundles.json"), trust)),
    ]
    for name, count in checks:
        print("ok  %3d %s" % (count, name))


def main(arguments):
    verifiers = {"certificate": verify_certificate, "evidence": verify_evidence, "grant": verify_grant, "bundle": verify_bundle,
                 "invoice": verify_invoice}
    try:
        if not arguments:
            check_vectors()
        elif len(arguments) == 3 and arguments[0] in verifiers:
            kind, path, bundle = arguments
            trust = Trust(read_json(pathlib.Path(bundle).read_text(encoding="utf-8-sig")))
            print(json.dumps(verifiers[kind](pathlib.Path(path).read_bytes(), trust), indent=2))
        elif len(arguments) == 4 and arguments[0] == "change":
            trust = Trust(read_json(pathlib.Path(arguments[3]).read_text(encoding="utf-8-sig")))
            change, link = (pathlib.Path(path).read_bytes() for path in arguments[1:3])
            print(json.dumps(verify_change(change, link, trust), indent=2))
        else:
            print(__doc__, file=sys.stderr)
            return 2
    except Refused as refused:
        print("refused: %s" % refused, file=sys.stderr)
        return 3
    except OSError as error:
        print("error: %s" % error, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
