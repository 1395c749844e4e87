//! The cloud's initial region. `apply` puts it into every envelope until a Raft entry sets another, so all nodes must use the same
//! one, also when they replay the log years later. A node records it at its first start, and takes it from a member that has.

use super::metadata::Metadata;
use super::network::call;
use super::snapshot::{MemberAnswer, MemberRequest};
use super::{Replica, Shared};
use futures::future::join_all;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::mutant;
use tercetd_host::mutex::lock;
use tercetd_host::peer::Method;

const ASK_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(200);

impl Replica {
    /// The region in this node's cluster.toml.
    pub fn configured_region(&self) -> &str {
        &self.inner.shared.configured_region
    }

    /// Whether a majority of the voters has that region too. A typo at one node must not relabel its cloud's events.
    pub async fn majority_has_region(&self) -> bool {
        let (shared, voters) = (&self.inner.shared, self.voters());
        let has_region = async |voter: &NodeId| {
            if *voter == shared.known.node {
                return true;
            }
            let answer =
                call(&shared.peers, voter, Method::RaftSnapshot, &MemberRequest::ConfiguredRegion, ASK_TIMEOUT);
            matches!(answer.await, Ok(MemberAnswer::Region { region, .. }) if region == shared.configured_region)
        };

        let answers = join_all(Vec::from_iter(voters.iter().map(&has_region))).await;
        2 * answers.into_iter().filter(|has| *has).count() > voters.len()
    }
}

/// Uses the recorded region. After an edit of cluster.toml, the leader changes the region by a Raft entry.
pub fn resume(shared: &Shared, mut metadata: Metadata) -> anyhow::Result<()> {
    let configured = &shared.configured_region;
    if *configured != metadata.configured_region && !mutant!(RegionFromConfiguration) {
        metadata.configured_region.clone_from(configured);
        metadata.save(&*shared.store.log)?;
    }
    adopt(shared, metadata.initial_region);
    Ok(())
}

/// Finds and records the region at this node's first start. A node that has applied entries before may fall back on its own
/// configuration. One that `must_ask` waits for the members instead.
pub async fn record(shared: &Shared, must_ask: bool) -> anyhow::Result<()> {
    if shared.initial_region.get().is_some() {
        return Ok(());
    }
    let configured_region = shared.configured_region.clone();
    let initial_region = loop {
        match ask_members(shared).await {
            Some(Found::Recorded(region)) => break region,
            Some(Found::New(region)) if must_ask => break region,
            None if must_ask => tokio::time::sleep(RETRY).await,
            _ => break configured_region.clone(),
        }
    };
    if initial_region != configured_region {
        tercetd_host::warn!(
            "`region` in cluster.toml is {configured_region:?}, but this cloud began with {initial_region:?}; give all its nodes the \
             same value"
        );
    }

    let metadata = Metadata { initial_region, configured_region, ..Metadata::default() };
    metadata.save(&*shared.store.log)?;
    adopt(shared, metadata.initial_region);
    Ok(())
}

fn adopt(shared: &Shared, region: String) {
    let region = if mutant!(RegionFromConfiguration) { shared.configured_region.clone() } else { region };
    lock(&shared.store.region).clone_from(&region);
    shared.store.write().state.set_initial_region(region.clone());
    // Only one of `resume` and `record` gets here.
    let _ = shared.initial_region.set(region);
}

enum Found {
    Recorded(String),
    /// No member has recorded one, and this is the configuration of the first by name.
    New(String),
}

/// Returns `None` while a silent member may have the answer.
async fn ask_members(shared: &Shared) -> Option<Found> {
    let others = shared.known.others();
    let ask = |member| call(&shared.peers, member, Method::RaftSnapshot, &MemberRequest::Region, ASK_TIMEOUT);
    let answers = join_all(others.iter().map(ask)).await;

    let mut first = (&shared.known.node, shared.configured_region.clone());
    let mut has_silent = false;
    for (member, answer) in others.iter().zip(answers) {
        match answer {
            Ok(MemberAnswer::Region { region, is_recorded: true }) => return Some(Found::Recorded(region)),
            Ok(MemberAnswer::Region { region, .. }) => first = first.min((member, region)),
            Ok(_) | Err(_) => has_silent = true,
        }
    }
    (!has_silent).then_some(Found::New(first.1))
}

pub fn answer(shared: &Shared) -> MemberAnswer {
    let recorded = shared.initial_region.get();
    let region = recorded.unwrap_or(&shared.configured_region).clone();
    MemberAnswer::Region { region, is_recorded: recorded.is_some() }
}
