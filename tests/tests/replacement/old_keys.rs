//! Everything that a root key signs is refused once that key has been replaced. Where it changes nothing, the key in force signs the
//! same request, to show that the signature alone is the reason.

use crate::replacement::load::create_account;
use crate::replacement::{LIMIT, fails, root_key, succeeds, trust};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use tercet::client::{Client, Patience, Route};
use tercet::context::Context;
use tercet::objects::Author;
use tercet_api::credentials::SignedUpdate;
use tercet_api::members::{MemberChange, SignedMemberStep};
use tercet_core::epochs::SignerSet;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList};
use tercet_core::register::roots::Pass;
use tercet_core::register::tokens::SecretToken;
use tercet_core::roots::Roots;
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, Reply, eventually};

/// A cloud's root key before and after a root update.
struct Replaced<'a> {
    cluster: &'a Cluster,
    roots: Roots,
    cloud: CloudId,
    old: &'a SigningKey,
    new: SigningKey,
    /// Another cloud and its root key, which complete a quorum.
    other: (CloudId, SigningKey),
}

pub fn root_key_is_refused(cluster: &Cluster, cloud: &str, old: &SigningKey) {
    let other = CLOUDS.into_iter().find(|other| *other != cloud).unwrap();
    let (roots, new) = (trust(&cluster.data_dir()).roots(), root_key(cluster, cloud));
    let (cloud, other) = (cloud.parse().unwrap(), (other.parse().unwrap(), root_key(cluster, other)));
    assert_ne!(new.public(), old.public());
    assert_eq!(roots.key(&cloud), Some(new.public()), "trust.json lacks the update");
    let replaced = Replaced { cluster, roots, cloud, old, new, other };
    replaced.change();
    replaced.pass();
    replaced.signer_set();
    replaced.member_list();
    replaced.credentials();
    replaced.root_update();
    replaced.renewal();
}

/// The successor of a cloud that was replaced once refuses the bearer values that its predecessor received.
pub fn bearer_values_are_refused(cluster: &Cluster, cloud: &str) {
    let (url, data) = (format!("{}/v1/members", cluster.leader_url(cloud)), cluster.data_dir());
    let token = SecretToken::read(std::fs::read_to_string(data.join("admin.token")).unwrap().trim()).unwrap();
    let keys = CLOUDS.map(|cloud| (cloud.parse().unwrap(), root_key(cluster, cloud)));
    let (cloud, fed) = (cloud.parse().unwrap(), trust(&data).genesis.fed_id());
    for (replacements, status) in [(0, 401), (1, 200)] {
        let pass = Pass::sign_for(&fed, &cloud, replacements, now(), &keys);
        for value in [token.bind(&cloud, replacements).to_text(), pass.to_text()] {
            assert_eq!(cluster.api().get(&url).token(&value).send().status, status, "{value}");
        }
    }
}

fn now() -> WallMillis {
    WallMillis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64)
}

#[track_caller]
fn is_refused(reply: &Reply, why: &str) {
    assert!((400..500).contains(&reply.status) && reply.text().contains(why), "{}: {}", reply.status, reply.text());
}

impl Replaced<'_> {
    fn quorum(&self, key: &SigningKey) -> Vec<(CloudId, SigningKey)> {
        vec![(self.cloud.clone(), key.clone()), self.other.clone()]
    }

    fn send(&self, cloud: &str, method: &str, path: &str, body: &Value) -> Reply {
        self.cluster.api().request(method, &format!("{}/v1/{path}", self.cluster.leader_url(cloud))).json(body).send()
    }

    fn change(&self) {
        // Changes follow the new key from the block in which the clouds enter the update.
        let serial = self.roots.updates().len().to_string();
        eventually("the update is in the register", LIMIT, || {
            let got = self.cluster.cli().run(&["get", "root-update", &serial]);
            check(got.code == 0, || got.stderr)
        });
        let context = Context::read(&self.cluster.data_dir().join("context.toml")).unwrap();
        let client = Client::new(&context, None, Patience::interactive(LIMIT)).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let signed_by = |key| {
            let stranger = Author::new(*self.roots.fed_id(), SigningKey::from_seed(&[7; 32]));
            let draft = runtime.block_on(create_account(&client, &format!("by-roots-{serial}"))).unwrap();
            runtime.block_on(client.change(&Route::Any, &stranger.with_roots(self.quorum(key)), draft))
        };
        let refusal = signed_by(self.old).unwrap_err();
        assert_eq!(refusal.code(), Some("forbidden"), "{refusal}");
        assert!(signed_by(&self.new).unwrap().height.is_some());
    }

    fn pass(&self) {
        for at in CLOUDS {
            let (url, at) = (format!("{}/v1/members", self.cluster.leader_url(at)), at.parse().unwrap());
            let (fed, replacements) = (self.roots.fed_id(), self.roots.replacements(&at, u32::MAX));
            for (key, status) in [(self.old, 401), (&self.new, 200)] {
                let keys = self.quorum(key);
                let pass = Pass::sign_for(fed, &at, replacements, now(), &keys);
                assert_eq!(self.cluster.api().get(&url).token(&pass.to_text()).send().status, status, "at {at}");
            }
        }
    }

    fn signer_set(&self) {
        let prepared = self.send(self.cloud.as_str(), "POST", "signers/keys", &json!({})).ok();
        let set = serde_json::from_value::<SignerSet>(prepared).unwrap().signed_by(self.roots.fed_id(), self.old);
        is_refused(&self.send(self.cloud.as_str(), "PUT", "signers", &json!(set)), "root key");
        assert!(set.check_under(&self.roots).is_err());
        set.signed_by(self.roots.fed_id(), &self.new).check_under(&self.roots).unwrap();
    }

    fn member_list(&self) {
        let node = ListedNode::new(NodeId::new(format!("{}-9", self.cloud)).unwrap(), "127.0.0.1:1", "127.0.0.1:2");
        let list = MemberList::unsigned(self.cloud.clone(), self.roots.first_epoch(&self.cloud), 1, vec![node.clone()]);
        let list = list.signed_by(self.roots.fed_id(), self.old);
        let step = SignedMemberStep::new(MemberChange::new(Some(node), Vec::new()), list, None);
        is_refused(&self.send(self.cloud.as_str(), "PUT", "members", &json!(step)), "not signed by the root key");
    }

    fn credentials(&self) {
        let cloud = self.cloud.as_str();
        let digest = self.send(cloud, "POST", "credentials/reload", &json!({})).ok()["digest"].take();
        let (digest, node) = (serde_json::from_value(digest).unwrap(), self.cluster.leader(cloud).parse().unwrap());
        let message = SignedUpdate::message("{}", self.roots.fed_id(), &node, &digest);
        for (key, is_forged) in [(self.old, true), (&self.new, false)] {
            let reply =
                self.send(cloud, "PUT", "credentials", &json!({ "update": "{}", "signature": key.sign(&message) }));
            assert_eq!(reply.json()["code"] == "bad_signature", is_forged, "{}", reply.text());
        }
    }

    fn root_update(&self) {
        let mut update = self.roots.draft(&self.cloud, SigningKey::from_seed(&[8; 32]).public(), [], None);
        for (cloud, key) in self.quorum(self.old) {
            update.sign(self.roots.fed_id(), &cloud, &key);
        }
        for at in CLOUDS {
            let body = json!({ "rootUpdates": [update], "lists": [] });
            is_refused(&self.send(at, "PUT", "trust/roots", &body), "not by that cloud's root key in force");
        }
    }

    fn renewal(&self) {
        let (cloud, seed) = (&self.cloud, hex::encode(self.old.seed()));
        let copy = "rm -rf stolen; mkdir stolen; tar -C .tercet --exclude nodes -c . | tar -C stolen -x";
        succeeds(self.cluster, &format!("{copy}; echo {seed} > stolen/roots/{cloud}.key"));
        fails(
            self.cluster,
            &format!("tercetd renew --config stolen/cluster.toml --cloud {cloud} --force"),
            "retired root key",
        );
    }
}
