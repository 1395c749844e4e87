//! Confirmers: the accounts that alone may confirm or reject a tenant's events at one cloud, and their signed decisions.
//!
//! A tenant has confirmers from its creation on, or never. [`Export`] is the file with which a third party checks who decided an event.

mod export;
mod history;
mod kind;

pub use crate::base::confirmer::{Decision, MAX_REASON_BYTES, SOURCE, SignedDecision, Verdict};
pub use export::{Export, Subject, VerifiedExport, proven_decisions};
pub(crate) use kind::validate;
pub use kind::{CONFIRMERS, ConfirmersSpec, MAX_CONFIRMERS, confirmers_id};

use crate::base::declared::{ObjectId, parse_spec};
use crate::base::ids::{CloudId, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, Rejection, refuse, reply};
use crate::base::time::WallMillis;
use crate::domains::view::Facts;
use crate::finality::events;
use crate::finality::ledger::{Ledger, Tx};
use crate::register::accounts::{self, AccountId};
use crate::register::{self, Stateful};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most decisions in one request.
pub const MAX_DECISIONS: usize = 256;

/// This layer of the state machine. It keeps nothing in memory.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Confirmers;

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores each decision and casts its vote. The node that proposes this has verified the signatures.
    Decide { created_at: WallMillis, tenant: TenantId, decisions: Vec<SignedDecision> },
}

/// This layer has no facts of its own: those of events report its decisions and votes.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

impl Stateful for Confirmers {
    type Command = Command;
    type Fact = Fact;
    type Reply = Vec<Result<(), Rejection>>;

    fn load(_: &dyn Records) -> Result<Self, Fatal> {
        Ok(Self)
    }

    fn apply(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, command: &Command) -> Answer<Self::Reply> {
        let Command::Decide { created_at, tenant, decisions } = command;
        if !tx.ledger.may_vote() {
            return Err(Rejection::EpochNotOpen.into());
        }
        if decisions.len() > MAX_DECISIONS {
            return Err(Rejection::TooLarge(format!("more than {MAX_DECISIONS} decisions at once")).into());
        }
        let tenant = tx.ledger.shared_tenant(tenant).ok_or_else(|| Rejection::UnknownTenant(tenant.clone()))?;
        let decide = |signed| {
            let allowed = check(tx.ledger, tx.records, &tenant.id, signed);
            reply(allowed.and_then(|()| events::decide_as_signed(tx, &tenant, signed, *created_at)))
        };
        Ok(decisions.iter().map(decide).collect::<Result<_, _>>()?)
    }

    fn object_changed(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, id: &ObjectId) -> Result<(), Fatal> {
        if id.kind == CONFIRMERS {
            events::require_confirmers(tx, id.in_tenant().map_err(Fatal)?.0);
        }
        Ok(())
    }
}

/// The accounts that confirm a tenant's events at a cloud.
#[doc(hidden)]
pub fn named(records: &dyn Records, tenant: &TenantId, cloud: &CloudId) -> Result<BTreeSet<AccountId>, Fatal> {
    Ok(register::spec::<ConfirmersSpec>(records, &confirmers_id(tenant, cloud))?.unwrap_or_default().accounts)
}

/// The refusal that a decision gets for its cloud or its signer, if any. It does not verify the signature.
#[doc(hidden)]
pub fn refusal(
    ledger: &Ledger,
    records: &dyn Records,
    tenant: &TenantId,
    signed: &SignedDecision,
) -> Result<Option<Rejection>, Fatal> {
    Ok(reply(check(ledger, records, tenant, signed))?.err())
}

fn check(ledger: &Ledger, records: &dyn Records, tenant: &TenantId, signed: &SignedDecision) -> Answer {
    let (Decision { account, cloud, .. }, me) = (&signed.decision, ledger.me());
    if !ledger.has_confirmers(tenant) {
        return refuse(
            Code::InvalidRequest,
            format!("tenant {tenant} has no confirmers, so it takes no signed decision"),
        );
    }
    if cloud != me && !mutant!(DecisionForAnyCloud) {
        return refuse(Code::Forbidden, format!("this decision is signed for cloud {cloud}, and this is {me}"));
    }
    let owner = accounts::by_key(records, &signed.key)?.filter(|(owner, _)| owner.as_str() == account);
    let Some((owner, _)) = owner else {
        return refuse(
            Code::Forbidden,
            format!("key {} is not a key of the account that the decision names", signed.key),
        );
    };
    let named = named(records, tenant, cloud)?;
    if named.contains(&owner) || (mutant!(RemovedConfirmerDecides) && was_confirmer(records, tenant, signed)?) {
        return Ok(());
    }
    let who = match named.is_empty() {
        true => "nobody does".to_owned(),
        false => format!("ask {}", Vec::from_iter(named.iter().map(AccountId::as_str)).join(" or ")),
    };
    refuse(Code::Forbidden, format!("{owner} does not confirm events of tenant {tenant} at {cloud}; {who}"))
}

/// Whether the signer is or was a confirmer for the decision's cloud. That cloud may have voted before it executed the removal, and
/// the others then still have to show who decided.
#[doc(hidden)]
pub fn was_confirmer(records: &dyn Records, tenant: &TenantId, signed: &SignedDecision) -> Result<bool, Fatal> {
    let Decision { account, cloud, .. } = &signed.decision;
    let Some(owner) = accounts::last_owner(records, &signed.key)?.filter(|owner| owner.as_str() == account) else {
        return Ok(false);
    };
    let lists = |spec: Vec<u8>| parse_spec::<ConfirmersSpec>(&spec).is_ok_and(|spec| spec.accounts.contains(&owner));
    Ok(named(records, tenant, cloud)?.contains(&owner)
        || register::history(records, &confirmers_id(tenant, cloud), usize::MAX)?
            .into_iter()
            .any(|version| version.spec.is_some_and(lists)))
}
