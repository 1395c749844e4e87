//! Finds the rights behind a token, so that a plan can refuse what the nodes would refuse.

use crate::connection::error::Error;
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::register::objects::read_spec;
use tercet_api::objects::{Object, Objects};
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, Account, CLUSTER};
use tercet_core::declared::ObjectId;
use tercet_core::wire::sha256;

#[doc(hidden)]
impl OneCloud {
    /// The name and rights of the account that has this client's `token`. `None` if the token may do anything: it is the cluster's
    /// own, or an administrator's.
    pub async fn limited_account(&self, token: &str) -> Reply<Option<(String, Account)>> {
        let hash = sha256(token.as_bytes());
        let limited = |(accounts, administrators): (Objects, Option<Object>)| {
            let named = administrators.as_ref().and_then(|it| it.spec.as_ref()?["accounts"].as_array());
            for object in accounts.objects {
                let account: Account = read_spec(&object)?;
                if account.tokens.values().any(|token| token.hash == hash) {
                    let administrates = named.is_some_and(|named| named.iter().any(|name| *name == *object.name));
                    return Ok((!administrates).then_some((object.name, account)));
                }
            }
            Ok::<_, Error>(None)
        };
        self.or_another(|cloud| async move {
            let accounts = cloud.objects(Some(ACCOUNT), false).await?;
            let administrators = cloud.only(accounts.cloud()).object(&ObjectId::new(ADMINISTRATORS, CLUSTER)).await?;
            Ok(accounts.zip(administrators).try_map(limited)?)
        })
        .await
    }
}
