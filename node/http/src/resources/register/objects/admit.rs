//! Admission of changes. All clouds keep a stored change for ever, even one that the register refuses. So a change that is not an
//! administrator's is first executed on a scratch copy, and gets the register's own refusal before anything is stored.
//!
//! This node may lag behind a grant. A refusal is therefore final only once a quorum of clouds is known to be no further ahead.

use super::super::dry_runs;
use super::height;
use crate::Context;
use crate::error::Problem;
use crate::resources::domains::secrets;
use crate::resources::domains::values::expect_current;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use tercet_core::accounts::{self, AccountId};
use tercet_core::billing::invoices::CANCELLATION;
use tercet_core::events::Submission;
use tercet_core::ids::Hash;
use tercet_core::mutant;
use tercet_core::records::Fatal;
use tercet_core::register::change::{self, Change};
use tercet_core::register::{self, MAX_WAIT_MS, Progress, SECRETS, values};
use tercet_core::rejection::Code;
use tercet_core::rules::RULES;
use tercet_core::values::VALUE;
use tercetd_federation::domains::register_heights::{self, Heights};
use tercetd_host::mutex::lock;
use tokio::time::{Instant, timeout};

/// The most changes of one account that wait in this cloud. Administrators have no such limit, so they can always revoke an account.
pub const MAX_WAITING_OF_ACCOUNT: usize = 128;
/// How long this node tries to catch up with the other clouds' register height before it refuses a change.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The author of a change; `None` for a key that no account has.
type Author = Option<AccountId>;

#[derive(Default)]
pub struct Admissions {
    /// The number of changes of each author that this node is admitting or storing.
    under_way: Mutex<BTreeMap<Author, usize>>,
    /// The authors of waiting changes, so that each change is parsed once.
    authors: Mutex<BTreeMap<Hash, Author>>,
    /// The other clouds' heights, and when they were asked for. Concurrent refusals share one request.
    heights: tokio::sync::Mutex<Option<(Instant, Heights)>>,
}

/// Counts a change against its author's limit until it is dropped.
pub struct Slot<'a>(&'a Admissions, Author);

/// A change whose signatures are verified, with its event and those of its secrets and values.
pub struct Submitted {
    pub id: Hash,
    pub change: Change,
    pub items: Vec<Submission>,
}

impl Submitted {
    /// Refuses a change that must not be stored, and drops the secrets that an account sent without naming them.
    pub async fn admit<'a>(&mut self, context: &'a Context) -> Result<Option<Slot<'a>>, Problem> {
        let slot = match self.is_by_administrator(context)? {
            true => None,
            false => Some(self.take_slot(context)?),
        };
        if let Some(verdict) = self.stored_verdict(context)? {
            verdict?;
        } else if self.judge(context).is_err() {
            // A node that lags would report a conflict with the version that the author has just read.
            if self.change.operations.iter().any(|operation| operation.kind == VALUE) {
                expect_current(context).await?;
            }
            let is_current = catch_up(context).await?;
            self.judge(context).map_err(|refusal| if is_current { refusal } else { unconfirmed(context, refusal) })?;
        }
        if slot.is_some() {
            let named = BTreeSet::from_iter(self.secrets(context)?.into_iter().map(|named| named.to_string()));
            self.items.retain(|item| item.content.key.source() != SECRETS || named.contains(item.content.key.id()));
        }
        Ok(slot)
    }

    /// Whether an administrator or a root quorum signed the change. A newly named administrator counts too, because
    /// only the cloud that writes the block can tell whether the appointment has taken effect.
    fn is_by_administrator(&self, context: &Context) -> Result<bool, Fatal> {
        context.api.replica.read(|view| {
            let named = accounts::administrators(view.records)?.at(u64::MAX);
            Ok(accounts::by_key(view.records, &self.change.key)?.is_some_and(|(id, _)| named.contains(&id))
                || register::is_signed_by_roots(view.records, &self.change, view.state.genesis())?)
        })
    }

    fn take_slot<'a>(&self, context: &'a Context) -> Result<Slot<'a>, Problem> {
        let admissions = &context.changes;
        let author = context.api.replica.read(|view| accounts::by_key(view.records, &self.change.key))?;
        let slot = Slot(admissions, author.map(|(id, _)| id));
        let under_way = *lock(&admissions.under_way).entry(slot.1.clone()).and_modify(|it| *it += 1).or_insert(1);
        let mut waiting: BTreeSet<Hash> =
            context.api.replica.read(|view| Ok(view.state.register().waiting_ids().copied().collect()))?;
        // A retried change does not count against the limit twice.
        waiting.remove(&self.id);
        if under_way + waiting.len() <= MAX_WAITING_OF_ACCOUNT
            || under_way + admissions.count(context, &waiting, &slot.1)? <= MAX_WAITING_OF_ACCOUNT
        {
            return Ok(slot);
        }
        let detail = format!(
            "an account may have at most {MAX_WAITING_OF_ACCOUNT} changes that are not in force yet; retry when some of them are"
        );
        Err(Problem::new(Code::QuotaExceeded, detail))
    }

    /// Checks whether the register would accept the change, according to this node's state.
    fn judge(&self, context: &Context) -> Result<(), Problem> {
        // The same change may have arrived through another cloud meanwhile. A dry run then conflicts with that copy, so
        // the stored copy's verdict replaces the refusal.
        self.judge_new(context).or_else(|refusal| self.stored_verdict(context)?.unwrap_or(Err(refusal)))
    }

    /// Returns the verdict on a change that this cloud has already stored, or `None` if it has not stored it.
    fn stored_verdict(&self, context: &Context) -> Result<Option<Result<(), Problem>>, Fatal> {
        context.api.replica.read(|view| {
            Ok(match view.state.register().progress(view.records, &self.id)? {
                Some(Progress::Waiting) => Some(Ok(())),
                Some(Progress::Done(outcome)) => Some(outcome.result.map(drop).map_err(Problem::from)),
                None => register::written(view.state, view.records, &self.id)?.map(|_| Err(expired())),
            })
        })
    }

    fn judge_new(&self, context: &Context) -> Result<(), Problem> {
        let replica = &context.api.replica;
        for item in &self.items {
            let key = item.signature.as_ref().map_or(&self.change.key, |signature| signature.key());
            replica.read(|view| register::admits(view.records, view.state.genesis(), &item.content, key))??;
        }
        // Only the dry run compares a cancellation with the invoices.
        let cancels = self.change.operations.iter().any(|operation| operation.kind == CANCELLATION);
        if (cancels || !self.is_by_administrator(context)?) && !mutant!(ChangeStoredUnjudged) {
            let changes = std::slice::from_ref(&self.change);
            let refusals = dry_runs::execute(replica, changes, context.api.env.wall.now())?;
            if let Some(refusal) = refusals.into_iter().flatten().next() {
                return Err(refusal.into());
            }
        }
        let carried = BTreeSet::from_iter(self.items.iter().map(|item| &item.content.key));
        for named in self.secrets(context)?.iter().filter(|named| !carried.contains(&change::key(SECRETS, named))) {
            if replica.read(|view| values::declared_key(view.state, view.records, named))?.is_none() {
                let detail = format!("the change names the secret {named}, which was never sent; add it to `secrets`");
                return Err(Problem::new(Code::MissingReference, detail));
            }
        }
        secrets::expect_values(context, &self.change, carried.into_iter().find(|key| values::is_value(key)))
    }

    fn secrets(&self, context: &Context) -> Result<Vec<Hash>, Fatal> {
        let now = context.api.env.wall.now();
        Ok(context.api.replica.read(|view| Ok(view.state.dry_run(RULES, now)))?.secrets(&self.change))
    }
}

impl Admissions {
    /// How many of the waiting changes are this author's.
    fn count(&self, context: &Context, waiting: &BTreeSet<Hash>, author: &Author) -> Result<usize, Fatal> {
        let mut authors = lock(&self.authors);
        authors.retain(|id, _| waiting.contains(id));
        for id in waiting {
            if !authors.contains_key(id) {
                let found = context.api.replica.read(|view| {
                    let change = register::written(view.state, view.records, id)?;
                    change.map_or(Ok(None), |change| accounts::by_key(view.records, &change.key))
                })?;
                authors.insert(*id, found.map(|(id, _)| id));
            }
        }
        Ok(authors.values().filter(|of| of.is_some() && *of == author).count())
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut under_way = lock(&self.0.under_way);
        if let Some(count) = under_way.remove(&self.1).filter(|count| *count > 1) {
            under_way.insert(self.1.take(), count - 1);
        }
    }
}

/// Waits briefly for the blocks that other clouds have executed. Returns whether this node has caught up with a quorum
/// of clouds.
async fn catch_up(context: &Context) -> Result<bool, Fatal> {
    let (arrived, replica) = (Instant::now(), &context.api.replica);
    let heights = {
        let mut latest = context.changes.heights.lock().await;
        if latest.as_ref().is_none_or(|(asked, _)| *asked < arrived) {
            *latest = Some((Instant::now(), register_heights::of_others(&context.api.federation.shared).await));
        }
        latest.as_ref().map(|(_, heights)| heights.clone()).unwrap_or_default()
    };
    let (highest, own) = (heights.iter().map(|(_, it)| *it).max(), || replica.read(|view| Ok(height(&view))));
    let mut applied = replica.applied();
    let reached = async { while own().is_ok_and(|own| Some(own) < highest) && applied.changed().await.is_ok() {} };
    let _ = timeout(CATCH_UP, reached).await;
    let (own, genesis) = (own()?, &context.api.directory.genesis);
    let level = heights.iter().filter(|(_, height)| *height <= own).map(|(cloud, _)| cloud);
    Ok(genesis.is_quorum(genesis.set(level.chain([&context.cloud]))) || mutant!(LaggingCloudRefuses))
}

fn unconfirmed(context: &Context, refusal: Problem) -> Problem {
    let detail = format!(
        "cloud {} is behind the others or cannot reach them; ask another cloud. By its own state it would answer {}: {}",
        context.cloud, refusal.code, refusal.detail
    );
    Problem::new(Code::NoLeader, detail)
}

/// The error for an expired change. A cloud that received the change later may still list it in a block.
fn expired() -> Problem {
    let detail = format!(
        "the change has expired: a secret or value that it names did not arrive within {} minutes, or its key no longer \
         counts; sign a new change",
        MAX_WAIT_MS / 60_000
    );
    Problem::new(Code::ChangeVoid, detail).after_start()
}
