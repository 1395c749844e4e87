#!/usr/bin/env python3
"""Runs the independent verifier in client/python, which needs only the standard library and no installation.

    check.py                            check every vector beside this file
    check.py certificate FILE TRUST     verify a certificate against a trust bundle (JSON)
    check.py evidence FILE TRUST        verify evidence against a trust bundle (JSON)
    check.py grant FILE TRUST           verify the bytes of a lease's grant against a trust bundle (JSON)
    check.py bundle FILE TRUST          verify a bundle of the audit log, except for its anchors' receipts
    check.py invoice FILE TRUST         verify an invoice's bundle, and work out its amounts again
    check.py position FILE TRUST        verify the proof of a change's sealed position in the register

It shares no code with the Rust implementation, so that the two can catch each other's mistakes.
"""
import base64
import hashlib
import hmac
import json
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "client" / "python" / "src"))
from tercet.verify.bundles import digest, snapshot_bytes, verify_bundle, verify_invoice
from tercet.verify.certificates import (
    check_content,
    content_hash,
    envelope_hash,
    salted,
    tag,
    verify_certificate,
)
from tercet.verify.confirmers import verify_decisions
from tercet.verify.ed25519 import ed25519_verify
from tercet.verify.encoding import Reader, Refused, domain, lp, read_json, require, sha256, u32, u64
from tercet.verify.evidence import verify_evidence
from tercet.verify.grants import read_claim, verify_grant
from tercet.verify.logs import Note, read_leaf
from tercet.verify.merkle import consistent, leaf_hash, root_from_inclusion, tree_root
from tercet.verify.positions import verify_position
from tercet.verify.trust import Trust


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


def check_pass(token, trust, at):
    """A bearer token that root keys of clouds signed which reach the quorum."""
    word, time, *signed = token.split(".")
    message = bound_to(b"bound-pass", trust, at) + u64(int(time))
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


def check_repeated_keys(cases, bundle):
    """Each case adds signer sets to `bundle`. Their order must not matter."""
    for case in cases:
        for sets in (case["signerSets"], case["signerSets"][::-1]):
            trust = Trust(dict(bundle, version=2, signer_sets=sets))
            for name, verify in [("certificate", verify_certificate), ("evidence", verify_evidence), ("grant", verify_grant)]:
                if case["valid"]:
                    verify(bytes.fromhex(case[name]), trust)
                else:
                    refuses("%s: the %s" % (case["why"], name), verify, bytes.fromhex(case[name]), trust)
    return len(cases)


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


def check_decisions(vectors, trust):
    keys = [tuple(pair.split("=")) for pair in vectors["confirmers"]]
    for case in vectors["valid"]:
        data = bytes.fromhex(case["bytes"])
        proven = verify_decisions(data, trust, keys)
        require(all(proven[name] == case[name] for name in ("kind", "level", "ignored")), case["why"] + " differs")
        if not case["ignored"]:
            refuses_changes(data, lambda changed: verify_decisions(changed, trust, keys), 97)
    for case in vectors["invalid"]:
        refuses(case["why"], verify_decisions, bytes.fromhex(case["bytes"]), trust, keys)
    return len(vectors["valid"]) + len(vectors["invalid"])


def check_positions(vectors, trust):
    for case in vectors["invalid"]:
        refuses(case["why"], verify_position, bytes.fromhex(case["bytes"]), trust)
    return len(vectors["invalid"]) + check_objects(vectors["valid"], verify_position, trust)


def check_vectors():
    folder = pathlib.Path(__file__).resolve().parent
    load = lambda name: json.loads((folder / name).read_text(encoding="utf-8"))
    trust = Trust(load("trust.json"))
    checks = [
        ("trust bundles that are refused", check_refused_bundles(load("trust.json"))),
        ("epochs", check_epochs(load("epochs.json"), trust)),
        ("signer sets", check_signer_sets(load("signer-sets.json"), trust, load("certificates.json")["certificates"])),
        ("repeated keys", check_repeated_keys(load("repeated-keys.json")["cases"], load("trust.json"))),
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
        ("positions of changes", check_positions(load("positions.json"), trust)),
        ("snapshots and bundles", check_bundles(load("bundles.json"), trust)),
        ("confirmers' decisions", check_decisions(load("decisions.json"), trust)),
    ]
    for name, count in checks:
        print("ok  %3d %s" % (count, name))


def main(arguments):
    verifiers = {"certificate": verify_certificate, "evidence": verify_evidence, "grant": verify_grant, "bundle": verify_bundle,
                 "invoice": verify_invoice, "position": verify_position}
    try:
        if not arguments:
            check_vectors()
        elif len(arguments) == 3 and arguments[0] in verifiers:
            kind, path, bundle = arguments
            trust = Trust(read_json(pathlib.Path(bundle).read_text(encoding="utf-8-sig")))
            print(json.dumps(verifiers[kind](pathlib.Path(path).read_bytes(), trust), indent=2))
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
