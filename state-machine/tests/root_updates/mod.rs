//! The vectors of root updates, and what a verifier must refuse after them. aws gets a new root key, and then gcp is
//! replaced.

use crate::support::{Federation, Log, Scene, cloud, content, envelope, node, opening, seeded, vote};
use serde_json::{Value, json};
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::content::Content;
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::evidence::{Evidence, Statement};
use tercet_core::leases::{Claim, Grant, Scope};
use tercet_core::register::roots::Pass;
use tercet_core::register::tokens::SecretToken;
use tercet_core::roots::{RootUpdate, Roots};
use tercet_core::time::WallMillis;
use tercet_core::transparency::{Leaf, Predecessor, inclusion_proof};

const NOW: WallMillis = WallMillis(1_766_200_000_000);

/// The federation before the updates, the same with gcp's successor in the place of gcp, and the bundle that has both.
struct History {
    before: Federation,
    after: Federation,
    trust: TrustBundle,
}

impl History {
    fn new() -> Self {
        let (before, mut after) = (Federation::new(), Federation::new());
        let (fed, mut roots) = (before.fed(), Roots::new(&before.genesis));
        let (aws_set, kept) = (signer_set(&before, "aws", 1, "root aws"), |name| before.opening(name).bytes(&fed));
        let key = seeded("root aws 2").public();
        let first = roots.draft(&cloud("aws"), key, [kept("aws"), aws_set.bytes(&fed)], None);
        roots.push(signed(&before, first, &["aws", "azure"])).unwrap();
        let second = roots.draft(&cloud("gcp"), seeded("root gcp 2").public(), [kept("gcp")], Some(1));
        roots.push(signed(&before, second, &["aws 2", "azure"])).unwrap();
        after.openings[2] = epoch(&before, "gcp", 1, "root gcp 2");
        let keys = before.openings.iter().cloned().chain([after.openings[2].clone(), aws_set]).chain(roots.openings());
        Self { trust: TrustBundle::new(before.genesis.clone(), keys.collect()), before, after }
    }

    fn reads(&self, trust: &Value) -> bool {
        serde_json::from_value::<TrustBundle>(trust.clone()).is_ok_and(|trust| trust.check().is_ok())
    }

    /// Third updates that are refused, each with one fault.
    fn invalid_updates(&self) -> Value {
        let roots = self.trust.roots();
        let kept = [self.before.opening("azure").clone(), signer_set(&self.before, "azure", 1, "root azure")];
        let kept = kept.map(|keys| keys.bytes(roots.fed_id()));
        let valid = roots.draft(&cloud("azure"), seeded("root azure 2").public(), kept, Some(1));
        let changed = |change: fn(&mut RootUpdate)| {
            let mut update = valid.clone();
            change(&mut update);
            signed(&self.before, update, &["aws 2", "gcp 2"])
        };
        assert_eq!(roots.check(&changed(|_| ())), Ok(()));
        let mut key_only = valid.clone();
        key_only.successor = None;
        let cases = [
            ("one signature", signed(&self.before, key_only.clone(), &["aws 2"])),
            ("the replaced cloud's own signature", signed(&self.before, valid.clone(), &["aws 2", "azure"])),
            ("the signature of a replaced root key", signed(&self.before, key_only, &["aws", "azure"])),
            ("a wrong previous", changed(|update| update.previous.0[0] ^= 1)),
            ("a wrong serial", changed(|update| update.serial += 1)),
            ("a reused key", changed(|update| update.key = seeded("root gcp").public())),
            ("kept out of order", changed(|update| update.kept.reverse())),
            ("a successor in epoch 0", changed(|update| update.successor = Some(0))),
        ];
        let cases = cases.map(|(why, update)| {
            assert!(roots.check(&update).is_err(), "{why}");
            json!({ "why": why, "update": update })
        });
        json!({ "valid": changed(|_| ()), "invalid": cases })
    }

    /// Epoch certificates and signer sets that make the bundle invalid.
    fn invalid_keys(&self) -> Value {
        let cases = [
            ("an epoch by the old key that is not kept", epoch(&self.before, "aws", 1, "root aws")),
            ("an epoch by the predecessor's key", epoch(&self.before, "gcp", 2, "root gcp")),
            ("a signer set by the old key that is not kept", signer_set(&self.before, "aws", 2, "root aws")),
            ("a signer set for a retired epoch", signer_set(&self.before, "gcp", 1, "root gcp 2")),
        ];
        assert!(self.trust.clone().merge([epoch(&self.before, "aws", 1, "root aws 2")]));
        json!(cases.map(|(why, keys)| {
            assert!(!self.trust.clone().merge([keys.clone()]), "{why}");
            let (member, keys) = match keys.is_epoch() {
                true => ("openings", json!(keys)),
                false => ("signer_sets", json!(SignerSet::from(&keys))),
            };
            let mut trust = json!(self.trust);
            trust[member].as_array_mut().unwrap().push(keys.clone());
            assert!(!self.reads(&trust), "{why}");
            json!({ "why": why, "member": member, "keys": keys })
        }))
    }

    /// A grant by aws and the successor, and the same with the predecessor's vote.
    fn grants(&self) -> [String; 2] {
        let (claim, scope) = (claim("web-aws"), Scope::Global);
        [(&self.after, true), (&self.before, false)].map(|(federation, is_valid)| {
            let votes = ["aws", "gcp"].map(|name| federation.lease_vote(name, &claim, &scope, NOW));
            let grant = Grant { claim: claim.clone(), scope: scope.clone(), votes: votes.into() };
            assert_eq!(grant.verify(&self.trust.genesis, &self.trust.openings).is_ok(), is_valid);
            hex::encode(grant.bytes())
        })
    }

    /// Evidence as hexadecimal. `expected` says whether it accuses only the predecessor, and is `None` if it is invalid.
    fn evidence(&self, evidence: &Evidence, expected: Option<bool>) -> String {
        let (genesis, keys) = (&self.trust.genesis, &self.trust.openings);
        let verdict = evidence.verify(genesis, keys).ok().map(|()| evidence.is_against_predecessor(genesis, keys));
        assert_eq!(verdict, expected, "{}", evidence.kind());
        hex::encode(evidence.bytes())
    }
}

/// Signs with root keys such as "aws", and "aws 2" for that cloud's second key.
fn signed(federation: &Federation, mut update: RootUpdate, keys: &[&str]) -> RootUpdate {
    for key in keys {
        update.sign(&federation.fed(), &cloud(key.trim_end_matches(" 2")), &seeded(&format!("root {key}")));
    }
    update
}

fn epoch(federation: &Federation, name: &str, number: u32, root: &str) -> Opening {
    let (fed, unsigned) = (federation.fed(), opening(&federation.fed(), name, number));
    Opening { root_signature: seeded(root).sign(&unsigned.bytes(&fed)), ..unsigned }
}

fn signer_set(federation: &Federation, name: &str, serial: u32, root: &str) -> Opening {
    let keys = vec![(node(&format!("{name}-1")), seeded(&format!("{name}-1 set {serial}")).public())];
    SignerSet::unsigned(cloud(name), 0, serial, keys).signed_by(&federation.fed(), &seeded(root)).into()
}

fn claim(holder: &str) -> Claim {
    let (tenant, lease, session) = ("default".parse().unwrap(), "primary".parse().unwrap(), seeded(holder).public());
    Claim {
        tenant,
        lease,
        token: (1 << 32) + 1,
        renewal: 0,
        holder: holder.parse().unwrap(),
        session,
        duration_ms: 3_000,
    }
}

/// Appends a vote on the event a-1 with this payload, and proves it.
fn voted(federation: &Federation, log: &mut Log, payload: &str) -> Statement {
    let content = Content { payload: payload.into(), ..content("a-1") };
    let leaf = Leaf::Vote(vote(&federation.fed(), &content, &envelope("gcp")));
    let index = log.push(leaf.clone());
    let proof = inclusion_proof(log, index, log.size()).unwrap();
    Statement { note: federation.sign(log.body(Vec::new())), index, leaf, proof }
}

pub fn vectors() -> Value {
    let history = History::new();
    let History { before, after, trust } = &history;
    let (fed, roots, gcp) = (before.fed(), trust.roots(), cloud("gcp"));
    assert!(history.reads(&json!(trust)) && trust.version == 3);
    assert_eq!(&serde_json::from_value::<TrustBundle>(json!(trust)).unwrap(), trust);

    let mut branches = [Log::new(before, "gcp"), Log::new(before, "gcp")];
    let (one, other) = (voted(before, &mut branches[0], "1"), voted(before, &mut branches[1], "2"));
    let head = |log: &Log| Predecessor { epoch: log.origin.epoch, size: log.size(), root: log.root(log.size()) };
    let heads = branches.each_ref().map(head);
    let first = Log::starting(after, "gcp", &[(1, Some(heads[0])), (1, Some(heads[1])), (1, None)]);

    let mut scene = Scene::voted(after.clone(), &["aws", "gcp"]);
    let (mut log, votes) = (first.clone(), scene.logs["gcp"].leaves[1..].to_vec());
    for leaf in votes {
        log.push(leaf);
    }
    scene.logs.insert("gcp", log);
    scene.votes.insert("gcp", scene.votes["gcp"] + first.size() - 1);
    let old = Scene::voted(before.clone(), &["aws", "gcp"]).all_audited();
    let [earlier, later] = [&old, &scene.all_audited()].map(|scene| scene.certificate().unwrap().bytes());
    assert!(Certificate::verify(&earlier, trust).is_ok() && Certificate::verify(&later, trust).is_ok());
    assert!(Certificate::verify(&later, &old.trust()).is_err());

    let role_vote = |of: &Federation, holder| of.lease_vote("gcp", &claim(holder), &Scope::Global, NOW);
    let across = [
        Evidence::double_vote(one.clone(), voted(after, &mut first.clone(), "2")),
        Evidence::double_lease_vote(role_vote(before, "web-aws"), role_vote(after, "web-gcp")),
    ];
    let own = Evidence::double_lease_vote(role_vote(after, "web-aws"), role_vote(after, "web-gcp"));
    let [grant, retired_grant] = history.grants();

    let pass = |keys: [&str; 2]| {
        let keys = [(cloud("aws"), seeded(keys[0])), (gcp.clone(), seeded(keys[1]))];
        Pass::sign_for(&fed, &gcp, 1, NOW, &keys)
    };
    let (pass, old_pass) = (pass(["root aws 2", "root gcp 2"]), pass(["root aws 2", "root gcp"]));
    assert!(pass.opens_at(&gcp, 1, &roots, NOW) && !pass.opens_at(&gcp, 0, &roots, NOW));
    assert!(!old_pass.opens_at(&gcp, 1, &roots, NOW));
    let values = [1, 0].map(|replacements| SecretToken::new(fed, &seeded("token").seed()).bind(&gcp, replacements));
    assert_eq!(values.each_ref().map(|value| value.is_valid_at(&fed, &gcp, 1)), [true, false]);

    let updates =
        roots.updates().iter().map(|it| json!({ "bytes": hex::encode(it.message(&fed)), "hash": it.hash(&fed) }));
    json!({
        "trust": trust, "updates": Vec::from_iter(updates), "next": history.invalid_updates(),
        "firstLeaves": {
            "heads": heads, "range": 1, "checkpoint": after.sign(first.body(Vec::new())).text(),
            "bytes": Vec::from_iter(first.leaves.iter().map(|leaf| hex::encode(leaf.bytes()))),
        },
        "valid": {
            "earlierCertificate": hex::encode(earlier), "certificate": hex::encode(later), "grant": grant,
            "evidenceAgainstPredecessor": history.evidence(&Evidence::fork_at_index(one, other), Some(true)),
            "evidenceAgainstSuccessor": history.evidence(&own, Some(false)),
            "pass": pass.to_text(), "boundValue": values[0].to_text(),
        },
        "invalid": {
            "keys": history.invalid_keys(), "grant": retired_grant,
            "evidence": across.each_ref().map(|evidence| history.evidence(evidence, None)),
            "pass": old_pass.to_text(), "boundValue": values[1].to_text(),
        },
    })
}
