//! The corrections of each event, and the reasons for which a waiting event can only be rejected.

use super::{Present, tag_in};
use crate::base::content::Content;
use crate::base::decision::{self, Decision};
use crate::base::ids::{EventKey, Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Table};
use crate::base::time::WallMillis;
use crate::base::withdrawal;
use crate::finality::events::{Body, Level};
use crate::finality::ledger::{Ledger, Tx};

/// The CloudEvents attribute with the time after which an event can no longer be confirmed.
pub const EXPIRY_TIME: &str = "expirytime";
const PAGE: usize = 64;

/// The key is the tag of the original, a zero byte, and the tag of its correction.
const LINKS: Table<Present> = Table::new(Prefix::Corrections);

/// An event that supersedes another, and is FINAL or may become so.
#[derive(Debug, Clone)]
pub struct Correction {
    pub level: Level,
    /// It is `None` once the correction is erased.
    pub body: Option<Body>,
}

/// Why a waiting event can only be rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obsolete {
    #[error("superseded by {}", .0.as_ref().map_or("an erased event", EventKey::id))]
    Superseded(Option<EventKey>),
    #[error("withdrawn by its submitter")]
    Withdrawn,
    #[error("past its deadline of {}", .0.to_rfc3339())]
    Expired(WallMillis),
}

impl Obsolete {
    /// Whether a content's deadline has passed at this time.
    pub fn expired(content: &Content, now: WallMillis) -> Option<Self> {
        let deadline = WallMillis::from_rfc3339(content.attribute(EXPIRY_TIME)?)?;
        (deadline <= now).then_some(Self::Expired(deadline))
    }
}

/// The event that a content corrects. An operator's choice between two contents names their event in the same way, but is
/// no correction.
pub fn original_of(content: &Content) -> Option<&EventKey> {
    let is_choice = || content.key.source() == decision::SOURCE && Decision::read(content).is_some();
    content.supersedes.as_ref().filter(|_| !is_choice())
}

pub(super) fn add(tx: &mut Tx<'_>, tag: &Tag, content: &Content) {
    if let Some(original) = original_of(content).and_then(|key| tx.ledger.tag(&content.tenant, key)) {
        LINKS.put(tx.records, &[&original.0[..], &[0], &tag.0].concat(), &Present);
    }
}

/// At most `limit` corrections of an event. A rejected one supersedes nothing, and is left out.
pub fn corrections(ledger: &Ledger, records: &dyn Records, of: &Tag, limit: usize) -> Result<Vec<Correction>, Fatal> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let mut page = LINKS.starting(records, &of.0, after.as_deref(), PAGE)?;
        for (key, Present) in &page {
            found.extend(correction(ledger, records, of, &tag_in(key))?);
            if found.len() == limit {
                return Ok(found);
            }
        }
        if page.len() < PAGE {
            return Ok(found);
        }
        after = page.pop().map(|(key, _)| key);
    }
}

fn correction(ledger: &Ledger, records: &dyn Records, of: &Tag, tag: &Tag) -> Result<Option<Correction>, Fatal> {
    let Some(record) = ledger.seen(records, tag)?.filter(|it| it.level != Level::Quarantined) else { return Ok(None) };
    if record.is_erased() {
        return Ok(Some(Correction { level: record.level, body: None }));
    }

    // Another content, which corrects nothing, may have won under the same id.
    for (at, hash) in record.contents.iter().enumerate() {
        let body = ledger.body(records, &record, at)?;
        let original = original_of(&body.content).and_then(|key| ledger.tag(&body.content.tenant, key));
        if original == Some(*of) && ledger.level_of(records, tag, Some(hash))? != Some(Level::Quarantined) {
            return Ok(Some(Correction { level: record.level, body: Some(body) }));
        }
    }
    Ok(None)
}

/// The event by which the tenant has withdrawn the one with this tag.
pub fn withdrawal_of(
    ledger: &Ledger,
    records: &dyn Records,
    tenant: &TenantId,
    of: &Tag,
) -> Result<Option<Body>, Fatal> {
    let wanted = withdrawal::content(tenant, of);
    let held = ledger.event(records, tenant, &wanted.key)?;
    Ok(held.into_iter().flat_map(|event| event.bodies).find(|body| body.content == wanted))
}

/// Why this content of a waiting event can only be rejected, by a cloud whose clock shows `now`.
pub fn obsolete(
    ledger: &Ledger,
    records: &dyn Records,
    (tag, content): (&Tag, &Content),
    now: WallMillis,
) -> Result<Option<Obsolete>, Fatal> {
    if let Some(first) = corrections(ledger, records, tag, 1)?.pop() {
        return Ok(Some(Obsolete::Superseded(first.body.map(|body| body.content.key))));
    }
    let withdrawn = withdrawal_of(ledger, records, &content.tenant, tag)?.map(|_| Obsolete::Withdrawn);
    Ok(withdrawn.or_else(|| Obsolete::expired(content, now)))
}
