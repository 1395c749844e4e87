//! Checks a right while an action is planned, for actions that have no dry run. The nodes check it again.

use crate::prelude::*;
use tercet_core::accounts::Right;
use tercet_core::ids::TenantId;

pub async fn expect_right(view: &View, tenant: &TenantId, needed: Right) -> Result<(), Failure> {
    let token = &view.context().token().map_err(tercet::Error::from)?;
    let read = |cloud: OneCloud| async move { cloud.limited_account(token).await };
    match view.client().quorum("the rights of this account", read).await?.into_inner() {
        Some((account, rights)) if rights.right(tenant) < Some(needed) => {
            let right = match needed {
                Right::Viewer => "viewer",
                Right::Operator => "operator",
                Right::TenantAdmin => "tenant-admin",
            };
            Err(Failure::forbidden(format!("account {account} lacks the {right} right on tenant {tenant}")))
        }
        _ => Ok(()),
    }
}
