//! Applies submissions, bodies from other clouds and operators' confirmations, and casts this cloud's vote. A cloud
//! votes on each key only once; to get a different outcome, submit a new event that supersedes it.

use super::repeats::repeat_vote;
use super::{BodyRef, Command, EventRecord, Level, MAX_SUBMIT, Marks, PackedBody, Receipt, RecordedVote, Submission};
use crate::base::content::{Content, Envelope, MAX_LOGICAL_CLOCK, salted};
use crate::base::ids::{EpochId, EventKey, Hash, Tag, TenantId};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, Rejection, refuse, reply};
use crate::base::rules::{FINAL_SEALS_SINCE, PEERS_SINCE};
use crate::base::time::WallMillis;
use crate::base::transparency::{Leaf, Predecessor, Verdict, Vote};
use crate::base::wire::sha256;
use crate::domains::leases::is_ledger_entry;
use crate::domains::tenants::{Confirm, Tenant, TenantSignature};
use crate::finality::backlog::{self, Places};
use crate::finality::ledger::Fact;
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{self, Log, StoredNodes, keys};
use crate::finality::mirrors;
use crate::finality::replacement::void_votes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of different contents stored for one event key: one per cloud, plus one spare. A block or a
/// proposal can have one more for each log.
pub const MAX_CONTENTS: usize = 4;
/// The maximum number of events listed as having votes but no body. Beyond it, this cloud records only the log position
/// from which to search for more such events later.
pub const MAX_MISSING: usize = 65_536;

/// Applies an event command. Returns the receipts if it was a submission.
#[doc(hidden)]
pub fn apply(tx: &mut Tx<'_>, command: &Command) -> Answer<Option<Vec<Result<Receipt, Rejection>>>> {
    match command {
        Command::Submit { items, .. } if items.len() > MAX_SUBMIT => {
            let limit = format!("{} events in one command, at most {MAX_SUBMIT} are allowed", items.len());
            Err(Rejection::TooLarge(limit).into())
        }
        // A cloud that is recovering must cast no vote: it could contradict one that it has forgotten.
        Command::Submit { .. } if !tx.ledger.may_vote() => Err(Rejection::EpochNotOpen.into()),
        Command::Submit { created_at, items } => {
            tx.reserve(items.len());
            let receipts = items.iter().map(|Submission { content, signature }| {
                reply(submit(tx, *created_at, content, content.hash(), signature))
            });
            Ok(Some(receipts.collect::<Result<_, _>>()?))
        }
        Command::Decide { .. } if !tx.ledger.may_vote() => Err(Rejection::EpochNotOpen.into()),
        Command::Decide { tenant, key, content, verdict } => decide(tx, tenant, key, content, *verdict).map(|()| None),
    }
}

/// Accepts a client's event, or answers a retry with the receipt of the stored one.
#[doc(hidden)]
pub fn submit(
    tx: &mut Tx<'_>,
    created_at: WallMillis,
    content: &Content,
    content_hash: Hash,
    signature: &Option<TenantSignature>,
) -> Answer<Receipt> {
    // Clients submit neither the register's blocks and proposals, nor confirmers' decisions. A submission would bypass
    // the checks that must precede this cloud's vote on those.
    let Some(tenant) = tx.ledger.tenants.get(&content.tenant).cloned() else {
        return Err(Rejection::UnknownTenant(content.tenant.clone()).into());
    };
    if tenant.is_written_by_clouds() {
        let detail = format!("events of {} are written only by the clouds; submit to another tenant", tenant.id);
        return refuse(Code::Forbidden, detail);
    }
    if tx.ledger.is_decision(&tenant.id, &content.key) {
        let detail = format!("the source {} is reserved for confirmers' decisions; use another", content.key.source());
        return refuse(Code::Forbidden, detail);
    }
    if tenant.unsigned && is_ledger_entry(tx.records, &content.key)? {
        let detail = format!("the source {} is reserved for the holders of roles; use another", content.key.source());
        return refuse(Code::Forbidden, detail);
    }
    content.check().map_err(|error| Rejection::InvalidContent(error.to_string()))?;

    // Idempotency (guarantees.md): a retry gets the stored event's receipt, and another content under the same key is
    // refused. Only a new event is subject to the quota.
    let tag = tenant.secret.tag(&tx.ledger.fed, &tenant.id, &content.key);
    let known = if mutant!(DedupOff) { None } else { tx.take_record(&tag)? };
    let pending = tx.ledger.memory.pending.get(&tenant.id).copied().unwrap_or(0);
    let answer = match &known {
        Some((record, _)) if record.is_erased() => {
            tx.erased_copies.push(tag);
            Some(Err(super::resubmitted(&content.key)))
        }
        Some((record, _)) if !record.contents.is_empty() => match record.place_of(&content_hash) {
            Some(at) => Some(Ok(known_receipt(tx, &tenant, record, at)?)),
            None => Some(Err(Rejection::IdReuse { key: content.key.clone(), first: record.contents[0] })),
        },
        _ if pending >= tenant.max_pending => {
            Some(Err(Rejection::QuotaExceeded { tenant: tenant.id.clone(), pending }))
        }
        _ => None,
    };
    if let Some(answer) = answer {
        if let Some((record, changed)) = known {
            tx.give_back(record, changed);
        }
        return Ok(answer?);
    }
    let known = known.map(|(record, _)| record);

    // A successor casts no vote where its predecessor did, so another leaf must tell the other clouds of the body.
    let is_old_own = |vote: &RecordedVote| vote.cloud == tx.ledger.me && tx.ledger.is_retired(&vote.epoch);
    if known.as_ref().is_some_and(|record| record.votes.iter().any(is_old_own)) {
        append_own(tx, &Leaf::Held { config: 0, tag })?;
    }

    let envelope = new_envelope(tx, created_at);
    let packed = crate::base::codec::encode(&BodyRef { envelope: &envelope, content, signature });
    let hash = envelope.hash(&content_hash);
    let origin_cloud = envelope.origin_cloud.clone();
    let at_once = tx.votes_for(&tenant, content)?;
    let level = accept(tx, &tenant, tag, known, (content_hash, hash), (content, &envelope, packed), at_once)?;
    Ok(Receipt { tag, content_hash, new: true, hash, origin_cloud, level })
}

fn known_receipt(tx: &Tx<'_>, tenant: &Tenant, record: &EventRecord, at: usize) -> Result<Receipt, Fatal> {
    let body = tx.ledger.body(tx.records, record, at)?;
    let content_hash = record.contents[at];
    Ok(Receipt {
        tag: record.tag,
        content_hash,
        new: false,
        hash: body.envelope.hash(&content_hash),
        origin_cloud: body.envelope.origin_cloud,
        level: record.level_of(&content_hash, &tenant.secret),
    })
}

/// Stores an event's body that another cloud sent. A body of an unknown tenant is dropped, and requested again later.
pub(crate) fn receive(tx: &mut Tx<'_>, packed: &PackedBody) -> Result<(), Fatal> {
    store_body(tx, packed, false)
}

/// Stores a body that a certified block of the register needs. A correct cloud has checked the votes for a proposal
/// among those, so this cloud need not hold any.
pub(crate) fn receive_listed(tx: &mut Tx<'_>, packed: &PackedBody) -> Result<(), Fatal> {
    store_body(tx, packed, true)
}

fn store_body(tx: &mut Tx<'_>, packed: &PackedBody, is_listed: bool) -> Result<(), Fatal> {
    // The Raft leader decoded this event body before it proposed the command, so a failure is not expected here.
    let Ok(remote) = packed.unpack() else { return Ok(()) };
    let Some(tenant) = tx.ledger.tenants.get(&remote.content.tenant).cloned() else { return Ok(()) };
    if remote.content.check().is_err() || !remote.envelope.is_within_limits() {
        return Ok(());
    }

    let content_hash = packed.kept_hash().unwrap_or_else(|| remote.content.hash());
    let tag = tenant.secret.tag(&tx.ledger.fed, &tenant.id, &remote.content.key);

    // Drop a body that was erased or is stored already.
    let mut known = match tx.take_record(&tag)? {
        Some((record, changed)) if record.is_erased() => {
            tx.erased_copies.push(tag);
            tx.give_back(record, changed);
            return Ok(());
        }
        Some((record, changed))
            if record.place_of(&content_hash).is_some() || !has_room(tx.records, &tenant, &record, &content_hash)? =>
        {
            tx.give_back(record, changed);
            return Ok(());
        }
        known => known.map(|(record, _)| record),
    };

    // A confirmer's decision needs the vote of its own cloud, or those of a quorum.
    if tx.ledger.is_decision(&tenant.id, &remote.content.key)
        && !super::decisions::admits(tx, &remote, known.as_deref(), tenant.secret.salted_content(&content_hash))?
    {
        known.into_iter().for_each(|record| tx.put_record(record));
        return Ok(());
    }

    // Blocks and proposals have no tenant signature, so their bodies are accepted only with a cloud's vote (PROTOCOL.md
    // section 18). Otherwise a cloud could inject ones that cannot be attributed to it.
    if tenant.is_written_by_clouds() && !is_listed {
        let salted = tenant.secret.salted_content(&content_hash);
        let stands_for = |vote: &RecordedVote| vote.vote.content == salted;
        let is_crowding = is_crowding(tx, known.as_deref_mut(), &tenant, salted)?;
        if is_crowding || !known.as_ref().is_some_and(|record| record.votes.iter().any(stands_for)) {
            known.into_iter().for_each(|record| tx.put_record(record));
            return Ok(());
        }
    }

    // The envelopes that this cloud writes later get a higher logical clock, up to its maximum.
    let clock = &mut tx.ledger.memory.logical_clock;
    *clock = (*clock).max(remote.envelope.logical_clock);

    let body = (&remote.content, &remote.envelope, packed.bytes().to_vec());
    let hashes = (content_hash, remote.envelope.hash(&content_hash));
    let at_once = tx.votes_for(&tenant, &remote.content)?;
    accept(tx, &tenant, tag, known, hashes, body, at_once)?;
    Ok(())
}

/// Whether an event has room for one more content. The room is bounded, because a Byzantine cloud can send any number.
fn has_room(records: &dyn Records, tenant: &Tenant, record: &EventRecord, content: &Hash) -> Result<bool, Fatal> {
    Ok(record.contents.len() < MAX_CONTENTS
        || has_own_place(records, tenant, record, &tenant.secret.salted_content(content))?)
}

/// From rules 12 on, whether a content of a block or proposal is stored however many rivals it has, because the first
/// vote of a mirrored log names it. A Byzantine cloud could otherwise fill all places through its forks or its
/// predecessor, and keep out a block that is in force at the other correct cloud.
fn has_own_place(records: &dyn Records, tenant: &Tenant, record: &EventRecord, salted: &Hash) -> Result<bool, Fatal> {
    if !tenant.is_written_by_clouds() || learnt(records)? < FINAL_SEALS_SINCE || mutant!(RivalsCrowdOutBlock) {
        return Ok(false);
    }

    let mut logs = BTreeSet::new();
    let mut first_votes = record.votes.iter().filter(|vote| vote.branch.is_none() && logs.insert(vote.epoch));
    Ok(first_votes.any(|first| first.vote.content == *salted))
}

/// Whether this cloud's rules refuse a content of a block or proposal, to keep room for other clouds' contents.
fn is_crowding(tx: &Tx<'_>, known: Option<&mut EventRecord>, tenant: &Tenant, salted: Hash) -> Result<bool, Fatal> {
    // Rules before 11 keep no room.
    let rules = learnt(tx.records)?;
    if rules < PEERS_SINCE {
        return Ok(false);
    }

    // From rules 12 on, a successor does not answer for its predecessor's contents.
    let counts = |vote: &RecordedVote| rules < FINAL_SEALS_SINCE || !tx.ledger.is_retired(&vote.epoch);
    let Some(record) = known else { return Ok(false) };
    Ok(crowds_out(record, tenant, salted, counts) && !has_own_place(tx.records, tenant, record, &salted)?)
}

/// Whether storing this content could leave no room for another cloud's block of the same number. The last two
/// places are kept for clouds that voted for only one content.
fn crowds_out(record: &mut EventRecord, tenant: &Tenant, salted: Hash, counts: impl Fn(&RecordedVote) -> bool) -> bool {
    let held = record.salted_contents(&tenant.secret).len();
    let mut voters = record.votes.iter().filter(|vote| vote.vote.content == salted);
    let has_another = |voter: &RecordedVote| {
        let mut others = record.votes.iter().filter(|it| it.cloud == voter.cloud && it.vote.content != salted);
        others.any(|other| counts(other) == counts(voter))
    };
    held >= MAX_CONTENTS - 2 && voters.all(has_another)
}

/// Creates an event that this cloud authors itself, and votes for it at once. The vote takes the place of a tenant
/// signature.
pub(crate) fn write(tx: &mut Tx<'_>, content: &Content, created_at: WallMillis) -> Result<(), Fatal> {
    let Some(tenant) = tx.ledger.tenants.get(&content.tenant).cloned() else { return Ok(()) };
    store_own(tx, &tenant, (content, &None), created_at)
}

/// Stores an event that no client submits, and votes for it.
pub(super) fn store_own(
    tx: &mut Tx<'_>,
    tenant: &Tenant,
    (content, signature): (&Content, &Option<TenantSignature>),
    created_at: WallMillis,
) -> Result<(), Fatal> {
    let content_hash = content.hash();
    let tag = tenant.secret.tag(&tx.ledger.fed, &tenant.id, &content.key);
    let known = tx.take_record(&tag)?.map(|(record, _)| record);

    let envelope = new_envelope(tx, created_at);
    let packed = crate::base::codec::encode(&BodyRef { envelope: &envelope, content, signature });
    accept(tx, tenant, tag, known, (content_hash, envelope.hash(&content_hash)), (content, &envelope, packed), true)?;
    Ok(())
}

/// Creates an event that several clouds may produce with identical content. If another cloud created it first, this
/// cloud only votes for it. No event is created for a tenant that has reached its quota of PENDING events.
#[doc(hidden)]
pub fn note(tx: &mut Tx<'_>, content: &Content, created_at: WallMillis) -> Result<(), Fatal> {
    let takes = |tenant: &&Arc<Tenant>| tenant.unsigned && !tenant.is_written_by_clouds();
    let Some(tenant) = tx.ledger.tenants.get(&content.tenant).filter(takes).cloned() else { return Ok(()) };
    if !tx.ledger.may_vote() {
        return Ok(());
    }

    let content_hash = content.hash();
    let tag = tenant.secret.tag(&tx.ledger.fed, &tenant.id, &content.key);
    let held = match tx.record(&tag)? {
        Some(record) if record.is_erased() => return Ok(()),
        known => known.map_or_else(Vec::new, |record| record.contents),
    };

    let pending = tx.ledger.memory.pending.get(&tenant.id).copied().unwrap_or(0);
    if held.contains(&content_hash) {
        confirm(tx, &tenant.id, &content.key, &content_hash).map(drop)
    } else if held.len() >= MAX_CONTENTS || pending >= tenant.max_pending {
        Ok(())
    } else {
        write(tx, content, created_at)
    }
}

/// Votes to confirm a stored content of an event, and returns whether this cloud voted. A cloud votes once per event
/// key (PROTOCOL.md section 7); a second vote could convict it.
pub(crate) fn confirm(tx: &mut Tx<'_>, tenant: &TenantId, key: &EventKey, content_hash: &Hash) -> Result<bool, Fatal> {
    let Some(tenant) = tx.ledger.tenants.get(tenant).cloned() else { return Ok(false) };
    let tag = tenant.secret.tag(&tx.ledger.fed, &tenant.id, key);
    let Some(record) = tx.record(&tag)?.filter(|record| record.contents.contains(content_hash)) else {
        return Ok(false);
    };

    // The register asks for a vote on a block only where a predecessor's vote is void.
    let is_block = void_votes::block_number(&tenant.id, key).is_some();
    let binds = |vote: &RecordedVote| vote.cloud == tx.ledger.me && !(is_block && tx.ledger.is_retired(&vote.epoch));
    if record.votes.iter().any(binds) || tx.could_be_revived(&record)? {
        return Ok(false);
    }

    cast(tx, &tenant, record, (*content_hash, Verdict::Confirm)).map(|()| true)
}

fn new_envelope(tx: &mut Tx<'_>, created_at: WallMillis) -> Envelope {
    // A Byzantine cloud can push the envelopes' logical clock to its maximum. That is harmless: no decision depends on
    // the clock.
    tx.ledger.memory.logical_clock = (tx.ledger.memory.logical_clock + 1).min(MAX_LOGICAL_CLOCK);
    Envelope {
        origin_cloud: tx.ledger.me.clone(),
        logical_clock: tx.ledger.memory.logical_clock,
        region: tx.ledger.region.clone(),
        created_at,
    }
}

/// Stores a new body of an event, and adds the event to its tenant's list if this is its first body. With `at_once`,
/// this cloud also votes for the body, unless it has voted on the event already.
fn accept(
    tx: &mut Tx<'_>,
    tenant: &Tenant,
    tag: Tag,
    known: Option<Box<EventRecord>>,
    (content_hash, hash): (Hash, Hash),
    (content, envelope, packed): (&Content, &Envelope, Vec<u8>),
    at_once: bool,
) -> Result<Level, Fatal> {
    let mut record = known.unwrap_or_else(|| Box::new(EventRecord::new(tag)));
    record.contents.push(content_hash);

    // The first body reveals the event's tenant and key, so only now can the event be counted and listed.
    let is_first = record.key.is_none();
    if is_first {
        let memory = &mut tx.ledger.memory;
        memory.next_seq += 1;
        memory.counts.added(record.level);
        if record.level == Level::Pending
            && let Some(pending) = memory.pending_of(&tenant.id, &content.key)
        {
            *pending += 1;
        }
        record.key = Some((tenant.id.clone(), content.key.clone()));
        record.seq = Some(memory.next_seq);
        logs::list(tx.records, &tenant.id, memory.next_seq, &tag)?;
    }

    let seq = record.seq.expect("it was listed with its first body");
    tx.records.put(keys::body(seq, record.contents.len() - 1), packed);
    tx.corrections.extend(content.supersedes.as_ref().map(|_| tag));

    tx.facts.push(Fact::EventAccepted {
        tenant: tenant.id.clone(),
        key: content.key.clone(),
        content_hash,
        origin_cloud: envelope.origin_cloud.clone(),
    });
    if is_first && record.level != Level::Pending {
        // The event's votes arrived before its body. The level is reported only now, because the event's key was
        // unknown until now.
        tx.facts.push(Fact::LevelChanged {
            tenant: tenant.id.clone(),
            key: content.key.clone(),
            tag,
            level: record.level,
            marks: record.marks,
        });
    }

    // A cloud votes once per event (PROTOCOL.md section 7): a second, different vote would convict it. Nor does it help
    // to revive a QUARANTINED event, which its user may have submitted again under a new id.
    let unanswered = tx.ledger.may_vote() && !record.has_vote_of(&tx.ledger.me) && !tx.could_be_revived(&record)?;
    if unanswered && at_once {
        vote(tx, tenant, &mut record, content, hash, content_hash, Verdict::Confirm)?;
    } else if unanswered && record.contents.len() == 1 && is_announced(tx, tenant)? {
        // A `held` leaf in this cloud's log, which records an event without voting on it, tells the other clouds that
        // there is a body to fetch, even if its origin cloud is gone.
        append_own(tx, &Leaf::Held { config: 0, tag })?;
    } else if is_first {
        // A renewed cloud can get a body back after it has opened its epoch.
        repeat_vote(tx, &mut record)?;
    }

    mirrors::take_body(tx, &mut record)?;

    let level = record.level_of(&content_hash, &tenant.secret);
    tx.put_record(record);
    tx.touched.push(tag);
    Ok(level)
}

/// Whether this cloud writes `held` leaves for a tenant's events. From rules 12 on it writes none for blocks and
/// proposals. Another cloud accepts those only with a vote, so such leaves could fill this log's reserve of missing
/// bodies for good.
fn is_announced(tx: &Tx<'_>, tenant: &Tenant) -> Result<bool, Fatal> {
    Ok(!tenant.is_written_by_clouds() || learnt(tx.records)? < FINAL_SEALS_SINCE)
}

/// Appends this cloud's one vote on an event to its own log. `hash` covers the content and its envelope.
fn vote(
    tx: &mut Tx<'_>,
    tenant: &Tenant,
    record: &mut EventRecord,
    content: &Content,
    hash: Hash,
    content_hash: Hash,
    verdict: Verdict,
) -> Result<(), Fatal> {
    // All clouds must derive the same salted hash from a content, whatever its envelope, or their votes could not form
    // a quorum (PROTOCOL.md section 5).
    let at = record.place_of(&content_hash).expect("a cloud votes on what it holds");
    let mut salted_content = record.salted_contents(&tenant.secret)[at];
    if mutant!(RandomSalt) {
        let leaf = tx.ledger.own_log().map_or(0, Log::size).to_be_bytes();
        salted_content = salted(&content_hash, &sha256(&leaf));
    }
    if mutant!(ContentHashOverEnvelope) {
        salted_content = tenant.secret.salted_content(&hash);
    }

    // Only a successor votes on a block that already has its cloud's vote. It states the block's number, so that the
    // two votes are no double vote (PROTOCOL.md section 24).
    let envelope = match void_votes::block_number(&tenant.id, &content.key) {
        Some(number) if record.has_vote_of(&tx.ledger.me) => void_votes::envelope(number),
        _ => tenant.secret.salted_envelope(&hash),
    };

    let vote = Vote { config: 0, tag: record.tag, verdict, content: salted_content, envelope };
    let (epoch, index) = append_own(tx, &Leaf::Vote(vote.clone()))?;
    record.votes.push(RecordedVote { cloud: tx.ledger.me.clone(), epoch, index, vote, branch: None });
    tx.facts.push(Fact::Voted { tenant: tenant.id.clone(), key: content.key.clone(), verdict });
    Ok(())
}

pub(super) fn append_own(tx: &mut Tx<'_>, leaf: &Leaf) -> Result<(EpochId, u64), Fatal> {
    let me = tx.ledger.me.clone();
    let epoch = tx.ledger.memory.current[&me];
    let log = tx.ledger.memory.logs.get_mut(&(me.clone(), epoch)).expect("may_vote saw the own log");
    Ok((epoch, logs::append(tx.records, &me, &epoch, &mut log.frontier, leaf, &mut tx.ledger.leaf_hashes)?))
}

impl Ledger {
    /// The rejection for a new event whose tenant has reached its quota of PENDING events. Retries of known events are
    /// exempt.
    pub fn exceeds_quota(
        &self,
        records: &dyn Records,
        tenant: &TenantId,
        key: &EventKey,
    ) -> Result<Option<Rejection>, Fatal> {
        let pending = self.memory.pending.get(tenant).copied().unwrap_or(0);
        let Some(tenant) = self.tenants.get(tenant).filter(|tenant| pending >= tenant.max_pending) else {
            return Ok(None);
        };

        let record = self.seen(records, &tenant.secret.tag(&self.fed, &tenant.id, key))?;
        let known = record.is_some_and(|record| !record.contents.is_empty());
        Ok((!known).then(|| Rejection::QuotaExceeded { tenant: tenant.id.clone(), pending }))
    }

    /// Whether some cloud voted on a content of this event whose body this cloud still has to fetch.
    pub(crate) fn lacks_body(&self, records: &dyn Records, record: &mut EventRecord) -> Result<bool, Fatal> {
        let is_wanted = |vote: &RecordedVote, all: &[RecordedVote]| !self.is_abandoned(vote, all);
        let Some(tenant) = record.key.as_ref().and_then(|(tenant, _)| self.tenants.get(tenant)) else {
            let votes = &record.votes;
            return Ok(!record.is_erased() && (votes.is_empty() || votes.iter().any(|vote| is_wanted(vote, votes))));
        };

        record.salted_contents(&tenant.secret);
        let EventRecord { votes, salted, .. } = &*record;
        for missing in votes.iter().filter(|it| !salted.contains(&it.vote.content) && is_wanted(it, votes)) {
            if salted.len() < MAX_CONTENTS || has_own_place(records, tenant, record, &missing.vote.content)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Tx<'_> {
    /// Whether an event that a cloud's log announces without a vote has no body here. A replaced cloud's body may be
    /// gone for good, and any other cloud that has it announces it too.
    pub(crate) fn lacks_held(&self, tag: &Tag, log: &EpochId) -> Result<bool, Fatal> {
        if self.ledger.is_retired(log) && learnt(self.records)? >= PEERS_SINCE {
            return Ok(false);
        }

        let is_bodiless = |it: &EventRecord| it.key.is_none() && !it.is_erased() && self.ledger.has_retired_vote(it);
        Ok(self.record(tag)?.as_ref().is_none_or(is_bodiless))
    }
}

/// Casts this cloud's vote as an operator decided.
fn decide(tx: &mut Tx<'_>, tenant: &TenantId, key: &EventKey, content_hash: &Hash, verdict: Verdict) -> Answer {
    let Some(tenant) = tx.ledger.tenants.get(tenant).cloned() else {
        return Err(Rejection::UnknownTenant(tenant.clone()).into());
    };

    // With confirmers, a cloud votes only on a signed decision (PROTOCOL.md section 28). Otherwise an operator could
    // vote in a confirmer's place.
    if tx.ledger.has_confirmers(&tenant.id) && !mutant!(OperatorDecidesForConfirmers) {
        let what = format!("only a confirmer's signed decision confirms or rejects an event of tenant {}", tenant.id);
        return refuse(Code::Forbidden, format!("{what}; `tercet event get` names the confirmers"));
    }
    if tenant.confirm != Confirm::Manual || tenant.is_written_by_clouds() {
        return Err(Rejection::NotManual(tenant.id.clone()).into());
    }

    let Some(record) = undecided(tx, &tenant, key, (*content_hash, verdict))? else { return Ok(()) };
    Ok(cast(tx, &tenant, record, (*content_hash, verdict))?)
}

/// The record of an event on which this cloud can cast this vote, or `None` if it has cast it already.
pub(super) fn undecided(
    tx: &Tx<'_>,
    tenant: &Tenant,
    key: &EventKey,
    (content_hash, verdict): (Hash, Verdict),
) -> Answer<Option<EventRecord>> {
    let tag = tenant.secret.tag(&tx.ledger.fed, &tenant.id, key);
    let Some(record) = tx.record(&tag)?.filter(|record| record.key.is_some()) else {
        return Err(Rejection::UnknownEvent { tenant: tenant.id.clone(), key: key.clone() }.into());
    };
    if record.place_of(&content_hash).is_none() {
        return Err(Rejection::UnknownContent(content_hash).into());
    }

    // A cloud votes once per event key (PROTOCOL.md section 7). A second, different vote would convict this cloud.
    if let Some(own) = record.vote_of(&tx.ledger.me).filter(|_| !mutant!(VotesTwice)) {
        let same = own.verdict() == verdict && own.vote.content == tenant.secret.salted_content(&content_hash);
        return if same { Ok(None) } else { Err(Rejection::AlreadyVoted(key.clone()).into()) };
    }

    // A quarantine is permanent. This confirmation could make the event count beside the one that was submitted in its
    // place.
    if verdict == Verdict::Confirm && tx.could_be_revived(&record)? {
        let detail = format!("event {} is QUARANTINED for good; submit it again under a new id", key.id());
        return refuse(Code::AlreadyVoted, detail);
    }

    Ok(Some(record))
}

/// Votes on a content that the record holds, and stores the record.
pub(super) fn cast(
    tx: &mut Tx<'_>,
    tenant: &Tenant,
    mut record: EventRecord,
    (content_hash, verdict): (Hash, Verdict),
) -> Result<(), Fatal> {
    let at = record.place_of(&content_hash).expect("a cloud votes on what it holds");
    let body = tx.ledger.body(tx.records, &record, at)?;
    vote(tx, tenant, &mut record, &body.content, body.envelope.hash(&content_hash), content_hash, verdict)?;
    tx.touched.push(record.tag);
    tx.put_record(record);
    Ok(())
}

impl EventRecord {
    pub(crate) fn new(tag: Tag) -> Self {
        Self {
            tag,
            key: None,
            seq: None,
            votes: Vec::new(),
            contents: Vec::new(),
            salted: Vec::new(),
            level: Level::Pending,
            marks: Marks::default(),
            settled: None,
        }
    }

    /// The index of a content hash in the list of this event's stored contents.
    fn place_of(&self, content: &Hash) -> Option<usize> {
        self.contents.iter().position(|held| held == content)
    }

    /// A cloud's first recorded vote on this event. A Byzantine cloud may have more than one.
    pub fn vote_of(&self, cloud: &crate::base::ids::CloudId) -> Option<&RecordedVote> {
        self.votes.iter().find(|vote| vote.cloud == *cloud)
    }

    #[doc(hidden)]
    pub fn has_vote_of(&self, cloud: &crate::base::ids::CloudId) -> bool {
        self.vote_of(cloud).is_some()
    }
}

/// When this cloud is renewed, its new epoch keeps only a prefix of its old log (PROTOCOL.md section 7). This writes
/// the known leaves beyond that prefix again, into the new log. The votes stay the same, since a delayed message may
/// still show the originals to another cloud. An event that already has a valid newer vote keeps that one.
pub(crate) fn rewrite_void_leaves(tx: &mut Tx<'_>, heads: &[Predecessor]) -> Result<(), Fatal> {
    let me = tx.ledger.me.clone();
    let ends: BTreeMap<EpochId, u64> = heads.iter().map(|head| (head.epoch, head.size)).collect();
    let is_void = |vote: &RecordedVote| vote.cloud == me && ends.get(&vote.epoch).is_some_and(|end| vote.index >= *end);

    for closed in heads.iter().rev() {
        let end = tx.ledger.memory.logs.get(&(me.clone(), closed.epoch)).map_or(0, Log::size);
        for void in closed.size..end {
            let leaf = StoredNodes { records: tx.records, cloud: &me, epoch: &closed.epoch }.leaf(void)?;
            let leaf = leaf.ok_or_else(|| Fatal(format!("log {me}/{} lacks leaf {void}", closed.epoch)))?;
            let Some(tag) = leaf.tag() else { continue };
            let Some(mut record) = tx.record(&tag)? else { continue };

            // A successor's vote on a block can stand beside its predecessor's, which is not a newer one.
            let stands_beside = matches!(&leaf, Leaf::Vote(vote) if tx.ledger.states_block_number(vote));
            let is_newer = |vote: &RecordedVote| {
                vote.cloud == me && !is_void(vote) && !(stands_beside && tx.ledger.is_retired(&vote.epoch))
            };

            // Keep the newer vote, or else write the leaf again and point the recorded vote at its new place.
            if record.votes.iter().any(is_newer) {
                record.votes.retain(|vote| !is_void(vote));
            } else {
                let (epoch, index) = append_own(tx, &leaf)?;
                for vote in record.votes.iter_mut().filter(|vote| is_void(vote)) {
                    (vote.epoch, vote.index) = (epoch, index);
                }
            }

            tx.put_record(record);
            tx.touched.push(tag);
        }
    }
    Ok(())
}

/// After this cloud has recovered from lost data, votes on the stored events that are confirmed automatically and lack
/// this cloud's vote, announces those that await a confirmation, and repeats the votes that certificates need. Also
/// recomputes the levels of events below SEALED, because this cloud's old votes count again.
pub(crate) fn vote_on_held(tx: &mut Tx<'_>, tenants: Places) -> Result<(), Fatal> {
    if !tx.ledger.may_vote() {
        return Ok(());
    }

    let (events, rest) = backlog::page(tx, tenants)?;
    tx.ledger.memory.backlog.held = rest;

    // Rules before 11 do not announce waiting events again.
    let announces = learnt(tx.records)? >= PEERS_SINCE;

    for mut record in events {
        if record.level != Level::Sealed {
            tx.touched.push(record.tag);
        }

        let Some((tenant, _)) = &record.key else { continue };
        let Some(tenant) = tx.ledger.tenants.get(tenant).cloned() else { continue };
        let Some(content_hash) = record.contents.first().copied() else { continue };

        // Never help to revive a QUARANTINED event. Announce it, so that a successor does not either.
        if tx.could_be_revived(&record)? {
            append_own(tx, &Leaf::Held { config: super::QUARANTINED, tag: record.tag })?;
            continue;
        }

        // A cloud votes once per event. It may only copy that vote into its new epoch.
        if record.has_vote_of(&tx.ledger.me) {
            if repeat_vote(tx, &mut record)? {
                tx.put_record(record);
            }
            continue;
        }

        // The event awaits a confirmation. Its only announcement may lie in a retired log, which makes no cloud fetch
        // the body (PROTOCOL.md section 7).
        let body = tx.ledger.body(tx.records, &record, 0)?;
        if !tx.votes_for(&tenant, &body.content)? {
            if announces && record.level == Level::Pending && !tenant.is_written_by_clouds() {
                append_own(tx, &Leaf::Held { config: 0, tag: record.tag })?;
            }
            continue;
        }

        vote(
            tx,
            &tenant,
            &mut record,
            &body.content,
            body.envelope.hash(&content_hash),
            content_hash,
            Verdict::Confirm,
        )?;
        tx.put_record(record);
    }

    Ok(())
}
