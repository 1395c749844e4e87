//! Full verification. A cloud discloses what it stores for each entry of the audit log, and the verifier recomputes the entries and
//! the roots of all snapshots itself.

use super::Entry;
use super::snapshot::{NO_PREVIOUS, Snapshot};
use crate::base::content::{Content, salted, tag};
use crate::base::ids::{EventKey, FedId, Hash, Tag, TenantId};
use crate::base::records::{Broken, Records};
use crate::base::transparency::{Frontier, verify_consistency};
use crate::domains::tenants::{Tenant, TenantSignature};
use crate::finality::events::{Body, EventRecord, PackedBody};
use crate::finality::ledger::Ledger;
use crate::finality::logs::keys;
use crate::register::values::is_confidential;
use serde::{Deserialize, Serialize};

/// Consecutive rows of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    pub rows: Vec<Row>,
    /// The consistency proof from the end of this page to the snapshot's size.
    pub proof: Vec<Hash>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub tag: Tag,
    /// Salted.
    pub content: Hash,
    /// Absent if the cloud holds no such body, or if bodies were not asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<Event>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    pub tenant: TenantId,
    pub key: EventKey,
    pub key_salt: Hash,
    pub body: Stored,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stored {
    Disclosed {
        content: Box<Content>,
        salt: Hash,
        signature: Option<Box<TenantSignature>>,
    },
    /// A secret, which the cloud rehashed itself.
    Secret,
    /// The cloud itself found this fault.
    Damaged(Fault),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Fault {
    #[error("the cloud holds no body for it")]
    Missing,
    #[error("its stored body cannot be decoded")]
    Unreadable,
    #[error("its stored content does not have the hash that the audit log lists")]
    Content,
    #[error("its stored key does not have the tag that the audit log lists")]
    Key,
    #[error("its stored signature does not verify")]
    Signature,
    #[error("its stored envelope is not one that a cloud voted for")]
    Envelope,
    #[error("the cloud withheld its body, although it is no secret")]
    Withheld,
}

impl Row {
    /// The entry alone.
    pub fn bare(entry: &Entry) -> Self {
        Self { tag: entry.tag, content: entry.content, event: None }
    }

    /// The entry with the body that this cloud stores for it. A damaged body is an answer here, and does not stop the node.
    pub fn stored(ledger: &Ledger, records: &dyn Records, entry: &Entry) -> Result<Self, Broken> {
        Ok(Self { event: Event::stored(ledger, records, entry)?, ..Self::bare(entry) })
    }

    pub fn entry(&self) -> Entry {
        Entry { tag: self.tag, content: self.content }
    }

    /// About how many bytes it takes.
    pub fn size(&self) -> usize {
        let Some(Event { body: Stored::Disclosed { content, .. }, .. }) = &self.event else { return 0 };
        content.payload.len() + content.attributes.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }

    pub fn is_secret(&self) -> bool {
        self.event.as_ref().is_some_and(|event| event.body == Stored::Secret)
    }

    /// Whether the disclosed body leads to the row's entry.
    pub fn check(&self, fed: &FedId) -> Result<(), Fault> {
        let Event { tenant, key, key_salt, body } = self.event.as_ref().ok_or(Fault::Missing)?;
        if tag(fed, tenant, key, key_salt) != self.tag {
            return Err(Fault::Key);
        }
        match body {
            Stored::Damaged(fault) => Err(*fault),
            Stored::Secret if is_secret(tenant, key) => Ok(()),
            Stored::Secret => Err(Fault::Withheld),
            Stored::Disclosed { content, salt, signature } => {
                let hash = content.hash();
                if salted(&hash, salt) != self.content && !mutant!(BodiesNotRehashed) {
                    return Err(Fault::Content);
                }
                let is_signed = signature.as_ref().is_none_or(|signature| signature.verify(fed, &hash).is_ok());
                if is_signed { Ok(()) } else { Err(Fault::Signature) }
            }
        }
    }
}

impl Event {
    fn stored(ledger: &Ledger, records: &dyn Records, entry: &Entry) -> Result<Option<Self>, Broken> {
        let Some(record) = ledger.seen(records, &entry.tag)? else { return Ok(None) };
        let (Some((tenant, key)), Some(seq)) = (&record.key, record.seq) else { return Ok(None) };
        let Some(owner) = ledger.tenant(tenant) else { return Ok(None) };
        let at = record.contents.iter().position(|hash| owner.secret.salted_content(hash) == entry.content);
        let bytes = at.map_or(Ok(None), |at| records.get(&keys::body(seq, at)))?;
        let body = match bytes.map(|bytes| PackedBody::stored(bytes).unpack()) {
            None => Stored::Damaged(Fault::Missing),
            Some(Err(_)) => Stored::Damaged(Fault::Unreadable),
            Some(Ok(body)) => disclose(ledger, owner, &record, entry, body, is_secret(tenant, key)),
        };
        Ok(Some(Self { tenant: tenant.clone(), key: key.clone(), key_salt: owner.secret.key_salt(key), body }))
    }
}

fn disclose(ledger: &Ledger, owner: &Tenant, record: &EventRecord, entry: &Entry, body: Body, hide: bool) -> Stored {
    let Body { envelope, content, signature } = body;
    let hash = content.hash();
    if owner.secret.salted_content(&hash) != entry.content && !mutant!(BodiesNotRehashed) {
        // Nothing says whose bytes these are, so they are not shown.
        return Stored::Damaged(Fault::Content);
    }
    // The log does not cover envelopes, which differ between clouds. A cloud's vote names the one that it stores, unless it has lost
    // its state since.
    let votes = || record.votes.iter().filter(|vote| vote.vote.content == entry.content);
    let has_voted = votes().any(|vote| vote.cloud == ledger.me);
    let is_first_epoch = ledger.opening(&ledger.me).is_some_and(|opening| opening.number == 0);
    let have_all_voted = ledger.genesis.clouds().all(|cloud| votes().any(|vote| vote.cloud == *cloud));
    let named = owner.secret.salted_envelope(&envelope.hash(&hash));
    if (have_all_voted || has_voted && is_first_epoch) && !record.votes.iter().any(|vote| vote.vote.envelope == named) {
        return Stored::Damaged(Fault::Envelope);
    }
    if hide {
        return Stored::Secret;
    }
    let signature = signature.filter(|_| !owner.unsigned).map(Box::new);
    Stored::Disclosed { content: Box::new(content), salt: owner.secret.content_salt(&hash), signature }
}

fn is_secret(tenant: &TenantId, key: &EventKey) -> bool {
    tenant.is_reserved() && is_confidential(key)
}

/// Recomputes the audit log page by page, and compares it with a chain of snapshots.
#[derive(Debug, Clone)]
pub struct Replay {
    latest: Snapshot,
    /// The sizes and roots of the snapshots that have not been reached yet, the latest first.
    ahead: Vec<(u64, Hash)>,
    log: Frontier,
}

impl Replay {
    /// `chain` must lead from the first snapshot to `latest`, whose certificate the caller has verified. If it does not, the error is the
    /// number of the last snapshot that is wrong or missing.
    pub fn new(latest: &Snapshot, chain: &[Snapshot]) -> Result<Self, u64> {
        let (mut digest, mut ahead) = (latest.digest(), Vec::new());
        for number in (1..=latest.number).rev() {
            let snapshot = chain.get(number as usize - 1).filter(|it| it.digest() == digest).ok_or(number)?;
            ahead.extend((snapshot.log_size > 0).then_some((snapshot.log_size, snapshot.log_root)));
            digest = snapshot.previous;
        }
        if digest == NO_PREVIOUS {
            Ok(Self { latest: latest.clone(), ahead, log: Frontier::default() })
        } else {
            Err(1)
        }
    }

    /// The position of the next row.
    pub fn position(&self) -> u64 {
        self.log.size()
    }

    pub fn is_done(&self) -> bool {
        self.position() == self.latest.log_size
    }

    /// Takes the next page if its entries are those of the snapshots. Otherwise nothing changes.
    pub fn advance(&mut self, page: &Page) -> bool {
        let (mut log, mut ahead) = (self.log.clone(), &self.ahead[..]);
        for row in &page.rows {
            log.append(row.entry().leaf_hash());
            while let Some(((_, root), later)) = ahead.split_last().filter(|((size, _), _)| *size == log.size()) {
                if *root != log.root() {
                    return false;
                }
                ahead = later;
            }
        }
        let Snapshot { log_size, log_root, .. } = &self.latest;
        if page.rows.is_empty() || !verify_consistency(log.size(), *log_size, &log.root(), log_root, &page.proof) {
            return false;
        }
        let left = ahead.len();
        self.ahead.truncate(left);
        self.log = log;
        true
    }

    /// The position of the first wrong entry of a page that was not taken, if `other` is the same page from a cloud that has it right.
    pub fn first_difference(&self, wrong: &Page, other: &Page) -> Option<u64> {
        let differs = wrong.rows.iter().zip(&other.rows).position(|(one, other)| one.entry() != other.entry())?;
        self.clone().advance(other).then_some(self.position() + differs as u64)
    }
}
