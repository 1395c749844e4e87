//! Regenerates the test vectors in docs/vectors and compares them with the files, so that no encoding changes
//! unnoticed. `UPDATE_VECTORS=1 cargo test -p tercet-core --test core vectors::` rewrites them; do that only for an encoding
//! that has never been published.

#![allow(clippy::disallowed_methods)] // A test may read and write files.

use crate::bundles;
use crate::support::{Federation, Log, Scene, cloud, content, envelope, node, secret, seeded, vote};
use crate::{positions, root_updates};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tercet_core::agents::{AgentSecret, Owned, Report, Standing};
use tercet_core::canonical::canonicalise;
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::content::{Content, Envelope, salted};
use tercet_core::declared::ObjectId;
use tercet_core::epochs::{Closing, SignerSet};
use tercet_core::evidence::{Evidence, Statement};
use tercet_core::ids::{EpochId, EventKey, Hash, HolderId, LeaseId, RequestId, Tag, TenantId};
use tercet_core::leases::{Claim, Grant, Release, Scope};
use tercet_core::register::change::{Change, Operation};
use tercet_core::register::link::{Block, Place, Results};
use tercet_core::register::objects::Object;
use tercet_core::register::roots::Pass;
use tercet_core::register::tokens::{BoundValue, PublicToken, SecretToken};
use tercet_core::roots::RootSignature;
use tercet_core::roots::Roots;
use tercet_core::tenants::{TenantSignature, batch_message, single_message};
use tercet_core::time::WallMillis;
use tercet_core::transparency::{
    Frontier, Leaf, NoteBody, Open, Origin, Predecessor, SignedNote, Verdict, Vote, consistency_proof, inclusion_proof,
    leaf_hash, node_hash,
};
use tercet_core::wire::sha256;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/vectors")
}

fn text(value: &Value) -> String {
    serde_json::to_string_pretty(value).expect("JSON values print") + "\n"
}

fn to_hex(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(bytes)
}

#[test]
fn the_published_vectors_are_what_this_build_writes() {
    let vectors = [
        ("trust.json", trust()),
        ("epochs.json", epochs()),
        ("signer-sets.json", signer_sets()),
        ("repeated-keys.json", repeated_keys()),
        ("contents.json", contents()),
        ("tenant-signatures.json", tenant_signatures()),
        ("leaves.json", leaves()),
        ("merkle.json", merkle()),
        ("notes.json", notes()),
        ("certificates.json", certificates()),
        ("evidence.json", evidence()),
        ("leases.json", leases()),
        ("register.json", register()),
        ("positions.json", positions::vectors()),
        ("bundles.json", bundles::vectors()),
        ("root-updates.json", root_updates::vectors()),
    ];
    for (name, value) in vectors {
        let (path, expected) = (folder().join(name), text(&value));
        if std::env::var_os("UPDATE_VECTORS").is_some() {
            std::fs::create_dir_all(folder()).expect("docs/vectors can be made");
            std::fs::write(&path, &expected).expect("a vector can be written");
        }
        let found = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        // Compared as values: the order of names in a JSON object says nothing.
        let found: Value = serde_json::from_str(&found).expect("a vector is JSON");
        assert_eq!(found, value, "{name} differs: an encoding changed");
    }
}

/// The independent verifier in Python knows only docs/internals/PROTOCOL.md.
#[test]
fn the_independent_check_agrees_with_the_vectors() {
    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    let run = std::process::Command::new("python3").arg(folder().join("check.py")).output();
    let run = run.expect("python3 starts");
    let (out, err) = (String::from_utf8_lossy(&run.stdout), String::from_utf8_lossy(&run.stderr));
    assert!(run.status.success(), "check.py refuses the vectors:\n{out}{err}");
    assert!(out.contains("certificate") && out.contains("evidence"), "check.py checked too little:\n{out}");
}

/// A change with a root signature, the link that names it, and the object that it leads to.
fn register() -> Value {
    let federation = Federation::new();
    let fed = federation.fed();
    let key = seeded("account ann");
    let spec = json!({ "keys": [key.public()], "rights": { "*": "viewer" } });
    let operation = Operation {
        kind: "account".into(),
        name: "ann".into(),
        replaces: Some(Hash([4; 32])),
        spec: Some(serde_json::value::to_raw_value(&spec).unwrap()),
    };
    let nonce = RequestId([5; 16]);
    let mut change = Change {
        after: 7,
        key: key.public(),
        nonce,
        operations: vec![operation],
        roots: vec![],
        why: "she \u{fc}bernimmt".into(),
    };
    let message = change.root_message(&fed);
    change.roots = vec![RootSignature { cloud: cloud("gcp"), signature: key.sign(&message) }];
    let content = change.content();
    let id: Hash = content.key.id().parse().unwrap();
    let parent = Place { number: 20, link: Hash([6; 32]) };
    let results = Results { hash: Hash([8; 32]), height: 6 };
    let link = Block {
        changes: vec![id],
        height: 8,
        parent,
        results,
        rules: 1,
        sealed: 6,
        time: WallMillis(1_766_200_000_000),
    };
    let written = link.content(21);
    let object = Object {
        version: 3,
        spec: Some(canonicalise(&serde_json::to_vec(&spec).unwrap()).unwrap()),
        change: id,
        height: 8,
        time: link.time,
        by: None,
    };
    let roots = ["aws", "gcp"].map(|name| (cloud(name), seeded(&format!("root {name}"))));
    let (aws, gcp) = (cloud("aws"), cloud("gcp"));
    let in_force = Roots::new(&federation.genesis);
    let pass = Pass::sign_for(&fed, &aws, 0, WallMillis(1_766_200_000_000), &roots);
    assert!(pass.opens_at(&aws, 0, &in_force, WallMillis(1_766_200_300_000)));
    assert!(!pass.opens_at(&aws, 0, &in_force, WallMillis(1_766_200_300_001)), "its time is over");
    assert!(!Pass { roots: pass.roots[..1].to_vec(), ..pass.clone() }.opens_at(&aws, 0, &in_force, pass.at));
    assert!(!pass.opens_at(&gcp, 0, &in_force, pass.at));
    assert_eq!(Pass::read(&pass.to_text()), Some(pass.clone()));
    let token = SecretToken::new(fed, &seeded("token").seed());
    let value = token.bind(&aws, 0).to_text();
    let is_valid = |text: &str, at| BoundValue::read(text).unwrap().is_valid_at(&fed, at, 0);
    assert!(is_valid(&value, &aws) && !is_valid(&value, &gcp) && !is_valid(&value.replace(".aws.", ".gcp."), &gcp));
    json!({
        "boundPass": { "cloud": aws, "token": pass.to_text(), "message": to_hex(Pass::message_for(&fed, &aws, 0, pass.at)) },
        "token": {
            "text": token.to_text(), "public": PublicToken::of(&token.to_text()), "boundValue": value,
            "message": to_hex(BoundValue::message(&fed, &aws, 0)),
        },
        "change": { "payload": to_hex(&content.payload), "id": id, "contentHash": content.hash(), "rootMessage": to_hex(message) },
        "link": { "payload": to_hex(&written.payload), "number": 21, "contentHash": written.hash() },
        "object": {
            "kind": "account", "name": "ann", "version": 3, "spec": to_hex(object.spec.as_ref().unwrap()),
            "hash": object.hash(&ObjectId::new("account", "ann")),
        },
    })
}

fn trust() -> Value {
    serde_json::to_value(scene().trust()).expect("a trust bundle is JSON")
}

fn scene() -> Scene {
    Scene::voted(Federation::new(), &["aws", "gcp"])
}

fn epochs() -> Value {
    let federation = Federation::new();
    let fed = federation.fed();
    let epochs = federation.openings.iter().map(|opening| {
        let origin = Origin::of(&fed, opening);
        let vkeys: Vec<_> = opening.keys.iter().map(|(node, key)| origin.vkey(node, key)).collect();
        json!({
            "opening": opening, "bytes": to_hex(opening.bytes(&fed)), "epoch": origin.epoch,
            "origin": origin.to_string(), "vkeys": vkeys,
        })
    });
    let epochs: Vec<_> = epochs.collect();
    json!({ "genesis": to_hex(federation.genesis.bytes()), "fedId": fed, "epochs": epochs })
}

fn contents() -> Value {
    let fed = Federation::new().fed();
    let plain = Content {
        tenant: TenantId::new("default").unwrap(),
        key: EventKey::new("", "hello").unwrap(),
        attributes: Vec::new(),
        content_type: "application/json".into(),
        payload: b"{}".to_vec(),
        supersedes: None,
    };
    let appeal = Content {
        key: EventKey::new("/bestellungen/\u{fc}ber", "a-2 \u{1f30d}").unwrap(),
        content_type: "application/octet-stream".into(),
        payload: vec![0, 255, 10],
        supersedes: Some(content("a-1").key),
        ..content("a-2")
    };
    let empty = Content { content_type: String::new(), payload: Vec::new(), ..plain.clone() };
    let cases = [
        (plain, envelope("aws")),
        (content("a-1"), envelope("gcp")),
        (appeal, last_envelope()),
        (empty, envelope("aws")),
    ];
    let cases: Vec<_> = cases.iter().map(|(content, envelope)| content_case(&fed, content, envelope)).collect();
    json!({ "fedId": fed, "tenantSecret": secret(), "cases": cases })
}

fn last_envelope() -> Envelope {
    Envelope { origin_cloud: cloud("azure"), logical_clock: u64::MAX, region: String::new(), created_at: WallMillis(0) }
}

fn content_case(fed: &tercet_core::ids::FedId, content: &Content, envelope: &Envelope) -> Value {
    content.check().expect("a valid content");
    let secret = secret();
    let content_hash = content.hash();
    let hash = envelope.hash(&content_hash);
    let (content_salt, envelope_salt) = (secret.content_salt(&content_hash), secret.envelope_salt(&hash));
    assert_eq!(secret.salted_content(&content_hash), salted(&content_hash, &content_salt));
    json!({
        "content": content, "contentHash": content_hash,
        "envelope": envelope, "hash": hash,
        "keySalt": secret.key_salt(&content.key), "tag": secret.tag(fed, &content.tenant, &content.key),
        "contentSalt": content_salt, "saltedContent": salted(&content_hash, &content_salt),
        "envelopeSalt": envelope_salt, "saltedEnvelope": salted(&hash, &envelope_salt),
    })
}

fn tenant_signatures() -> Value {
    let (fed, key) = (Federation::new().fed(), seeded("tenant"));
    let hashes: Vec<Hash> = (1..=5).map(|n| content(&format!("a-{n}")).hash()).collect();
    let single = TenantSignature::sign(&fed, &hashes[0], &key);
    single.verify(&fed, &hashes[0]).expect("a valid signature");

    let mut frontier = Frontier::default();
    let mut log = std::collections::BTreeMap::new();
    for hash in &hashes {
        frontier.append_to(leaf_hash(&hash.0), |level, at, hash| {
            log.insert((level, at), hash);
        });
    }
    let (nodes, size) = (Stored(log), hashes.len() as u64);
    let message = batch_message(&fed, size, &frontier.root());
    let signature = key.sign(&message);
    let items = (0..size).map(|index| {
        let path = inclusion_proof(&nodes, index, size).expect("every node is in memory");
        let item = TenantSignature::Batch { key: key.public(), signature, index, size, path };
        let content_hash = &hashes[index as usize];
        item.verify(&fed, content_hash).expect("a valid signature");
        json!({ "contentHash": content_hash, "tenantSignature": item })
    });
    let items: Vec<_> = items.collect();
    json!({
        "fedId": fed,
        "single": {
            "contentHash": hashes[0], "message": to_hex(single_message(&fed, &hashes[0])), "tenantSignature": single,
        },
        "batch": { "root": frontier.root(), "message": to_hex(message), "items": items },
    })
}

struct Stored(std::collections::BTreeMap<(u8, u64), Hash>);

impl tercet_core::transparency::Nodes for Stored {
    fn node(&self, level: u8, index: u64) -> Result<Hash, tercet_core::records::Fatal> {
        self.0.get(&(level, index)).copied().ok_or_else(|| tercet_core::records::Fatal("no such node".into()))
    }
}

fn leaves() -> Value {
    let fed = Federation::new().fed();
    let confirm = vote(&fed, &content("a-1"), &envelope("gcp"));
    let open = |predecessor| Open { opening: sha256(b"opening"), config: 0, config_hash: Hash(fed.0), predecessor };
    let leaves = [
        Leaf::Open(open(None)),
        Leaf::Open(open(Some(Predecessor { epoch: EpochId([1; 16]), size: 1 << 40, root: sha256(b"closed root") }))),
        Leaf::Vote(confirm.clone()),
        Leaf::Vote(Vote { verdict: Verdict::RejectOperator, ..confirm.clone() }),
        Leaf::Vote(Vote { config: u32::MAX, tag: Tag([0xff; 32]), ..confirm }),
        Leaf::Held { config: 0, tag: Tag([0x2a; 32]) },
    ];
    let leaves: Vec<_> = leaves
        .iter()
        .map(|leaf| json!({ "leaf": leaf, "bytes": to_hex(leaf.bytes()), "leafHash": leaf_hash(&leaf.bytes()) }))
        .collect();
    json!({ "leaves": leaves })
}

fn merkle() -> Value {
    const SIZE: u64 = 13;
    let mut frontier = Frontier::default();
    let mut nodes = Stored(std::collections::BTreeMap::new());
    let (mut roots, mut data) = (vec![frontier.root()], Vec::new());
    for index in 0..SIZE {
        let leaf = format!("leaf {index}");
        frontier.append_to(leaf_hash(leaf.as_bytes()), |level, at, hash| {
            nodes.0.insert((level, at), hash);
        });
        data.push(to_hex(leaf));
        roots.push(frontier.root());
    }
    assert_eq!(roots[2], node_hash(&leaf_hash(b"leaf 0"), &leaf_hash(b"leaf 1")));
    let inclusion = (0..SIZE).map(|index| inclusion_proof(&nodes, index, SIZE).expect("every node is in memory"));
    let inclusion: Vec<_> =
        inclusion.enumerate().map(|(index, path)| json!({ "index": index, "path": path })).collect();
    let consistency = (1..SIZE).map(|old| {
        let path = consistency_proof(&nodes, old, SIZE).expect("every node is in memory");
        json!({ "old": old, "path": path })
    });
    let consistency: Vec<_> = consistency.collect();
    json!({ "leaves": data, "roots": roots, "size": SIZE, "inclusion": inclusion, "consistency": consistency })
}

fn notes() -> Value {
    let scene = scene().all_audited();
    let mut closing = scene.note("gcp").body;
    let closed = [(EpochId([2; 16]), 12), (EpochId([1; 16]), 7)];
    closing.closings.extend(closed.map(|(epoch, size)| Closing {
        cloud: cloud("aws"),
        epoch,
        size,
        root: sha256(b"closed root"),
    }));
    let notes = [
        scene.note("gcp"),
        scene.federation.sign(closing),
        scene.federation.sign(Log::new(&scene.federation, "aws").body(vec![])),
    ];
    let case = |note: &SignedNote| {
        let fed = scene.federation.fed();
        note.verify(&fed, scene.federation.opening(note.body.origin.cloud.as_str())).expect("a valid note");
        json!({ "text": note.text(), "size": note.body.size, "root": note.body.root })
    };
    json!({ "notes": notes.iter().map(case).collect::<Vec<_>>() })
}

fn certificates() -> Value {
    let scenes = [scene().audit("aws", "gcp").audit("gcp", "aws"), scene().all_audited()];
    let cases = scenes.map(|scene| {
        let bytes = scene.certificate().expect("FINAL or SEALED").bytes();
        let verified = Certificate::verify(&bytes, &scene.trust()).expect("what is built verifies");
        json!({
            "bytes": to_hex(&bytes), "level": verified.level, "contentHash": verified.content_hash,
            "hash": verified.hash, "voters": verified.voters, "auditors": verified.auditors,
        })
    });
    json!({ "mediaType": tercet_core::certificate::MEDIA_TYPE, "certificates": cases })
}

/// aws has replaced its keys twice. The SEALED certificate and the first grant of the other vectors are signed again by its second set,
/// and in `mixed` by one key of each set, which is invalid.
fn signer_sets() -> Value {
    let (federation, scene) = (Federation::new(), scene().all_audited());
    let (fed, key) = (federation.fed(), |name: &str, serial: u32| seeded(&format!("{name} set {serial}")));
    let set = |serial, root: &str| {
        let keys = ["aws-1", "aws-2", "aws-3"].map(|name| (node(name), key(name, serial).public()));
        SignerSet::unsigned(cloud("aws"), 0, serial, keys.into()).signed_by(&fed, &seeded(root))
    };
    let (sets, mut trust) = ([set(1, "root aws"), set(2, "root aws")], scene.trust());
    assert!(!trust.merge([set(2, "root gcp").into()]) && trust.merge(sets.clone().map(Into::into)));
    let grant = hex::decode(leases()["grants"][0]["bytes"].as_str().unwrap()).unwrap();
    let signed_by = |serials: [u32; 2]| {
        let (mut certificate, mut grant) = (scene.certificate().unwrap(), Grant::decode(&grant).unwrap());
        let (note, vote) = (&mut certificate.notes[0], &mut grant.votes[0]);
        for (at, (name, serial)) in ["aws-1", "aws-2"].into_iter().zip(serials).enumerate() {
            note.signatures[at] = note.body.sign(&node(name), &key(name, serial));
            vote.signatures[at].1 = vote.vote.sign(&fed, &key(name, serial));
        }
        (certificate.bytes(), grant)
    };
    let verifies = |(certificate, grant): &(Vec<u8>, Grant), trust: &TrustBundle| {
        (Certificate::verify(certificate, trust).is_ok(), grant.verify(&trust.genesis, &trust.openings).is_ok())
    };
    let (valid, mixed) = (signed_by([2, 2]), signed_by([1, 2]));
    assert_eq!(verifies(&valid, &trust), (true, true));
    assert_eq!(verifies(&mixed, &trust), (false, false));
    assert!(Certificate::verify(&valid.0, &scene.trust()).unwrap_err().0.ends_with("get a newer trust bundle"));
    let forged = [federation.openings.clone(), vec![set(2, "root gcp").into()]].concat();
    assert!(Certificate::decode(&valid.0).unwrap().notes[0].verify_among(&trust.genesis, &forged).is_err());
    assert!(valid.1.verify(&trust.genesis, &forged).is_err());
    assert_eq!(serde_json::from_value::<TrustBundle>(json!(trust)).unwrap(), trust);
    json!({
        "trust": trust, "bytes": sets.map(|set| to_hex(set.bytes(&fed))),
        "certificate": to_hex(valid.0), "grant": to_hex(valid.1.bytes()),
        "mixed": { "certificate": to_hex(mixed.0), "grant": to_hex(mixed.1.bytes()) },
    })
}

/// Signer sets of aws that repeat a key, or a key's id. In each case the named keys sign the SEALED certificate and the
/// first grant of the other vectors again, and a fork. The order of the sets never changes the verdict.
fn repeated_keys() -> Value {
    let scene = scene().all_audited();
    let fed = scene.federation.fed();
    let grant = Grant::decode(&hex::decode(leases()["grants"][0]["bytes"].as_str().unwrap()).unwrap()).unwrap();
    let keys = |names: &[&str]| {
        Vec::from_iter(["aws-1", "aws-2", "aws-3"].map(node).into_iter().zip(names.iter().copied().map(seeded)))
    };
    let set = |serial, threshold, names: &[&str]| {
        let public = keys(names).into_iter().map(|(node, key)| (node, key.public()));
        let mut set = SignerSet::unsigned(cloud("aws"), 0, serial, public.collect());
        set.threshold = threshold;
        set.signed_by(&fed, &seeded("root aws"))
    };

    let case = |why: &str, sets: &[&SignerSet], signers: &[&str], is_valid: bool| {
        let signers = keys(signers);
        let sign = |body: NoteBody| {
            let signatures = signers.iter().map(|(node, key)| body.sign(node, key)).collect();
            SignedNote { body, signatures }
        };
        let mut certificate = scene.certificate().unwrap();
        let body = certificate.notes[0].body.clone();
        certificate.notes[0] = sign(body.clone());
        let evidence = Evidence::fork_at_size(sign(body.clone()), sign(NoteBody { root: sha256(b"fork"), ..body }));
        let mut grant = grant.clone();
        let vote = &mut grant.votes[0];
        vote.signatures = signers.iter().map(|(node, key)| (node.clone(), vote.vote.sign(&fed, key))).collect();

        for order in [sets.to_vec(), sets.iter().copied().rev().collect()] {
            let mut trust = scene.trust();
            assert!(trust.merge(order.into_iter().map(|set| set.clone().into())));
            let verdicts = [
                Certificate::verify(&certificate.bytes(), &trust).is_ok(),
                evidence.verify(&trust.genesis, &trust.openings).is_ok(),
                grant.verify(&trust.genesis, &trust.openings).is_ok(),
            ];
            assert_eq!(verdicts, [is_valid; 3], "{why}");
        }
        json!({
            "why": why, "signerSets": sets, "valid": is_valid, "certificate": to_hex(certificate.bytes()),
            "evidence": to_hex(evidence.bytes()), "grant": to_hex(grant.bytes()),
        })
    };

    // The first two keys of aws-1 have the same id, which a search through their numbers found.
    let one = ["collision 35548", "aws-2 set 1", "aws-3 set 1"];
    let other = ["collision 65858", "aws-2 set 1", "aws-3 set 1"];
    let ids = [one, other].map(|names| scene.note("aws").body.sign(&node("aws-1"), &seeded(names[0])).key_id);
    assert_eq!(ids[0], ids[1]);

    let first = ["aws-1 0", "aws-2 0", "aws-3 0"];
    let repeating = set(1, 3, &first);
    let colliding = [&set(1, 2, &one), &set(2, 2, &other)];
    let cases = [
        case("a later set repeats the keys with a higher threshold", &[&repeating], &first[..2], true),
        case("the set with the higher threshold signs", &[&repeating], &first, true),
        case("a later set has another key with the same id", &colliding, &one[..2], true),
        case("an earlier set has another key with the same id", &colliding, &other[..2], true),
        case("only the other key with the same id is certified", &colliding[1..], &one[..2], false),
        case(
            "the keys are of one set, and the threshold of another",
            &[&set(1, 3, &one), colliding[1]],
            &one[..2],
            false,
        ),
    ];
    json!({ "cases": cases })
}

fn leases() -> Value {
    let federation = Federation::new();
    let (fed, key) = (federation.fed(), seeded("session"));
    let claim = |lease: &str, token, renewal| Claim {
        tenant: TenantId::new("default").unwrap(),
        lease: LeaseId::new(lease).unwrap(),
        token,
        renewal,
        holder: HolderId::new("web-gcp").unwrap(),
        session: key.public(),
        duration_ms: 3_000,
    };
    let grant = |scope: &str, clouds: &[&str]| {
        let (claim, scope): (Claim, Scope) = (claim("primary", 7, 2), scope.parse().unwrap());
        let vote = |name: &&str| {
            let voted_at = WallMillis(1_700_000_000_000 + u64::from(name.as_bytes()[0]));
            federation.lease_vote(name, &claim, &scope, voted_at)
        };
        let grant = Grant { votes: clouds.iter().map(vote).collect(), claim: claim.clone(), scope: scope.clone() };
        let granted = grant.verify(&federation.genesis, &federation.openings).expect("a grant");
        let mut shown = serde_json::to_value(&granted).expect("plain values");
        shown["bytes"] = to_hex(grant.bytes()).into();
        shown["durationMs"] = claim.duration_ms.into();
        shown["text"] = grant.to_text().into();
        assert_eq!(Grant::decode(&grant.bytes()), Ok(grant));
        shown
    };
    let claims = [claim("primary", 7, 0), claim("primary", 7, 2)].map(|claim| {
        let signed = claim.sign(&fed, &key);
        let (bytes, claim) = (to_hex(signed.claim.message(&fed)), &signed.claim);
        json!({ "bytes": bytes, "token": claim.token, "session": claim.session, "signature": signed.signature })
    });
    let releases = [None, Some(HolderId::new("web-aws").unwrap())].map(|to| {
        let release = Release::sign(&fed, &claim("primary", 7, 2), to, &key);
        let Release { session, signature, to, .. } = &release;
        json!({ "bytes": to_hex(release.message(&fed)), "to": to, "session": session, "signature": signature })
    });
    let secret = AgentSecret(sha256(b"tercet test vector agent").0);
    let owned = |container: Option<&str>| Owned { token: 7, container: container.map(str::to_owned) };
    let standing = |lease: &str, owns| Standing { lease: LeaseId::new(lease).unwrap(), epoch: 4, ready: true, owns };
    let standing = vec![
        standing("cron", None),
        standing("hooks", Some(owned(None))),
        standing("primary", Some(owned(Some("3f1c0ffee")))),
    ];
    let report = Report {
        tenant: TenantId::new("default").unwrap(),
        agent: HolderId::new("web-gcp").unwrap(),
        boot: 3,
        sequence: 9,
        sent_at: WallMillis(1_700_000_000_000),
        standing,
        mac: Hash([0; 32]),
    };
    let report = report.sign(&fed, &secret);
    let reports = [json!({
        "bytes": to_hex(report.message(&fed)), "secret": to_hex(secret.0), "mac": report.mac, "report": report,
    })];
    json!({
        "claims": claims, "releases": releases, "reports": reports,
        "grants": [
            grant("global", &["aws", "gcp"]), grant("strict", &["aws", "azure", "gcp"]), grant("cloud:gcp", &["gcp"]),
        ],
    })
}

fn evidence() -> Value {
    let federation = Federation::new();
    let fed = federation.fed();
    let log = |payloads: &[&str]| {
        let mut log = Log::new(&federation, "gcp");
        for payload in payloads {
            let content = Content { payload: payload.as_bytes().to_vec(), ..content("a-1") };
            log.push(Leaf::Vote(vote(&fed, &content, &envelope("gcp"))));
        }
        log
    };
    let statement = |log: &Log, index: u64| Statement {
        note: federation.sign(log.body(Vec::new())),
        index,
        leaf: log.leaves[index as usize].clone(),
        proof: inclusion_proof(log, index, log.size()).expect("every node is in memory"),
    };
    let (both, one, other) = (log(&["1", "2"]), log(&["1"]), log(&["2"]));
    let lease_vote = |holder: &str| {
        let claim = Claim {
            tenant: TenantId::new("default").unwrap(),
            lease: LeaseId::new("primary").unwrap(),
            token: 7,
            renewal: 0,
            holder: HolderId::new(holder).unwrap(),
            session: seeded(&format!("session {holder}")).public(),
            duration_ms: 3_000,
        };
        federation.lease_vote("gcp", &claim, &Scope::Global, WallMillis(1_700_000_000_000))
    };
    let cases = [
        Evidence::double_vote(statement(&both, 1), statement(&both, 2)),
        Evidence::fork_at_size(federation.sign(one.body(Vec::new())), federation.sign(other.body(Vec::new()))),
        Evidence::fork_at_index(statement(&one, 1), statement(&other, 1)),
        Evidence::diverging_notes(
            federation.sign(one.body(vec![Log::new(&federation, "aws").audit()])),
            federation.sign(both.body(Vec::new())),
        ),
        Evidence::double_lease_vote(lease_vote("web-aws"), lease_vote("web-gcp")),
        positions::double_block(&federation, "gcp"),
    ];
    let cases = cases.map(|evidence| {
        evidence.verify(&federation.genesis, &federation.openings).expect("a proven lie");
        let kind = evidence.kind();
        json!({ "kind": kind, "cloud": evidence.cloud, "id": evidence.id(), "bytes": to_hex(evidence.bytes()) })
    });
    json!({ "mediaType": tercet_core::evidence::MEDIA_TYPE, "evidence": cases })
}
