//! Finds the rights behind a token, so that a plan can refuse what the nodes would refuse.

use crate::billing::pricing::spec_or_default;
use crate::connection::client::{Client, Route};
use crate::connection::error::OperationError;
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, Account, CLUSTER};
use tercet_core::declared::ObjectId;
use tercet_core::wire::sha256;

impl Client {
    /// The name and rights of the account that has this client's `token`. `None` if the token may do anything: it is the cluster's
    /// own, or an administrator's.
    pub async fn limited_account(
        &self,
        route: &Route,
        token: &str,
    ) -> Result<Option<(String, Account)>, OperationError> {
        let hash = sha256(token.as_bytes());
        for object in self.objects(route, Some(ACCOUNT), false).await?.objects {
            let account: Account = spec_or_default(Some(&object))?;
            if account.tokens.values().any(|token| token.hash == hash) {
                let named = self.object(route, &ObjectId::new(ADMINISTRATORS, CLUSTER)).await?.and_then(|it| it.spec);
                let named = named.as_ref().and_then(|spec| spec["accounts"].as_array());
                let administrates = named.is_some_and(|named| named.iter().any(|name| *name == *object.name));
                return Ok((!administrates).then_some((object.name, account)));
            }
        }
        Ok(None)
    }
}
