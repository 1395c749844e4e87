//! Starts a replica. The contents of its disk determine the steps that the replica takes before it joins its Raft
//! group:
//!
//! - The applied state and the Raft log are present: the replica starts.
//! - The state is lost and the log does not go back far enough: the replica fetches a snapshot first. In a group of
//!   one, the checkpoint file has already restored the state (`checkpoint.rs`).
//! - The log is empty. Either the group is new, or the disk was lost along with the node's votes and acknowledged
//!   entries. The node cannot tell which, so it asks *all* other members. If none has an entry beyond the first,
//!   nothing was ever committed: the group is new, and its first member initialises it (always with the same first
//!   entry and ID). Otherwise the node adopts the highest vote that any member knows, and neither votes nor campaigns
//!   until it has applied everything they have. That is safe because every entry it once acknowledged is also on one of
//!   them.
//! - The node joins a running cloud. It waits for a member list that names it, and never initialises a group. While it is
//!   a learner, the leader's answer replaces those of all other members.

use super::apply::{Applier, Store};
use super::log_store::{LogStore, off_worker};
use super::network::{Network, call};
use super::reverted::{ASKS, CONTRADICTED, CONTRADICTION};
use super::snapshot::{self, MemberAnswer, MemberRequest};
use super::types::{LogId, Raft, position, saved_vote};
use super::{Shared, divergence, region, starting};
use anyhow::{Context, anyhow, bail};
use futures::future;
use openraft::SnapshotPolicy;
use openraft::errors::{InitializeError, RaftError};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::mutant;
use tercetd_host::mutex::lock;
use tercetd_host::peer::Method;
use tercetd_storage::wal::{self, Done, Log, Position, SavedVote};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The maximum number of entries in one message to a follower, and in one write to the Raft log.
const MESSAGE_ENTRIES: u64 = 512;
const APPEND_ENTRIES: u64 = 1024;
/// The capacity of openraft's request and notification channels.
const QUEUE: u64 = 16_384;
/// How long a member may be silent while it fetches a Raft snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const TELL_EVERY: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);
/// The smallest gap between openraft's heartbeat interval and its election timeouts, which must differ.
const TICK: Duration = Duration::from_millis(1);

/// Advice on recovering from a damaged Raft log. Following it discards data, so it must never be given for an I/O
/// error.
pub const DAMAGED_LOG: &str = "In a cloud of several nodes, move this node's raft and state directories away, and it fetches \
                           both from the others. A cloud of one node has no other copy: move them away and run \
                           `tercetd renew` to recover what the other clouds hold, with --from-backup if you \
                           have a backup";
const IO_ERROR: &str = "Leave the log in place, fix the disk or the permissions, and start the node again";

/// Returns the error for a Raft log in `dir` that cannot be opened, with advice that fits the cause.
pub fn cannot_open_log(dir: &Path, error: &io::Error) -> anyhow::Error {
    let dir = dir.display();
    if wal::is_damage(error) {
        anyhow!("the Raft log in {dir} is damaged: {error}. {DAMAGED_LOG}")
    } else if error.kind() == io::ErrorKind::WouldBlock {
        anyhow!("the Raft log in {dir} is in use by another process: {error}. Stop that process first")
    } else {
        anyhow!("cannot open the Raft log in {dir} because of an I/O error: {error}. {IO_ERROR}")
    }
}

pub fn config(shared: &Shared) -> anyhow::Result<openraft::Config> {
    let alone = shared.is_alone();
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    // The configured election timeouts count from the leader's last heartbeat. openraft first waits for its leader
    // lease, which equals its maximum election timeout, and only then for an election timeout. So openraft is given the
    // configured timeouts minus that lease.
    let election_max = (shared.election_max / 2).max(shared.heartbeat + 2 * TICK);
    let election_min = shared.election_min.saturating_sub(election_max).max(shared.heartbeat + TICK);
    let config = openraft::Config {
        cluster_name: "tercet".into(),
        heartbeat_interval: millis(shared.heartbeat),
        election_timeout_min: millis(election_min),
        election_timeout_max: millis(election_max),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        max_payload_entries: MESSAGE_ENTRIES,
        max_append_entries: Some(APPEND_ENTRIES),
        api_channel_size: Some(QUEUE),
        notification_channel_size: Some(QUEUE),
        // A one-node Raft group takes no Raft snapshots. It purges only the log entries that its checkpoint file
        // covers.
        snapshot_policy: if alone {
            SnapshotPolicy::Never
        } else {
            SnapshotPolicy::LogsSinceLast(shared.retention.snapshot_entries)
        },
        // openraft never purges the log by itself; `retention.rs` does that.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // Otherwise a restarted leader would campaign at once, even if `enable_elect` forbids it (`starting.rs`).
        enable_leader_restore: Some(false),
        // By default, the leader does not accept that a follower's Raft log has shrunk. `reverted.rs` allows one
        // exception at a time, after a follower that lost entries has stopped voting.
        allow_log_reversion: Some(false),
        enable_elect: starting::may_campaign(shared),
        backoff: Some("50ms 100ms 200ms ...1s".into()),
        ..openraft::Config::default()
    };
    config.validate().context("the Raft timers are inconsistent; check [raft] in cluster.toml")
}

/// The recovery steps that this replica needs before it joins its Raft group.
pub struct Plan {
    /// Set if the applied state is lost: the replica must fetch a Raft snapshot that reaches at least this log
    /// position.
    pub needs_state: Option<Position>,
    /// The entry at which the state was found to differ from the majority's, if that is why it is gone.
    pub diverged_at: Option<LogId>,
    pub empty_log: bool,
    /// Whether the Raft log lacks entries that this node has acknowledged.
    pub reverted: bool,
}

impl Plan {
    /// Whether the replica needs an answer from other members before it can start Raft.
    pub fn needs_others(&self) -> bool {
        self.needs_state.is_some() || self.empty_log || self.reverted
    }
}

pub fn plan(store: &Store, log: &dyn Log, alone: bool, diverged_at: Option<LogId>) -> anyhow::Result<Plan> {
    let (stored, state) = (store.stored(), log.state());
    if state.mark == Some(CONTRADICTED) {
        bail!("{CONTRADICTION}");
    }
    let applied = stored.applied.as_ref().map(position);
    let empty_log = state.last.is_none() && state.vote.is_none();
    // A Raft log that ends before the applied state has lost entries, unless the state came from a snapshot or the log
    // is marked as that of a member that is still catching up.
    if !empty_log && state.last < applied && stored.applied != stored.installed && state.mark.is_none() {
        bail!(
            "the Raft log ends at {:?}, but entries up to {:?} are applied: it lost acknowledged entries. {DAMAGED_LOG}",
            state.last.map(|last| last.index),
            applied.map(|applied| applied.index),
        );
    }
    let needs_state = state.purged.filter(|purged| applied < Some(*purged)).max(diverged_at.as_ref().map(position));
    if alone && needs_state.is_some() {
        bail!("the applied state is lost, and the Raft log does not go back far enough to rebuild it. {DAMAGED_LOG}");
    }
    let has_checkpoint = store.sessions.spool_dir.as_deref().is_some_and(super::checkpoint::exists);
    if alone && empty_log && (applied.is_some() || has_checkpoint) {
        bail!("the Raft log is missing, although there is applied state or a checkpoint. {DAMAGED_LOG}");
    }
    Ok(Plan { needs_state, diverged_at, empty_log, reverted: state.mark == Some(ASKS) })
}

/// Carries out the recovery steps that this node needs at startup, such as fetching a lost state, and starts Raft.
pub async fn run(shared: &Arc<Shared>, plan: Plan) -> anyhow::Result<Raft> {
    if let Some(purged) = plan.needs_state {
        match plan.diverged_at {
            Some(entry) => divergence::repair(shared, entry, fetch_state(shared, purged)).await?,
            None => fetch_state(shared, purged).await,
        }
        starting::ask_members(shared).await;
    }
    let (id, alone) = (own_id(shared).await, shared.is_alone());
    let mut initialise = alone && plan.empty_log;
    if initialise && shared.known.founders().is_none() {
        bail!("the Raft log is missing, although this cloud has run before. {DAMAGED_LOG}");
    }
    if (plan.empty_log || plan.reverted) && !alone {
        let found = find_group(shared).await;
        region::record(shared, true).await?;
        match found {
            Found::NewGroup => initialise = id == 1,
            Found::Group { .. } if mutant!(WipedNodeVotesAtOnce) => {}
            Found::Group { vote, last } => rejoin(shared, vote, last).await?,
        }
    }
    region::record(shared, false).await?;
    if let Some(target) = shared.store.log.state().mark {
        shared.may_vote.store(false, Ordering::SeqCst);
        tercetd_host::warn!(
            upto = target.index,
            "this node is new to its cloud, or lost its log: it does not vote until it has caught up"
        );
    }
    cut_lost_tail(shared).context("cannot truncate the Raft log")?;
    let applier = Applier { store: shared.store.clone() };
    let network = Network { peers: shared.peers.clone(), store: shared.store.clone(), shared: Arc::downgrade(shared) };
    let log = LogStore::new(shared.store.log.clone()).counting(shared.writes.clone());
    let mut told = JoinSet::new();
    told.spawn(tell_progress(shared.store.clone()));
    let started = Raft::new(id, Arc::new(config(shared)?), network, log, applier).await;
    drop(told);
    let needs_upgrade = shared.store.read().needs_upgrade;
    let raft = match started {
        Ok(raft) => raft,
        Err(error) => match shared.store.read().unusable.clone() {
            Some(why) if needs_upgrade => bail!("{why}"),
            // The Raft log is readable, but its entries do not continue the stored state.
            Some(why) => bail!("{}", shared.store.engine.condemn(&why)),
            // openraft reports the cause only as text, so an I/O error cannot be told from a damaged log here.
            None => bail!(
                "cannot start Raft: {error}. If that is an I/O error: {IO_ERROR}. Only if the log is damaged: {DAMAGED_LOG}"
            ),
        },
    };
    if let Some(members) = shared.known.founders().filter(|_| initialise) {
        match raft.initialize(members).await {
            // `NotAllowed` means that the group is initialised already.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(error).context("initialising the Raft group"),
        }
    }
    Ok(raft)
}

/// Waits until a list of the cloud's members names this node, and returns the node's Raft id.
async fn own_id(shared: &Shared) -> u64 {
    loop {
        let (changed, stored) = (shared.known.changed(), shared.store.stored().membership);
        if let Some(id) = shared.known.id(&stored) {
            return id;
        }
        tercetd_host::info!(
            "this node is not a member yet; it waits for `tercet member add` or `tercet member replace`"
        );
        changed.await;
    }
}

/// Logs the progress of the replay at startup. Raft reapplies every entry that the stored state lacks, which may be the
/// whole log.
async fn tell_progress(store: Arc<Store>) {
    loop {
        tokio::time::sleep(TELL_EVERY).await;
        let (applied, last) = (*store.applied.borrow(), store.log.state().last.map_or(0, |last| last.index));
        tercetd_host::info!(applied, last, "replaying the Raft log; this node joins its cloud when that is done");
    }
}

/// Truncates the uncommitted tail of the Raft log if a fetched snapshot has superseded that tail. openraft refuses to
/// start with a log that ends in an earlier term than the applied state, but at the same or a higher index.
fn cut_lost_tail(shared: &Shared) -> io::Result<()> {
    let log = &shared.store.log;
    let (state, applied) = (log.state(), shared.store.stored().applied.as_ref().map(position));
    match state.last.zip(applied) {
        Some((last, applied)) if last < applied && last.index >= applied.index => {
            off_worker(log.blocks(), || log.truncate_after(state.committed.max(state.purged)))
        }
        _ => Ok(()),
    }
}

/// Lets a node that lost its Raft log vote and campaign again, once it has applied entries up to the catch-up position
/// that is saved with its log (`mark`). By voting earlier, the node could help elect a leader that lacks committed
/// entries.
pub async fn watch_rejoin(shared: Arc<Shared>) {
    let Some(target) = shared.store.log.state().mark else { return };
    let mut applied = shared.store.applied.subscribe();
    loop {
        let caught_up = shared.store.read().applied.as_ref().map(position) >= Some(target);
        if caught_up {
            break;
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
    if let Err(error) = durably(|done| shared.store.log.save_mark(None, done)).await {
        return shared.store.fail(format!("the Raft log cannot be written: {error}"));
    }
    tercetd_host::info!("this node has caught up and votes again");
    shared.may_vote.store(true, Ordering::SeqCst);
    starting::update_campaigning(&shared);
}

pub async fn durably(write: impl FnOnce(Done) -> io::Result<()>) -> io::Result<()> {
    let (tell, told) = oneshot::channel();
    write(Done::new(move |result| drop(tell.send(result))))?;
    told.await.map_err(|_| io::Error::other("the log stopped"))?
}

enum Found {
    NewGroup,
    Group { vote: Option<SavedVote>, last: Position },
}

/// Asks the other members for their Raft votes and log positions, which bound the votes and acknowledgements that this
/// node may have lost with its log. Starts over when the cloud's member list changes, so removing a dead member
/// unblocks this node.
async fn find_group(shared: &Shared) -> Found {
    let found = loop {
        tokio::select! {
            biased;
            () = shared.known.changed() => {}
            found = ask_leader(shared), if shared.known.has_joined() => break found,
            found = ask_all(shared) => break found,
        }
    };
    lock(&shared.unheard).clear();
    found
}

/// Returns the leader's Raft vote and last log position, once the leader confirms that this node is a learner.
async fn ask_leader(shared: &Shared) -> Found {
    loop {
        let ask = |member: NodeId| {
            Box::pin(async move {
                call(&shared.peers, &member, Method::RaftSnapshot, &MemberRequest::Learner, ASK_TIMEOUT).await
            })
        };
        let asked: Vec<_> = shared.known.others().into_iter().map(ask).collect();
        if !asked.is_empty()
            && let Ok((MemberAnswer::Status { vote, last: Some(last) }, _)) = future::select_ok(asked).await
        {
            return Found::Group { vote: vote.as_ref().map(saved_vote), last: position(&last) };
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Asks every other member for its Raft vote and last log position, and waits until all have answered.
async fn ask_all(shared: &Shared) -> Found {
    let unheard = || lock(&shared.unheard);
    let others = shared.known.others();
    *unheard() = others.iter().cloned().collect();
    let answers = future::join_all(others.iter().map(async |member| {
        let answer = ask(shared, member).await;
        unheard().remove(member);
        answer
    }));
    let (mut vote, mut last) = (None, None);
    for (its_vote, its_last) in answers.await {
        vote = vote.max(its_vote);
        last = last.max(its_last);
    }
    match last {
        Some(last) if last.index > 0 => Found::Group { vote, last },
        _ => Found::NewGroup,
    }
}

async fn ask(shared: &Shared, member: &NodeId) -> (Option<SavedVote>, Option<Position>) {
    let mut warned = false;
    loop {
        match call(&shared.peers, member, Method::RaftSnapshot, &MemberRequest::Status, ASK_TIMEOUT).await {
            Ok(MemberAnswer::Status { vote, last }) => {
                if last.is_some_and(|last| last.index > 0) && learn_members(shared, member).await {
                    // The cloud's member list has changed, so wait here until `find_group` cancels this call and asks
                    // the new members for their Raft log positions.
                    std::future::pending::<()>().await;
                }
                return (vote.as_ref().map(saved_vote), last.as_ref().map(position));
            }
            Ok(_) => tercetd_host::warn!(%member, "unexpected response"),
            Err(error) if !warned => {
                tercetd_host::info!(%member, %error, "this node's log is empty: waiting until every other member has answered once");
                warned = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Fetches the member lists that `member` holds, and merges them into this node's. Returns whether any list was newer.
async fn learn_members(shared: &Shared, member: &NodeId) -> bool {
    let Some(members) = &shared.known.members else { return false };
    let before = members.versions();
    if let Ok(MemberAnswer::Lists(lists)) =
        call(&shared.peers, member, Method::RaftSnapshot, &MemberRequest::Lists, ASK_TIMEOUT).await
        && let Err(error) = members.merge(lists)
    {
        shared.store.fail(format!("the member lists cannot be stored: {error}"));
    }
    members.versions() != before
}

async fn rejoin(shared: &Shared, vote: Option<SavedVote>, last: Position) -> anyhow::Result<()> {
    let log = &shared.store.log;
    // The mark (the log position to catch up to before voting) is written before the Raft vote. After a crash, a log
    // with a vote and no mark would look like that of a member that lost nothing, and the node would vote too early.
    durably(|done| log.save_mark(Some(last), done)).await.context("writing the Raft log")?;
    if let Some(vote) = vote.filter(|vote| Some(*vote) > log.state().vote) {
        durably(|done| log.save_vote(vote, done)).await.context("writing the Raft log")?;
    }
    Ok(())
}

/// Fetches a Raft snapshot from any member whose state reaches `purged`, the position after which this node's log
/// begins. Retries until a fetch succeeds.
async fn fetch_state(shared: &Arc<Shared>, purged: Position) {
    let mut attempt = 0u32;
    loop {
        for member in &shared.known.others() {
            match fetch_from(shared, member, purged).await {
                Ok(upto) => {
                    shared.alerts.clear("node.snapshot", "fetch-fails");
                    return tercetd_host::info!(%member, upto = upto.map(|id| id.index), "the lost state was fetched");
                }
                Err(error) if attempt.is_multiple_of(20) => {
                    let message =
                        format!("this node lost its applied state and cannot fetch it from {member} yet: {error}");
                    tercetd_host::error!("{message}");
                    shared.alerts.raise("node.snapshot", "fetch-fails", tercet_core::alerts::Severity::High, message);
                }
                Err(_) => {}
            }
        }
        attempt += 1;
        tokio::time::sleep(RETRY).await;
    }
}

async fn fetch_from(shared: &Arc<Shared>, member: &NodeId, purged: Position) -> anyhow::Result<Option<LogId>> {
    let opened = call(&shared.peers, member, Method::RaftSnapshot, &MemberRequest::Open, ASK_TIMEOUT).await?;
    let MemberAnswer::Opened { session, applied } = opened else { bail!("an unexpected answer") };
    anyhow::ensure!(
        applied.as_ref().map(position) >= Some(purged),
        "its flushed state is older than the start of this log"
    );
    let fetched = snapshot::fetch(&shared.peers, &shared.store, member, session).await?;
    snapshot::install(&shared.store, &fetched.meta, fetched.snapshot).await?;
    Ok(fetched.meta.last_log_id)
}
