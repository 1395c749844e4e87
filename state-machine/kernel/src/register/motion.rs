//! A motion (proposal): a change to one object that the clouds make themselves. One cloud writes it as an event, and
//! another votes for it only if it has independently computed the same operation. Once a quorum has voted, it waits for
//! a link like any change. No observation or decision therefore rests on one cloud, and the motion's certificate names
//! the clouds that agreed.

use super::apply::{age, content, has_peer_rules, has_seal_rules, own};
use super::change::{Operation, key};
use super::{LINKS, MOTIONS};
use crate::base::canonical::canonicalise;
use crate::base::content::Content;
use crate::base::declared::ObjectId;
use crate::base::ids::{CloudId, Hash};
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::{Millis, WallMillis};
use crate::base::transparency::Verdict;
use crate::base::wire::sha256;
use crate::finality::events::{self, Level};
use crate::finality::ledger::{Ledger, Tx};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The author that an object's history shows for a proposal. It is only a label: an account of that name gets no rights
/// from it.
pub const BY: &str = "the-clouds";
/// The version of the register rules that introduced proposals.
pub(super) const SINCE: u32 = crate::base::rules::MOTIONS_SINCE;
/// The maximum age of a proposal that a cloud votes for (PROTOCOL.md section 18, "A proposal"). Without it, one cloud's
/// observation from last week and another's from today would count as agreement.
pub const LIFE_MS: u64 = 300_000;
/// The maximum number of object changes that one Raft command may propose or agree to.
pub const MAX_WISHES: usize = 256;
const MAX_WHY_CHARS: usize = 256;
/// The maximum number of proposals of the same object change that a cloud votes for at once. Several can exist, because
/// each cloud may have written its own.
const MAX_ALIKE: usize = 4;
/// How long a cloud relies on its vote for another cloud's proposal, before it also writes its own.
const RELY_MS: u64 = 2_000;

/// The kinds of objects that one cloud computes and proposes, and another only verifies and agrees to, because no two
/// clouds would compute the same bytes.
pub const ADOPTED: [&str; 2] = ["cut", "receipt"];
/// The maximum number of one cloud's latest proposals that [`proposals`] returns for another cloud to verify and agree
/// to.
const MAX_PROPOSALS: usize = 8;

/// An index of proposals by the hash of their object change, newest first. Proposals for the kinds that one cloud
/// computes and another only verifies ([`ADOPTED`]) are also indexed by kind and proposing cloud. From rules 11 on,
/// all are also indexed by object change and voter, in the order of arrival, so that no cloud can hide another's.
const HEARD: Table<Heard> = Table::new(Prefix::Motions);
/// From rules 11 on, the rows of `HEARD` that expire, by their time and key. The empty key has the time up to which
/// they are deleted, so that no scan has to pass their tombstones.
const ARRIVALS: Table<Arrival> = Table::new(Prefix::MotionArrivals);
/// The most expired rows that are deleted with each new one.
const EXPIRED_AT_ONCE: usize = 4;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Motion {
    /// The time of the proposal, by the proposing cloud's wall clock.
    pub at: WallMillis,
    pub operation: Operation,
    /// The proposing cloud's reason for the change, shown in the object's history. Other clouds do not verify it.
    pub why: String,
}

/// A change to one object that this cloud wants. It becomes a new proposal, or a vote for another cloud's equal
/// proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredState {
    pub id: ObjectId,
    /// The hash of the object's version on which this cloud based the change that it proposes.
    pub replaces: Option<Hash>,
    /// The new spec as JSON, or `None` to delete the object.
    pub spec: Option<Vec<u8>>,
    pub why: String,
    /// This cloud votes for another cloud's proposal of the same change only if that arrived at most this long ago.
    /// After that, this cloud writes a new proposal, so that the other cloud must confirm that it still wants the
    /// change.
    pub fresh_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Heard {
    id: Hash,
    content: Hash,
    since: Millis,
    at: WallMillis,
}

impl Record for Heard {}

#[derive(Serialize, Deserialize)]
struct Arrival(Millis);

impl Record for Arrival {}

impl Heard {
    /// Stores this row, which has just arrived, and deletes some that are older than [`LIFE_MS`].
    fn store(&self, tx: &mut Tx<'_>, key: &[u8]) -> Result<(), Fatal> {
        HEARD.put(tx.records, key, self);

        // Under rules 10 and older, no row expires.
        if !has_peer_rules(tx.records)? {
            return Ok(());
        }
        ARRIVALS.put(tx.records, &[&self.since.0.to_be_bytes(), key].concat(), &Arrival(self.since));

        let from = ARRIVALS.get(tx.records, &[])?.map_or(0, |Arrival(time)| time.0).to_be_bytes();
        let to = self.since.0.saturating_sub(LIFE_MS).to_be_bytes();
        if from >= to {
            return Ok(());
        }

        // A row that has been stored again since this arrival stays.
        for (row, arrival) in ARRIVALS.range(tx.records, &from, &to, EXPIRED_AT_ONCE)? {
            let key = &row[from.len()..];
            if HEARD.get(tx.records, key)?.is_some_and(|heard| heard.since == arrival.0) {
                HEARD.remove(tx.records, key);
            }
            ARRIVALS.remove(tx.records, &row);
            ARRIVALS.put(tx.records, &[], &arrival);
        }
        Ok(())
    }

    /// The key under `prefix` by which the latest arrival sorts first.
    fn by_arrival(&self, prefix: Hash) -> Vec<u8> {
        [&prefix.0[..], &(u64::MAX >> 1).saturating_sub(self.since.0).to_be_bytes(), &self.id.0].concat()
    }

    fn lacks_own_vote(&self, ledger: &Ledger, records: &dyn Records) -> Result<bool, Fatal> {
        let Some(tag) = ledger.tag(&own(LINKS), &key(MOTIONS, &self.id)) else { return Ok(false) };
        Ok(ledger.seen(records, &tag)?.is_some_and(|record| !record.has_vote_of(&ledger.me)))
    }
}

impl Motion {
    /// The event that carries this proposal. Returns `None` if the spec cannot be encoded as canonical JSON.
    pub fn content(&self) -> Option<Content> {
        let payload = canonicalise(&serde_json::to_vec(self).ok()?).ok()?;
        Some(Content::json(own(LINKS), key(MOTIONS, &sha256(&payload)), payload))
    }

    /// Parses an event as a proposal. Returns `None` if it is malformed or not canonical.
    pub fn read(content: &Content) -> Option<Self> {
        let motion: Self = serde_json::from_slice(&content.payload).ok()?;
        (motion.why == plain(&motion.why) && motion.content()? == *content).then_some(motion)
    }

    /// The two parts of the key under which this proposal is indexed. The first is the hash of the object change that
    /// it proposes, so that proposals for the same change are adjacent. The second is its timestamp subtracted from a
    /// maximum, so that the newest of them sorts first.
    fn row(&self) -> Option<(Hash, [u8; 8])> {
        let wanted = sha256(&canonicalise(&serde_json::to_vec(&self.operation).ok()?).ok()?);
        Some((wanted, (u64::MAX >> 1).saturating_sub(self.at.0).to_be_bytes()))
    }
}

impl DesiredState {
    /// Whether another cloud has a recent proposal of this same change, which this cloud has not voted for yet.
    pub fn is_shared(
        &self,
        ledger: &Ledger,
        records: &dyn Records,
        logged: Millis,
        now: WallMillis,
    ) -> Result<bool, Fatal> {
        for heard in self.alike(ledger, records, logged, now)? {
            if heard.lacks_own_vote(ledger, records)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_just_come(&self, heard: &Heard, logged: Millis) -> bool {
        logged.0.saturating_sub(heard.since.0) <= self.fresh_ms
    }

    fn motion(&self, at: WallMillis) -> Option<Motion> {
        let spec = self.spec.as_deref().map(serde_json::from_slice).transpose().ok()?;
        let ObjectId { kind, name } = self.id.clone();
        Some(Motion { at, operation: Operation { kind, name, replaces: self.replaces, spec }, why: plain(&self.why) })
    }

    /// The recent proposals of this same object change, which this cloud may vote for.
    fn alike(
        &self,
        ledger: &Ledger,
        records: &dyn Records,
        logged: Millis,
        now: WallMillis,
    ) -> Result<Vec<Heard>, Fatal> {
        let latest = self.motion(WallMillis(now.0.saturating_add(LIFE_MS))).and_then(|motion| motion.row());
        let Some((wanted, time)) = latest else { return Ok(Vec::new()) };
        let found = HEARD.starting(records, &wanted.0, Some(&[&wanted.0[..], &time].concat()), MAX_ALIKE)?;

        // Each peer's latest are added, so that one cloud's proposals cannot hide another's.
        let mut voted = of_peers(ledger, records, wanted, MAX_ALIKE)?;
        voted.retain(|heard| heard.at.0.saturating_sub(now.0) <= LIFE_MS);

        // Without the limit on age, an old observation of one cloud and a new one of another would count as agreement.
        let is_fresh = |it: &Heard| self.has_just_come(it, logged) && now.0.saturating_sub(it.at.0) <= LIFE_MS;
        Ok(found
            .into_iter()
            .map(|(_, heard)| heard)
            .chain(voted)
            .filter(|heard| is_fresh(heard) || mutant!(MotionsNeverEnd))
            .collect())
    }
}

/// For each object change that this cloud wants, votes for other clouds' recent proposals of the same change, or else
/// writes a new proposal.
pub(super) fn make(tx: &mut Tx<'_>, at: WallMillis, wishes: &[DesiredState]) -> Result<(), Fatal> {
    if !tx.ledger.may_vote() {
        return Ok(());
    }

    for wish in wishes.iter().take(MAX_WISHES) {
        let mut voted = None;
        for heard in wish.alike(tx.ledger, tx.records, tx.ledger.now(), at)? {
            if events::confirm(tx, &own(LINKS), &key(MOTIONS, &heard.id), &heard.content)? {
                voted = Some(heard);
            }
        }

        if !voted.map_or(Ok(false), |voted| relies_on(tx, wish, voted))? {
            write(tx, wish, at, at)?;
        }
    }
    Ok(())
}

/// Whether this vote saves the cloud a proposal of its own. It does not if an earlier such vote has carried nothing: a
/// Byzantine cloud may keep offering proposals that it never audits, and whose dates the third cloud refuses.
fn relies_on(tx: &mut Tx<'_>, wish: &DesiredState, voted: Heard) -> Result<bool, Fatal> {
    let Some((wanted, _)) = wish.motion(voted.at).and_then(|motion| motion.row()) else { return Ok(true) };
    let key = sha256(format!("relied on {wanted}").as_bytes());
    if let Some(first) = HEARD.get(tx.records, &key.0)?.filter(|first| age(tx, first.since) <= LIFE_MS) {
        return Ok(age(tx, first.since) < RELY_MS || is_carried(tx, &first.id)?);
    }
    if has_peer_rules(tx.records)? {
        Heard { since: tx.ledger.now(), ..voted }.store(tx, &key.0)?;
    }
    Ok(true)
}

/// Records that this cloud has written a proposal of this object change under this date, or has answered one.
pub(super) fn note_written(tx: &mut Tx<'_>, wish: &DesiredState, date: WallMillis) -> Result<(), Fatal> {
    let Some(motion) = wish.motion(date) else { return Ok(()) };
    let Some(content) = motion.content() else { return Ok(()) };
    let Some((wanted, _)) = motion.row() else { return Ok(()) };

    let heard = Heard { id: sha256(&content.payload), content: content.hash(), since: tx.ledger.now(), at: date };
    heard.store(tx, &written_at(wanted, date).0)
}

pub(super) fn write(tx: &mut Tx<'_>, wish: &DesiredState, date: WallMillis, at: WallMillis) -> Result<(), Fatal> {
    let Some(motion) = wish.motion(date) else { return Ok(()) };
    let Some(new) = motion.content().filter(|new| new.check().is_ok()) else { return Ok(()) };
    if content(tx, LINKS, &new.key, None)?.is_none() {
        events::write(tx, &new, at)?;
    }

    if has_peer_rules(tx.records)? && motion.row().is_some() {
        // Another cloud may have foreseen these bytes, and written them first.
        events::confirm(tx, &new.tenant, &new.key, &new.hash())?;
        note_written(tx, wish, date)?;
    }
    Ok(())
}

/// Adds a received proposal to the index `HEARD`, so that it can be found by the object change that it proposes.
pub(super) fn hear(tx: &mut Tx<'_>, id: Hash, content: Hash) -> Result<(), Fatal> {
    let Some(motion) = held(tx, &id)? else { return Ok(()) };
    let heard = Heard { id, content, since: tx.ledger.now(), at: motion.at };
    if let Some((wanted, time)) = motion.row() {
        heard.store(tx, &[&wanted.0[..], &time, &id.0].concat())?;
    }

    let kind = motion.operation.kind.as_str();
    if ADOPTED.contains(&kind) && !has_peer_rules(tx.records)? {
        index_writer_before_rules_11(tx, kind, &heard)?;
    }
    Ok(())
}

/// Under rules 10 and older, indexes a proposal under its first voter, whom those rules take for its writer.
fn index_writer_before_rules_11(tx: &mut Tx<'_>, kind: &str, heard: &Heard) -> Result<(), Fatal> {
    let record = tx.ledger.tag(&own(LINKS), &key(MOTIONS, &heard.id)).map(|tag| tx.record(&tag)).transpose()?.flatten();
    let writer = record.as_ref().and_then(|record| record.votes.first()).map(|vote| &vote.cloud);
    HEARD.put(tx.records, &heard.by_arrival(by_writer(kind, writer)), heard);
    Ok(())
}

/// From rules 11 on, indexes proposals under each peer whose vote this command brought. The first voter need not be the
/// writer, since a cloud can copy another's proposal. Returns each such peer's index, with the proposal's object.
/// A cloud that `is_far_behind` agrees to no proposal, and only records that it has seen the votes.
pub(super) fn index_voters(tx: &mut Tx<'_>, is_far_behind: bool) -> Result<Vec<(usize, ObjectId)>, Fatal> {
    // The votes on the proposals that this command changed and this cloud has not voted for, in each voter's log order.
    let mut votes = BTreeSet::new();
    for record in tx.changed.values() {
        if let Some((tenant, key)) = &record.key
            && tenant.as_str() == LINKS
            && key.source() == MOTIONS
            && !record.has_vote_of(&tx.ledger.me)
            && let Ok(id) = key.id().parse::<Hash>()
            && let Some(content) = record.contents.first()
        {
            votes.extend(record.votes.iter().map(|vote| (vote.cloud.clone(), vote.index, id, *content)));
        }
    }

    let mut indexed = Vec::new();
    for (voter, _, id, content) in votes {
        let done = by_writer(&format!("vote on {id}"), Some(&voter));
        if !has_peer_rules(tx.records)? || HEARD.get(tx.records, &done.0)?.is_some() {
            continue;
        }

        let Some(motion) = held(tx, &id)? else { continue };
        let heard = Heard { id, content, since: tx.ledger.now(), at: motion.at };

        // This row stays, or a late vote of the third cloud would make an old proposal this voter's latest.
        HEARD.put(tx.records, &done.0, &heard);
        indexed.extend(tx.ledger.genesis.position(&voter).map(|peer| (peer, motion.operation.id())));
        if is_far_behind {
            continue;
        }

        // Each voter has its own prefix, so one cloud's proposals cannot hide another's.
        let kind = Some(motion.operation.kind.clone()).filter(|kind| ADOPTED.contains(&kind.as_str()));
        for subject in motion.row().map(|(wanted, _)| wanted.to_string()).into_iter().chain(kind) {
            heard.store(tx, &heard.by_arrival(by_writer(&subject, Some(&voter))))?;
        }
    }
    Ok(indexed)
}

/// The latest proposals of an object change that each peer has voted for, at most `limit` of each.
fn of_peers(ledger: &Ledger, records: &dyn Records, wanted: Hash, limit: usize) -> Result<Vec<Heard>, Fatal> {
    let mut found = Vec::new();
    for peer in ledger.genesis.clouds().filter(|cloud| **cloud != ledger.me) {
        let latest = HEARD.starting(records, &by_writer(&wanted.to_string(), Some(peer)).0, None, limit)?;
        found.extend(latest.into_iter().map(|(_, heard)| heard));
    }
    Ok(found)
}

/// The index key of this cloud's own proposal of an object change under this date.
fn written_at(wanted: Hash, date: WallMillis) -> Hash {
    sha256(format!("written {wanted} {}", date.0).as_bytes())
}

/// The index key prefix for the proposals that one cloud wrote about one kind of object. Each cloud has its own prefix,
/// so that a flood of proposals from a Byzantine cloud cannot hide another's. `writer` is `None` if the proposal
/// arrived before any vote on it, so that its author is still unknown.
fn by_writer(kind: &str, writer: Option<&CloudId>) -> Hash {
    sha256(format!("{kind} {}", writer.map_or("", CloudId::as_str)).as_bytes())
}

/// Other clouds' recent proposals, newest first, that this cloud has not voted on and that concern a kind of object
/// which one cloud computes and another only verifies, such as a cut. To agree with one, the caller verifies it and
/// proposes the same bytes.
pub fn proposals(ledger: &Ledger, records: &dyn Records, kind: &str, logged: Millis) -> Result<Vec<Operation>, Fatal> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for writer in ledger.genesis.clouds().filter(|cloud| **cloud != ledger.me).map(Some).chain([None]) {
        for (_, heard) in HEARD.starting(records, &by_writer(kind, writer).0, None, MAX_PROPOSALS)? {
            if logged.0.saturating_sub(heard.since.0) <= LIFE_MS
                && seen.insert(heard.id)
                && heard.lacks_own_vote(ledger, records)?
            {
                let event = ledger.event(records, &own(LINKS), &key(MOTIONS, &heard.id))?;
                let motion = event.and_then(|event| event.bodies.iter().find_map(|body| Motion::read(&body.content)));
                found.extend(motion.map(|motion| (heard.since, motion.operation)));
            }
        }
    }

    found.sort_by_key(|(since, _)| std::cmp::Reverse(*since));
    Ok(found.into_iter().map(|(_, operation)| operation).collect())
}

pub(super) fn held(tx: &Tx<'_>, id: &Hash) -> Result<Option<Motion>, Fatal> {
    Ok(content(tx, LINKS, &key(MOTIONS, id), None)?.and_then(|(content, _)| Motion::read(&content)))
}

/// From rules 12 on, whether this cloud knows that a quorum voted for a proposal, so that it may vote for a block that
/// lists it. It cannot ask for FINAL: a Byzantine voter can show its audit to the block's writer alone.
pub(super) fn has_quorum(tx: &Tx<'_>, id: &Hash) -> Result<bool, Fatal> {
    if !has_seal_rules(tx.records)? {
        return Ok(false);
    }

    let Some(tag) = tx.ledger.tag(&own(LINKS), &key(MOTIONS, id)) else { return Ok(false) };
    let Some(record) = tx.record(&tag)? else { return Ok(false) };
    let Some(tenant) = tx.ledger.tenant(&own(LINKS)) else { return Ok(false) };
    let Some(content) = record.contents.first().map(|it| tenant.secret.salted_content(it)) else { return Ok(false) };

    let votes = record.votes.iter().filter(|it| it.verdict() == Verdict::Confirm && it.vote.content == content);
    Ok(tx.ledger.genesis.is_quorum(tx.ledger.genesis.set(votes.map(|vote| &vote.cloud))))
}

/// From rules 12 on, adds this cloud's vote to an executed proposal that is not FINAL. A quorum has voted for it, but a
/// Byzantine voter that audits nothing would leave it without a certificate.
pub(super) fn make_final(tx: &mut Tx<'_>, id: &Hash) -> Result<(), Fatal> {
    if is_carried(tx, id)? || !tx.ledger.may_vote() || !has_seal_rules(tx.records)? || mutant!(ExecutedProposalPending)
    {
        return Ok(());
    }
    let Some((proposal, _)) = content(tx, LINKS, &key(MOTIONS, id), None)? else { return Ok(()) };
    events::confirm(tx, &proposal.tenant, &proposal.key, &proposal.hash()).map(drop)
}

/// How long ago this cloud wrote this proposal or an equal one under its date, if it still knows.
pub(super) fn written_ago(tx: &Tx<'_>, motion: &Motion) -> Result<Option<u64>, Fatal> {
    let Some((wanted, _)) = motion.row() else { return Ok(None) };
    Ok(HEARD.get(tx.records, &written_at(wanted, motion.at).0)?.map(|heard| age(tx, heard.since)))
}

/// Whether a proposal is FINAL or SEALED.
pub(super) fn is_carried(tx: &Tx<'_>, id: &Hash) -> Result<bool, Fatal> {
    let Some(tag) = tx.ledger.tag(&own(LINKS), &key(MOTIONS, id)) else { return Ok(false) };
    let is_final = |level| matches!(level, Level::Final | Level::Sealed) || mutant!(MotionOfOneCloud);
    Ok(tx.record(&tag)?.is_some_and(|record| is_final(record.level)))
}

fn plain(why: &str) -> String {
    why.chars().filter(|char| !char.is_control()).take(MAX_WHY_CHARS).collect()
}
