//! The key rotation workload: an operator replaces the signing keys of honest clouds, and a client keeps certificates from all along
//! the run. In the end, each of them must verify under the trust bundle that the clouds serve then.

use super::objects::until;
use crate::history::run::{Invariant, Run};
use crate::lock;
use crate::port::Event;
use crate::settle::latest_trust;
use crate::verdict::Verdict;
use crate::world::{Actor, End, Workload, World, pause};
use axum::http::Method;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::http::Call;
use tercet_api::signers::Signers;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::tenants::Confirm;

const NAME: &str = "rotation";
/// Between two rotations, and between two certificates.
const PAUSE: Duration = Duration::from_secs(4);
/// The most certificates that one run keeps.
const MAX_CERTIFICATES: usize = 256;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Note {
    Rotated {
        cloud: String,
        epoch: u32,
        serial: u32,
    },
    /// In the end: a certificate that `by` issued earlier, and why the latest trust bundle refuses it.
    Verified {
        by: String,
        id: String,
        refusal: Option<String>,
    },
}

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Rotation::default())
}

#[derive(Default)]
struct Rotation {
    /// The operator's copy of each set that it signed.
    signed: Mutex<Vec<SignerSet>>,
    /// The issuing cloud, the event's id and the bytes.
    certificates: Mutex<Vec<(String, String, Vec<u8>)>>,
}

impl Workload for Rotation {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        if !has_rotation(world) {
            return Vec::new();
        }
        // Two operators, who sometimes rotate the same cloud at once.
        let operators = (0..2).map(|number| self.clone().operate(world.clone(), number).boxed());
        operators.chain([self.clone().collect(world.clone()).boxed()]).collect()
    }

    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            if !has_rotation(world) {
                return Ok(());
            }
            until(end, "a cloud has not seen another one's signer set in use", || are_in_use(world)).await?;
            let trust = self.with_sets_of_lost_epochs(&latest_trust(world).await);
            let kept = std::mem::take(&mut *lock(&self.certificates));
            let files: Vec<_> = kept.iter().map(|(_, _, bytes)| bytes.clone()).collect();
            for ((by, id, _), judged) in kept.into_iter().zip(end.judge.certificates(&files, &trust)?) {
                world.note(NAME, &Note::Verified { by, id, refusal: judged.err() });
            }
            Ok(())
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[("every certificate ever issued verifies under the latest trust bundle", check)]
    }
}

/// In one run of three.
pub fn has_rotation(world: &World) -> bool {
    matches!(world.seed % 6, 2 | 3)
}

impl Rotation {
    async fn operate(self: Arc<Self>, world: Arc<World>, number: u64) {
        let mut random = world.random(NAME, number);
        loop {
            pause(&mut random, 2 * PAUSE).await;
            if world.is_over() {
                return;
            }
            let cloud = random.choose(&world.clouds).clone();
            let Some(set) = self.sign_next(&world, &cloud).await else { continue };
            // Faults strike between the two steps, and some sets are never committed.
            pause(&mut random, PAUSE / 8).await;
            let commit = Call::new(Method::PUT, &["v1", "signers"]).json(&set);
            if random.below(8) > 0 && world.port.call(&cloud, commit).await.is_ok() {
                world.note(NAME, &Note::Rotated { cloud, epoch: set.epoch, serial: set.serial });
            }
        }
    }

    async fn sign_next(&self, world: &World, cloud: &str) -> Option<SignerSet> {
        let prepare = Call::new(Method::POST, &["v1", "signers", "keys"]).json(&json!({}));
        let set: SignerSet = serde_json::from_value(world.port.call(cloud, prepare).await.ok()?).ok()?;
        let trust: TrustBundle = serde_json::from_slice(&world.port.trust()).ok()?;
        let set = set.signed_by(&trust.genesis.fed_id(), &world.port.root_key(cloud)?);
        world.port.keep_signer_set(&set);
        lock(&self.signed).push(set.clone());
        Some(set)
    }

    /// Keeps a certificate of the newest FINAL event of one cloud after another.
    async fn collect(self: Arc<Self>, world: Arc<World>) {
        let mut random = world.random(NAME, 2);
        while !world.is_over() && lock(&self.certificates).len() < MAX_CERTIFICATES {
            pause(&mut random, PAUSE).await;
            let by = random.choose(&world.clouds).clone();
            let listed = world.port.list(&by, Confirm::Auto).await.unwrap_or_default();
            let Some((id, _)) = listed.into_iter().rfind(|(_, seen)| seen.is_final()) else { continue };
            let event = Event { confirm: Confirm::Auto, id, payload: String::new() };
            if let Ok(Some(bytes)) = world.port.certificate(&by, &event).await {
                lock(&self.certificates).push((by, event.id, bytes));
            }
        }
    }

    /// A cloud may lose its state before any other has learned its last set. Then only the operator's trust bundle has that set.
    fn with_sets_of_lost_epochs(&self, served: &[u8]) -> Vec<u8> {
        let mut trust: TrustBundle = serde_json::from_slice(served).expect("a trust bundle");
        let is_lost =
            |set: &SignerSet| trust.openings.iter().any(|it| it.cloud == set.cloud && it.epoch_number() > set.epoch);
        let lost: Vec<Opening> =
            lock(&self.signed).iter().filter(|set| is_lost(set)).cloned().map(Opening::from).collect();
        trust.merge(lost);
        serde_json::to_vec(&trust).expect("a trust bundle has string keys")
    }
}

/// Whether each honest cloud holds a note of every other one's current set.
async fn are_in_use(world: &World) -> bool {
    let mut all: Vec<Signers> = Vec::new();
    for cloud in &world.clouds {
        let answer = world.port.call(cloud, Call::get(&["v1", "signers"])).await;
        all.extend(answer.ok().and_then(|answer| serde_json::from_value(answer).ok()));
    }
    let has_seen =
        |by: &Signers, of: &SignerSet| by.current.cloud == of.cloud || by.in_use.get(&of.cloud) == Some(&of.serial);
    all.len() == world.clouds.len() && all.iter().all(|by| all.iter().all(|of| has_seen(by, &of.current)))
}

fn check(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let (mut has_rotated, mut has_verified) = (false, false);
    for (_, note) in notes {
        match note {
            Note::Rotated { .. } => has_rotated = true,
            Note::Verified { refusal: None, .. } => has_verified = true,
            Note::Verified { by, id, refusal: Some(why) } => {
                return Verdict::Broken(format!(
                    "{by} issued a certificate of {id}, and the latest trust bundle refuses it: {why}"
                ));
            }
        }
    }
    Verdict::Holds.if_exercised(has_rotated && has_verified, "no key was rotated, or no certificate was issued")
}
