//! Gets from one peer what this cloud lacks of the blocks that the peer has named, and of the items that it waits for.
//! Each peer has its own task, so neither can delay what the other serves.

use super::changed;
use crate::peers::Shared;
use crate::peers::frames::{Answer, MAX_ASKED_TAGS, Question};
use crate::peers::replication::admission::{self, Refused, require};
use crate::peers::replication::verify::Verifier;
use crate::peers::requests::CloudRequest;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::events::PackedBody;
use tercet_core::ids::{CloudId, Hash, Tag};
use tercet_core::mirrors;
use tercet_core::ordering::BlockId;
use tercet_core::records::Fatal;
use tercet_core::register::MAX_CHANGES;
use tercet_core::register::driver::{self, AnyBlock, Input, MAX_PROVEN_VOTES, MAX_SENT_BLOCKS, ProvenVote, Wants};
use tokio::time::sleep;

/// How long something may be missing before it is asked for. Most of it is on its way in the logs. The pause doubles
/// while the same things stay missing.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(640);
/// The pause after a request for proofs of votes, which are costly to verify.
const VOTES_PAUSE: Duration = Duration::from_millis(160);
const ASK_TIMEOUT: Duration = Duration::from_secs(10);

struct Fetcher<'a> {
    shared: &'a Shared,
    cloud: &'a CloudId,
    verifier: Verifier,
}

pub(super) async fn run(shared: Arc<Shared>, cloud: CloudId) -> Result<(), Fatal> {
    let peer = shared.position_of(&cloud);
    let mut fetcher = Fetcher { shared: &shared, cloud: &cloud, verifier: Verifier::new(cloud.clone()) };
    let mut messages = shared.message_of(&cloud).subscribe();
    let mut steps = shared.replica.register_steps();

    let mut asked = Wants::default();
    let mut pause = FIRST_PAUSE;
    loop {
        let message = messages.borrow_and_update().clone();
        sleep(pause).await;

        // A convicted cloud could name any number of items. The other peer waits for those that matter.
        steps.mark_unchanged();
        let wants = shared.replica.read(|view| {
            let announced = message.filter(|_| !view.state.is_flagged(&cloud)).map(|message| message.announced());
            view.state.wants(view.records, peer, &announced.unwrap_or_default())
        })?;

        let is_repeated = wants == asked;
        asked = wants;
        if asked == Wants::default() {
            tokio::select! {
                biased;
                () = changed(&mut messages) => {}
                () = changed(&mut steps) => {}
            }
            pause = FIRST_PAUSE;
            continue;
        }

        // A cloud that catches up goes on at once.
        let has_gained = fetcher.blocks(asked.block).await | fetcher.listed(&asked.listed).await?;
        fetcher.announced(&asked.announced).await?;
        pause = match is_repeated {
            true => (pause * 2).clamp(FIRST_PAUSE, MAX_PAUSE),
            false if has_gained => Duration::ZERO,
            false => FIRST_PAUSE,
        };
        if !asked.items.is_empty() {
            fetcher.items(&asked.items).await?;
            pause = pause.max(VOTES_PAUSE);
        }
    }
}

impl Fetcher<'_> {
    /// Returns whether it has committed any, as does the next.
    async fn blocks(&self, wanted: Option<BlockId>) -> bool {
        let Some(mut wanted) = wanted else { return false };
        let Ok(above) = self.shared.replica.read(|view| Ok(view.state.register().sealed())) else { return false };
        let answer = self.shared.request(self.cloud, AskBlocks { from: wanted, above }, ASK_TIMEOUT).await;

        // Only a child's hash vouches for a block, so nothing else may reach the Raft log.
        let is_next = |block: &AnyBlock| block.id() == Some(std::mem::replace(&mut wanted, block.parent()));
        let blocks = Vec::from_iter(answer.into_iter().flatten().take_while(is_next));
        let peer = self.shared.position_of(self.cloud);
        !blocks.is_empty() && self.shared.order(Input::Blocks { peer, blocks }).await
    }

    async fn listed(&mut self, tags: &[Tag]) -> Result<bool, Fatal> {
        let mut has_gained = false;
        for tags in tags.chunks(MAX_ASKED_TAGS) {
            let Some(bodies) = self.ask_for_bodies(tags).await else { break };
            let bodies = self.verifier.listed_bodies(self.shared, bodies, tags).await?;
            has_gained |= !bodies.is_empty() && self.shared.order(Input::Listed(bodies)).await;
        }
        Ok(has_gained)
    }

    async fn announced(&mut self, tags: &[Tag]) -> Result<(), Fatal> {
        for tags in tags.chunks(MAX_ASKED_TAGS) {
            let Some(bodies) = self.ask_for_bodies(tags).await else { break };
            let bodies = self.verifier.bodies(self.shared, bodies).await?;
            if !bodies.is_empty() {
                // If this fails, the bodies are still missing in the next round.
                let ingest = Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies });
                let _ = self.shared.replica.propose_owned(ingest, Some(super::RETRY)).await;
            }
        }
        Ok(())
    }

    async fn items(&self, ids: &[Hash]) -> Result<(), Fatal> {
        let mut ids = ids[..ids.len().min(MAX_CHANGES)].to_vec();
        let Some(proofs) = self.shared.request(self.cloud, AskVotes(ids.clone()), ASK_TIMEOUT).await else {
            return Ok(());
        };

        let mut votes = Vec::new();
        for proof in proofs {
            votes.extend(self.shared.replica.read(|view| Ok(proof.verify(view.state, self.cloud)))?);
            tokio::task::consume_budget().await;
        }

        // The votes have usually come with the logs meanwhile.
        self.shared.replica.read(|view| {
            ids.retain(|id| !view.state.register().is_waiting(id));
            Ok(())
        })?;
        if !ids.is_empty() {
            self.shared.order(Input::Items { ids, votes }).await;
        }
        Ok(())
    }

    async fn ask_for_bodies(&self, tags: &[Tag]) -> Option<Vec<PackedBody>> {
        match self.shared.peer_status.link(self.cloud)?.ask(Question::Bodies(tags.to_vec())).await? {
            Answer::Bodies(bodies) => Some(bodies),
            _ => None,
        }
    }
}

/// Asks for a block, and for its ancestors above a height.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskBlocks {
    from: BlockId,
    above: u64,
}

impl CloudRequest for AskBlocks {
    const TOPIC: &'static str = "register/blocks";
    type Answer = Vec<AnyBlock>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    fn admit_answer(blocks: &mut Self::Answer) -> Result<(), Refused> {
        let size: usize = blocks.iter().map(|block| 1 + block.items().len()).sum();
        require(size <= MAX_SENT_BLOCKS + MAX_CHANGES, "too many blocks")
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Self::Answer {
        let found =
            shared.replica.read(|view| driver::ancestors(view.records, &self.from, self.above, MAX_SENT_BLOCKS));
        found.unwrap_or_default()
    }
}

/// Asks for proofs of the third cloud's votes on these proposals.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskVotes(Vec<Hash>);

impl CloudRequest for AskVotes {
    const TOPIC: &'static str = "register/votes";
    type Answer = Vec<ProvenVote>;

    fn admit(&mut self) -> Result<(), Refused> {
        require(self.0.len() <= MAX_CHANGES, "too many proposals")
    }

    fn admit_answer(votes: &mut Self::Answer) -> Result<(), Refused> {
        admission::keep(votes, MAX_PROVEN_VOTES, |it| admission::statement_fits(&it.vote) && it.signers.is_bounded());
        Ok(())
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        shared.replica.read(|view| driver::prove_votes(view.state, view.records, from, &self.0)).unwrap_or_default()
    }
}
