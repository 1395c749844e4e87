//! The values of services' secrets. Each is an event of the tenant `system`, so it reaches every cloud as any event does.
//!
//! The event's source contains the secret's name, so an object that names another secret's value finds nothing. A cloud votes for a
//! link only once it holds the values that the link's changes name, so a quorum holds every value in force. Executing a link needs none.
//! Deleting a secret orders all of its values to be erased.

use super::apply::{content, own};
use super::change::{self, Change};
use super::objects::{LINKS, OUTCOMES, Object, key_of_link};
use super::{SECRETS, SYSTEM, history, rules};
use crate::base::content::Content;
use crate::base::declared::ObjectId;
use crate::base::ids::{EventKey, Hash};
use crate::base::quote::Command;
use crate::base::records::{Broken, Records};
use crate::base::rejection::{Answer, Code, refuse};
pub(crate) use crate::base::rules::ERASED_SINCE;
use crate::base::table::{Prefix, Record, Table};
use crate::domains::secrets::{SECRET, SINCE, SaltedValue, SecretSpec};
use crate::finality::ledger::{Ledger, Tx};
use serde::{Deserialize, Serialize};

/// The prefix of the source of an event that holds a secret's value. `TENANT/NAME` follows.
const SOURCE: &str = "/secret-values/";

/// The event keys of the secret values that a change names, by change id. A change that names none has no row.
const NAMED: Table<Named> = Table::new(Prefix::SecretValues);

#[derive(Serialize, Deserialize)]
struct Named(Vec<EventKey>);

impl Record for Named {}

/// The event that carries a value of the secret `TENANT/NAME`, and the secret's spec, which refers to that event.
pub fn event(secret: &str, value: &SaltedValue) -> Result<(Content, SecretSpec), String> {
    let source = format!("{SOURCE}{secret}");
    EventKey::new(&source, "id").map_err(|_| format!("{secret:?} is not the name of a secret"))?;
    let content = change::own(&source, serde_json::to_vec(value).expect("a string"));
    let spec = SecretSpec::new(content.key.id().parse().expect("its id is a hash"));
    Ok((content, spec))
}

/// Whether an event of the tenant `system` holds a secret, which no API route may return.
pub fn is_confidential(key: &EventKey) -> bool {
    key.source() == SECRETS || is_value(key)
}

/// Whether an event of the tenant `system` holds the value of a service's secret.
pub fn is_value(key: &EventKey) -> bool {
    key.source().starts_with(SOURCE)
}

pub(super) fn read(content: &Content) -> Result<SaltedValue, String> {
    let payload = change::payload(content, content.key.source())?;
    serde_json::from_slice(payload).map_err(|_| "the payload is not a salted value".into())
}

/// The keys of the events that carry the secret values which a change names.
pub fn named_by(change: &Change) -> Vec<EventKey> {
    let secrets = change.operations.iter().filter(|operation| operation.kind == SECRET);
    secrets.filter_map(|operation| key_of(&operation.name, operation.spec.as_ref()?.get().as_bytes())).collect()
}

/// Whether this cloud holds the event of a secret's value.
pub fn is_held(ledger: &Ledger, records: &dyn Records, value: &EventKey) -> Result<bool, Broken> {
    Ok(held(ledger, records, value)?.is_some())
}

/// The value of one version of a secret. `None` if there is no such version, or this cloud does not hold the value yet.
pub fn value(
    ledger: &Ledger,
    records: &dyn Records,
    secret: &str,
    version: u64,
) -> Result<Option<SaltedValue>, Broken> {
    let object = super::version(records, &ObjectId::new(SECRET, secret), version)?;
    let Some(value) = object.and_then(|object| key_of(secret, &object.spec?)) else { return Ok(None) };
    Ok(held(ledger, records, &value)?.and_then(|content| read(&content).ok()))
}

/// The 32-byte secret that an agent's or tenant's spec refers to by the id `named`, if this cloud holds it.
pub fn declared_key(ledger: &Ledger, records: &dyn Records, named: &Hash) -> Result<Option<[u8; 32]>, Broken> {
    Ok(held(ledger, records, &change::key(SECRETS, named))?.and_then(|content| change::read_secret(&content).ok()))
}

/// Records which secret values a new change refers to, so that the change can wait until they have arrived. Nothing is
/// recorded until this cloud has adopted the register rules that introduced secrets: older versions of Tercet do not
/// wait, and all replicas must put the change into the same block.
pub(super) fn note(tx: &mut Tx<'_>, hash: &Hash, change: &Change) -> Result<(), Broken> {
    let named = named_by(change);
    if !named.is_empty() && rules::learnt(tx.records)? >= SINCE {
        NAMED.put(tx.records, &hash.0, &Named(named));
    }
    Ok(())
}

/// Whether this cloud holds every secret value that a change names. A vote for the change's block requires this
/// (PROTOCOL.md section 18), or a secret could come into force while no quorum holds its value.
pub(super) fn are_held(tx: &Tx<'_>, change: &Hash, rules: u32) -> Result<bool, Broken> {
    let named = if rules >= SINCE { NAMED.get(tx.records, &change.0)? } else { None };
    for value in named.iter().flat_map(|named| &named.0) {
        // An erased secret value will never arrive, so it must not block the block. Execution refuses the change
        // instead.
        if content(tx, SYSTEM, value, None)?.is_none() && !is_erased(tx.ledger, tx.records, value)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether this cloud has erased the event of a secret's value.
pub fn is_erased(ledger: &Ledger, records: &dyn Records, value: &EventKey) -> Result<bool, Broken> {
    let Some(tag) = ledger.tag(&own(SYSTEM), value) else { return Ok(false) };
    Ok(ledger.seen(records, &tag)?.is_some_and(|record| record.is_erased()))
}

/// The values of a secret that must be erased, each with the first deletion of the secret that followed it. Deletions
/// under register rules older than `ERASED_SINCE` erase nothing.
pub(crate) fn deleted(records: &dyn Records, secret: &ObjectId) -> Result<Vec<(EventKey, Object)>, Broken> {
    let (mut deleted, mut values) = (Vec::new(), Vec::new());
    for version in history(records, secret, usize::MAX)?.into_iter().rev() {
        match &version.spec {
            Some(spec) => values.extend(key_of(&secret.name, spec)),
            None if rules_of(records, &version)? >= ERASED_SINCE => {
                deleted.extend(values.drain(..).map(|value| (value, version.clone())));
            }
            None => {}
        }
    }
    Ok(deleted)
}

/// The version of the register rules under which an object's version was written. A version that a dry run wrote has no
/// block, and is treated as written under the rules that introduced erasure.
fn rules_of(records: &dyn Records, version: &Object) -> Result<u32, Broken> {
    let Some(outcome) = OUTCOMES.get(records, &version.change.0)? else { return Ok(ERASED_SINCE) };
    Ok(LINKS.get(records, &key_of_link(&outcome.place))?.map_or(0, |written| written.link.rules))
}

/// Refuses a secret's spec that refers to a value from before the secret was deleted, whether or not this cloud has
/// erased that value yet.
pub(super) fn check_not_deleted(records: &dyn Records, id: &ObjectId, spec: &[u8], rules: u32) -> Answer {
    let named = if rules >= ERASED_SINCE && id.kind == SECRET { key_of(&id.name, spec) } else { None };
    let Some(named) = named else { return Ok(()) };
    if !deleted(records, id)?.iter().any(|(value, _)| *value == named) {
        return Ok(());
    }
    let detail = format!(
        "{id}: that value was erased when the secret was deleted; set it again with `{}`",
        Command::new("tercet secret set").arg(&id.name).words("--file -")
    );
    refuse(Code::MissingReference, detail)
}

fn key_of(secret: &str, spec: &[u8]) -> Option<EventKey> {
    let spec: SecretSpec = serde_json::from_slice(spec).ok()?;
    EventKey::new(format!("{SOURCE}{secret}"), spec.value_id.to_string()).ok()
}

fn held(ledger: &Ledger, records: &dyn Records, key: &EventKey) -> Result<Option<Content>, Broken> {
    Ok(ledger.event(records, &own(SYSTEM), key)?.and_then(|event| Some(event.bodies.into_iter().next()?.content)))
}
