//! A Byzantine cloud that votes without its confirmer, and sends forged decisions. It proposes decisions without a signature
//! directly to its Raft group, which trusts the proposer to have verified them. On their way out, forgeries take their place.

use super::Liar;
use super::tamper::{Done, Hands, Lying, Message, Tamperer, now};
use crate::history::What;
use crate::random::Random;
use crate::sim::cluster::{CLOUDS, Running};
use crate::sim::lane::Lane;
use crate::workload::confirmers::{NAME, Note, confirmer, draft, has_confirmers, key_of, number_of, sign, tenant};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::command::{Command, Reply};
use tercet_core::confirmers::{self, Decision, SignedDecision, Verdict};
use tercet_core::events::{self, Body, PackedBody, Submission};
use tercet_core::ids::{CloudId, FedId};
use tercet_core::signature::Signature;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;
use tercetd::federation::frames::{self, Answer};
use tokio::time::{Instant, timeout};

const NO_SIGNATURE: Signature = Signature([0; 64]);
/// The ids of the events that only the liar knows begin with this.
const UNKNOWN: &str = "unknown-";
const PROPOSAL: Duration = Duration::from_secs(2);

/// Until another lie begins, only [`forge`] changes the liar's messages.
struct NothingElse;

impl Lying for NothingElse {
    fn sends(&mut self, _: &mut Hands, _: &Lane, message: Message) -> Vec<(Duration, Message)> {
        vec![now(message)]
    }
}

impl Liar {
    /// Runs beside the seed's lie, and must begin before it.
    pub async fn vote_without_confirmer(&self, until: Instant) {
        if !has_confirmers(self.cluster.seed) {
            return;
        }
        let hands = Hands::new(&self.cluster, &self.cloud, &Done::default());
        let tamperer = Arc::new(Mutex::new(Tamperer { hands, lying: Box::new(NothingElse) }));
        self.cluster.seats_of(&self.cloud).iter().for_each(|seat| self.cluster.network.tamper(seat, tamperer.clone()));
        let (mut random, mut round) = (Random::new(self.cluster.seed, 93), 0);
        // Its successor is honest.
        while self.pause(&mut random, until).await && !self.monitor.honest().contains(&self.cloud) {
            let Some(leader) = self.cluster.leading(&self.cloud) else { continue };
            round += 1;
            if round % 4 == 0 {
                let content = draft(&format!("{UNKNOWN}{round}"), 0).content(&tenant()).expect("a valid draft");
                let items = vec![Submission { content, signature: None }];
                propose(&leader, Command::Events(events::Command::Submit { created_at: WallMillis(0), items })).await;
            }
            let Some(signed) = unsigned_decision(&leader) else { continue };
            let (id, decisions) = (signed.decision.event.id().to_owned(), vec![signed]);
            let decide = confirmers::Command::Decide { created_at: WallMillis(0), tenant: tenant(), decisions };
            if propose(&leader, Command::Confirmers(decide)).await == Some(Reply::Decided(vec![Ok(())])) {
                let note = serde_json::json!(Note::Forged { id });
                self.recorder.write(What::Noted { workload: NAME.into(), note });
            }
        }
    }
}

async fn propose(leader: &Running, command: Command) -> Option<Reply> {
    timeout(PROPOSAL, leader.core.replica.propose(None, command)).await.ok()?.ok()?.reply.ok()
}

/// A confirmation of the newest event that the cloud has not voted on, in the name of its confirmer.
fn unsigned_decision(leader: &Running) -> Option<SignedDecision> {
    let read = leader.core.replica.read(|view| {
        let (cloud, events) = (view.state.me().clone(), view.state.events(view.records, &tenant(), 0, usize::MAX)?);
        let named = confirmers::named(view.records, &tenant(), &cloud)?;
        Ok((cloud, named, events.into_iter().rfind(|(_, record)| view.state.is_waiting(record))))
    });
    let (cloud, named, waiting) = read.ok()?;
    let (account, (_, record)) = (named.first()?.to_string(), waiting?);
    let (event, tag, content_hash, key) = (record.key?.1, record.tag, record.contents[0], key_of(&account).public());
    let (verdict, reason, at) = (Verdict::Confirm, "by the liar".to_owned(), WallMillis(0));
    let decision = Decision { event, tag, content_hash, cloud, verdict, reason, account, at };
    Some(SignedDecision { decision, key, signature: NO_SIGNATURE })
}

/// Adds forgeries to each message that has a decision without a signature.
pub fn forge(hands: &Hands, message: &mut Message) {
    let bodies = match message {
        _ if !has_confirmers(hands.cluster.seed) => return,
        Message::Reply(frames::Reply::Chunk { chunk, .. }) => &mut chunk.bodies,
        Message::Reply(frames::Reply::Answer { answer: Answer::Bodies(bodies), .. }) => bodies,
        _ => return,
    };
    let mut forged = Vec::new();
    for Body { envelope, content, signature } in bodies.iter().filter_map(|packed| packed.unpack().ok()) {
        let unsigned = SignedDecision::read(&content, signature.as_ref()).filter(|it| it.signature == NO_SIGNATURE);
        for SignedDecision { decision, key, signature } in
            unsigned.map_or_else(Vec::new, |it| forgeries(&hands.fed, it))
        {
            let (content, signature) = (decision.content(&tenant()), Some(TenantSignature::Single { key, signature }));
            let content = content.expect("it was signed");
            forged.push(PackedBody::of(&Body { envelope: envelope.clone(), content, signature }));
        }
    }
    bodies.extend(forged);
}

/// All have valid signatures. The liar's vote covers the first, because a decision's content does not include the key.
fn forgeries(fed: &FedId, SignedDecision { decision, .. }: SignedDecision) -> Vec<SignedDecision> {
    if decision.event.id().starts_with(UNKNOWN) {
        return vec![sign(fed, decision)];
    }
    let unnamed = decision.clone().sign(fed, &tenant(), &key_of("a stranger")).expect("it was stored");
    let by = |cloud: &str, account: String| {
        sign(fed, Decision { cloud: CloudId::new(cloud).expect("a cloud's name"), account, ..decision.clone() })
    };
    let (own, others) = (decision.cloud.as_str(), CLOUDS.into_iter().filter(|it| *it != decision.cloud.as_str()));
    let mut all = vec![unnamed];
    // In another cloud's name: by the liar's confirmer, and by that cloud's first one, which is or was named.
    all.extend(others.flat_map(|cloud| [by(cloud, decision.account.clone()), by(cloud, confirmer(cloud, 0))]));
    all.extend(number_of(&decision.account).and_then(|it| it.checked_sub(1)).map(|old| by(own, confirmer(own, old))));
    all
}
