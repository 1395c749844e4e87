//! The state machine: the only place where commands change state. [`State::apply`] runs the same phases for every entry, in the same order.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, Hash, HolderId, LeaseId, RequestId, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut, Row};
use crate::base::rejection::{Rejection, reply};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use crate::command::Command;
use crate::command::{Entry, Reply};
use crate::domains::agents::{self, AgentRecord};
use crate::domains::leases::{self, Ballot, Change, Claim, Election, Lease, Look};
use crate::domains::tenants;
use crate::erasure;
use crate::finality::ledger::{self, InMemory, Ledger, Tx};
use crate::finality::mirrors::PeerLimits;
use crate::finality::{epochs, events, evidence};
use crate::parts::{Declarable, Domains, Fact};
use crate::register::driver::Wants;
use crate::register::{self, Effect};
use crate::replicas::Hashing;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::ops::Deref;
use std::time::Duration;

pub use crate::finality::ledger::MAX_TESTIMONY;

/// The number of replies that are cached to deduplicate retries by request id.
pub const MAX_REPLIES: usize = 1024;
/// The maximum number of events in a submission whose reply is cached.
pub const MAX_REMEMBERED_EVENTS: usize = 8;

type Replies = VecDeque<(RequestId, Result<Reply, Rejection>)>;

/// The row that holds the ledger's in-memory state and the cached replies to recent requests. Each flush to disk
/// rewrites it.
pub(crate) const IN_MEMORY: Table<Flushed> = Table::new(Prefix::InMemory);

#[derive(Serialize, Deserialize)]
pub(crate) struct Flushed(pub InMemory, pub Replies);

impl Record for Flushed {}

/// The result of applying one Raft entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    pub reply: Result<Reply, Rejection>,
    pub facts: Vec<Fact>,
}

/// The replicated state of one cloud: its ledger, its cached replies to recent requests, and its domains, such as the
/// register and the queues. It dereferences to the ledger for queries. Clones are independent, so model checking can
/// fork histories.
#[derive(Clone)]
pub struct State {
    pub(crate) ledger: Ledger,
    pub(crate) replies: Replies,
    pub(crate) domains: Domains,
}

impl Deref for State {
    type Target = Ledger;

    fn deref(&self) -> &Ledger {
        &self.ledger
    }
}

impl State {
    /// A cloud's initial state, before any Raft entry is applied.
    pub fn new(genesis: Genesis, me: CloudId, region: String) -> Self {
        let mut ledger = Ledger::new(genesis, me, region);
        register::own_tenants(ledger.fed()).into_iter().for_each(|tenant| ledger.put_tenant(tenant));
        Self { ledger, replies: VecDeque::new(), domains: Domains::default() }
    }

    /// Loads a cloud's state as it was last flushed to the key-value store. An empty store gives the initial state.
    pub fn load(genesis: Genesis, me: CloudId, region: String, records: &dyn Records) -> Result<Self, Fatal> {
        let mut state = Self::new(genesis, me, region);
        if let Some(Flushed(memory, replies)) = IN_MEMORY.get(records, &[])? {
            state.ledger.restore(memory);
            state.replies = replies;
        }
        state.ledger.load_tables(records)?;

        state.domains = Domains::load(records)?;
        if let Some(region) = state.domains.replicas.region() {
            state.ledger.replace_region(region.to_owned());
        }

        // Record the loaded state's checkpoint under Raft index 0. Until an entry changes the checkpoint, this node
        // then returns it for any Raft index for which the leader asks to have a checkpoint signed.
        state.ledger.remember_note(0);
        Ok(state)
    }

    /// Replaces the region that was given at the load, unless the Raft log has set one. All replicas of a cloud must have
    /// the same one before they apply their first entry.
    pub fn set_initial_region(&mut self, region: String) {
        if self.domains.replicas.region().is_none() {
            self.ledger.replace_region(region);
        }
    }

    /// Replaces the default limits between clouds. They are not stored, so this must follow each load.
    pub fn set_limits(&mut self, limits: PeerLimits) {
        self.ledger.replace_limits(limits);
    }

    /// The rows that persist the in-memory state. They must be flushed to disk together with the buffered writes to the
    /// key-value store and the id of the last applied Raft entry.
    pub fn hot_rows(&self) -> Vec<Row> {
        [IN_MEMORY.row(&[], &(self.ledger.memory(), &self.replies))]
            .into_iter()
            .chain(self.ledger.flushed_rows())
            .chain(self.domains.flushed_rows())
            .chain(self.ledger.unwritten_rows())
            .collect()
    }

    /// Applies one committed Raft entry. The same entries in the same order give the same state, facts and replies on
    /// every replica.
    pub fn apply(&mut self, index: u64, entry: &Entry, records: &mut dyn RecordsMut) -> Result<Applied, Fatal> {
        self.apply_buffered(index, entry, records).inspect(|_| self.write_buffered(records))
    }

    /// As [`Self::apply`], but keeps the changed records of the latest events in memory, because they will soon change
    /// again. Until [`Self::write_buffered`] they are among the [hot rows](Self::hot_rows), and supersede those in `records`.
    pub fn apply_buffered(
        &mut self,
        index: u64,
        entry: &Entry,
        records: &mut dyn RecordsMut,
    ) -> Result<Applied, Fatal> {
        if self.domains.replicas.hash().is_none() {
            return self.run_phases(index, entry, records);
        }
        let mut hashing = Hashing { records, sum: 0 };
        let applied = self.run_phases(index, entry, &mut hashing)?;
        self.domains.replicas.add(hashing.sum, self.ledger.memory().counts);
        Ok(applied)
    }

    fn run_phases(&mut self, index: u64, entry: &Entry, records: &mut dyn RecordsMut) -> Result<Applied, Fatal> {
        // Time comes only from the entry, so that every replica sees the same.
        self.ledger.advance_time(index, entry.at)?;

        // A retry must not be executed twice.
        if let Some(reply) = entry.request_id.and_then(|id| self.remembered(id)) {
            return Ok(Applied { reply, facts: Vec::new() });
        }

        // The later phases run even if the command is refused.
        let before = self.ledger.note_signature();
        let tx = Tx::new(&mut self.ledger, records);
        let mut phases = Phases { tx, domains: &mut self.domains, facts: Vec::new() };
        let reply = phases.execute(&entry.command)?;
        epochs::finish_recovery(&mut phases.tx)?;
        let changed = phases.settle(wall_time(&entry.command))?;
        phases.objects_changed(changed)?;
        let mut facts = phases.after_finality()?;

        self.remember(entry.request_id, &reply);
        if matches!(entry.command, Command::Erasure(_)) {
            self.forget_erased(&facts);
        }

        // The nodes sign only checkpoints of committed entries, and are told of each new one.
        if self.ledger.note_signature() != before {
            self.ledger.remember_note(index);
            facts.push(Fact::Ledger(ledger::Fact::NoteDue));
        }
        Ok(Applied { reply, facts })
    }

    /// Writes the records that [`Self::apply_buffered`] has kept in memory.
    pub fn write_buffered(&mut self, records: &mut dyn RecordsMut) {
        self.ledger.write_in_flight(records);
    }

    /// Prepares a dry run of changes, as if they were in a block with this timestamp and this version of the register
    /// rules.
    pub fn dry_run(&self, rules: u32, time: WallMillis) -> register::DryRun {
        register::DryRun::new(self.register(), &Declarable, Genesis::clone(self.genesis()), rules, time)
    }

    /// What this cloud lacks of the blocks that a peer has named, and of the items that the peer waits for.
    pub fn wants(&self, records: &dyn Records, peer: usize, announced: &[Hash]) -> Result<Wants, Fatal> {
        self.register().wants((self, records), &Declarable, peer, announced)
    }

    /// The ids of the requests whose replies are cached to deduplicate retries, oldest first.
    pub fn request_ids(&self) -> impl Iterator<Item = &RequestId> {
        self.replies.iter().map(|(id, _)| id)
    }

    fn remember(&mut self, id: Option<RequestId>, reply: &Result<Reply, Rejection>) {
        if let Some((id, reply)) = id.zip(to_remember(reply)) {
            if self.replies.len() == MAX_REPLIES {
                self.replies.pop_front();
            }
            self.replies.push_back((id, Ok(reply)));
        }
    }

    /// Drops cached replies about erased events, because their receipts contain unsalted hashes, and the usage that was
    /// read ahead from those events.
    fn forget_erased(&mut self, facts: &[Fact]) {
        let erased = facts.iter().filter_map(|fact| match fact {
            Fact::Erasure(erasure::Fact::EventErased { tag, .. }) => Some(*tag),
            _ => None,
        });
        let erased = BTreeSet::from_iter(erased);
        erased.iter().for_each(|tag| self.domains.billing.forget(tag));
        self.replies.retain(|(_, reply)| match reply {
            Ok(Reply::Submitted(receipts)) => !receipts.iter().flatten().any(|receipt| erased.contains(&receipt.tag)),
            _ => true,
        });
    }

    fn remembered(&self, id: RequestId) -> Option<Result<Reply, Rejection>> {
        let (_, reply) = self.replies.iter().rev().find(|(known, _)| *known == id)?;
        (*reply != Ok(Reply::Submitted(Vec::new()))).then(|| reply.clone())
    }
}

/// The working state of one Raft entry while it is being applied.
struct Phases<'a> {
    tx: Tx<'a>,
    domains: &'a mut Domains,
    facts: Vec<Fact>,
}

impl Phases<'_> {
    /// Lets the domain that owns the command (such as tenants or roles) apply it, then updates the ledger according to
    /// the facts that the command emitted.
    fn execute(&mut self, command: &Command) -> Result<Result<Reply, Rejection>, Fatal> {
        let from = self.facts.len();
        let reply = reply(command.execute(self.domains, &mut self.tx, &mut self.facts))?;
        if let Command::Queues(command) = command
            && self.domains.erasure.serial() > 0
        {
            self.domains.queues.note_erased(&mut self.tx, command)?;
        }
        self.facts[from..].iter().try_for_each(|fact| follow(&mut self.tx, fact))?;
        Ok(reply)
    }

    /// Recomputes event levels and advances the register. Returns the objects that changed.
    fn settle(&mut self, wall: Option<WallMillis>) -> Result<Vec<Effect>, Fatal> {
        register::settle(&mut self.domains.register, &mut self.tx, &Declarable, wall, &mut self.facts)
    }

    /// Passes each changed object to the domains, such as tenants, roles and queues. If an object conflicts with state
    /// that was created in this cloud alone, outside the register, that state is kept.
    fn objects_changed(&mut self, mut changed: Vec<Effect>) -> Result<(), Fatal> {
        Declarable::sort(&mut changed);
        for effect in changed {
            if let Some(command) = Declarable::command(&effect) {
                let from = self.facts.len();
                if let Err(refused) = reply(command.execute(self.domains, &mut self.tx, &mut self.facts))? {
                    let (kind, name, why) = (effect.id.kind.clone(), effect.id.name.clone(), refused.to_string());
                    self.facts.push(Fact::Register(register::Fact::ObjectNotHere { kind, name, why }));
                }
                self.facts[from..].iter().try_for_each(|fact| follow(&mut self.tx, fact))?;
            }
            self.domains.object_changed(&mut self.tx, &mut self.facts, &effect.id)?;
        }
        Ok(())
    }

    /// Stores the events that this Raft entry changed, lets domains such as the queues react to the events' levels, and
    /// returns all facts of the entry.
    fn after_finality(mut self) -> Result<Vec<Fact>, Fatal> {
        self.tx.write_changed();
        self.domains.after_finality(&mut self.tx, &mut self.facts)?;
        self.facts.extend(self.tx.facts.into_iter().map(Fact::Ledger));
        Ok(self.facts)
    }
}

/// The wall clock of the node that proposed this Raft command, if the command carries it. Only such a command can write
/// a new block, because a block needs a timestamp.
fn wall_time(command: &Command) -> Option<WallMillis> {
    match command {
        Command::Register(register::Command::Go { at } | register::Command::Order { at, .. }) => Some(*at),
        Command::Events(events::Command::Submit { created_at, .. }) => Some(*created_at),
        _ => None,
    }
}

/// Updates the ledger after a fact: loads a changed tenant, records a role's new holder as an event, or checks two
/// conflicting votes on a role for evidence.
fn follow(tx: &mut Tx<'_>, fact: &Fact) -> Result<(), Fatal> {
    match fact {
        Fact::Tenants(tenants::Fact::TenantPut { tenant }) => {
            if let Some(tenant) = tenants::find(tx.records, tenant)? {
                tx.ledger.put_tenant(tenant);
            }
        }
        Fact::Leases(leases::Fact::LeaseAcquired { tenant, lease, .. }) => {
            if let Some((content, at)) = leases::ledger_entry(tx.records, tenant, lease)? {
                events::note(tx, &content, at)?;
            }
        }
        Fact::Leases(leases::Fact::SplitBrain { votes: [one, other], .. }) => evidence::compare(tx, one, other)?,
        _ => {}
    }
    Ok(())
}

/// The reply to cache for a retry of the request, if any. A refusal is not cached, because a retry may succeed. The
/// reply to a large batch of events is cached as an empty placeholder, since each flush to disk writes the whole cache;
/// a retry of that batch is deduplicated by the events' keys.
fn to_remember(reply: &Result<Reply, Rejection>) -> Option<Reply> {
    match reply {
        Ok(Reply::Submitted(receipts)) if receipts.iter().any(Result::is_err) => None,
        Ok(Reply::Submitted(receipts)) if receipts.len() > MAX_REMEMBERED_EVENTS => Some(Reply::Submitted(Vec::new())),
        reply => reply.clone().ok(),
    }
}

/// Read-only queries of agents and roles.
impl State {
    pub fn agent(
        &self,
        records: &dyn Records,
        tenant: &TenantId,
        agent: &HolderId,
    ) -> Result<Option<AgentRecord>, Fatal> {
        agents::find(records, tenant, agent)
    }

    /// A tenant's agents, sorted by id.
    pub fn agents(&self, records: &dyn Records, tenant: &TenantId) -> Result<Vec<AgentRecord>, Fatal> {
        agents::all(records, tenant)
    }

    pub fn lease(&self, records: &dyn Records, tenant: &TenantId, lease: &LeaseId) -> Result<Option<Lease>, Fatal> {
        leases::find(records, tenant, lease)
    }

    /// A tenant's roles, sorted by name.
    pub fn leases(&self, records: &dyn Records, tenant: &TenantId) -> Result<Vec<Lease>, Fatal> {
        leases::all(records, tenant)
    }

    /// The latest `limit` entries of a role's history, the newest first.
    pub fn lease_history(&self, records: &dyn Records, lease: &Lease, limit: u64) -> Result<Vec<Change>, Fatal> {
        leases::history(records, lease, limit)
    }

    /// Tells a candidate when it may claim the role, and with which fencing token. See [`Lease::look`].
    pub fn look(&self, lease: &Lease, candidate: Option<&HolderId>, election: &Election, known_for: Duration) -> Look {
        lease.look(&self.cloud(), candidate, election, known_for)
    }

    /// Decides on the Raft leader whether a candidate's claim on the role gets this cloud's vote. See [`Lease::judge`].
    pub fn judge_claim(&self, lease: &Lease, claim: &Claim, known_for: Duration) -> Result<Option<Ballot>, Rejection> {
        lease.judge(&self.cloud(), claim, known_for)
    }

    /// The lowest fencing token that this cloud accepts for a new tenure of the role. See [`Lease::least_token`].
    pub fn least_token(&self, lease: &Lease) -> u64 {
        lease.least_token(&self.cloud())
    }
}
