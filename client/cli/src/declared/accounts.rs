//! Reads accounts, and changes one account at a time, with a retry after a concurrent change.

use super::kinds::{ACCOUNT, ADMINISTRATORS, CLUSTER};
use super::{Cluster, REFUSED};
use crate::exit::Failure;
use serde::de::DeserializeOwned;
use serde_json::value::to_raw_value;
use tercet::client::Route;
use tercet::objects::{Author, Draft};
use tercet_api::objects::{ChangeAnswer, Object};
use tercet_core::accounts::{Account, AccountId, Named};
use tercet_core::declared::ObjectId;
use tercet_core::register::change::Operation;
use tercet_core::register::tokens::PublicToken;
use tercet_core::signature::PublicKey;

/// Two programs that make tokens of one account at once meet a few times at most.
const ATTEMPTS: usize = 5;

/// An account with its name.
pub struct Known {
    pub id: AccountId,
    pub account: Account,
    pub object: Object,
}

impl Cluster<'_> {
    /// A new token's text, and what the clouds store of it.
    pub async fn new_token(&self) -> Result<(String, PublicToken), Failure> {
        let text = self.client.new_token(self.context.trust_bundle()?.genesis.fed_id()).await?;
        let public = PublicToken::of(&text);
        Ok((text, public))
    }

    pub async fn accounts(&self) -> Result<Vec<Known>, Failure> {
        let found = self.client.objects(&self.globals.reading(), Some(ACCOUNT), false).await?;
        found.objects.into_iter().map(known).collect()
    }

    pub async fn administrators(&self) -> Result<Vec<AccountId>, Failure> {
        let object = self.object(&ObjectId::new(ADMINISTRATORS, CLUSTER)).await?;
        match object.filter(|object| object.spec.is_some()) {
            Some(object) => Ok(read::<Named>(&object)?.accounts.into_iter().collect()),
            None => Ok(Vec::new()),
        }
    }

    /// Whose key it is.
    pub async fn owner(&self, key: &PublicKey) -> Result<Option<Known>, Failure> {
        Ok(self.accounts().await?.into_iter().find(|known| known.account.keys.contains(key)))
    }

    /// The account with this name, else the one that the key belongs to.
    pub async fn account(&self, name: Option<&AccountId>, author: &Author) -> Result<Known, Failure> {
        if let Some(name) = name {
            let id = ObjectId::new(ACCOUNT, name.as_str());
            let missing = || Failure::new(REFUSED, format!("there is no {id}; see `tercet account list`"));
            return known(self.object(&id).await?.filter(|object| object.spec.is_some()).ok_or_else(missing)?);
        }
        let key = author.public();
        let missing = || Failure::new(REFUSED, format!("key {key} belongs to no account; name one with --account"));
        self.owner(&key).await?.ok_or_else(missing)
    }

    /// Changes one account, and looks at it again if somebody else changed it meanwhile.
    pub async fn change_account(
        &self,
        name: &AccountId,
        author: &Author,
        why: &str,
        change: impl Fn(&mut Account) -> Result<(), Failure>,
    ) -> Result<ChangeAnswer, Failure> {
        for attempt in 1.. {
            let after = self.height().await?;
            let Known { mut account, object, .. } = self.account(Some(name), author).await?;
            change(&mut account)?;
            let spec = to_raw_value(&account).map_err(|error| Failure::usage(error.to_string()))?;
            let operation = Operation {
                kind: ACCOUNT.into(),
                name: name.to_string(),
                replaces: Some(object.hash),
                spec: Some(spec),
            };
            let draft = Draft { after, operations: vec![operation], why: why.to_owned(), ..Draft::default() };
            match self.client.change(&Route::Any, author, draft).await {
                Err(error) if error.code() == Some("change_conflict") && attempt < ATTEMPTS => {}
                answer => return Ok(answer?),
            }
        }
        unreachable!("the last attempt returns")
    }
}

fn known(object: Object) -> Result<Known, Failure> {
    Ok(Known { id: AccountId::new(&object.name)?, account: read(&object)?, object })
}

pub(super) fn read<T: DeserializeOwned>(object: &Object) -> Result<T, Failure> {
    let spec = object.spec.clone().unwrap_or_default();
    serde_json::from_value(spec).map_err(|error| {
        let why = format!(
            "cannot parse {} {} ({error}); upgrade this program if it is older than the cluster",
            object.kind, object.name
        );
        Failure::new(crate::exit::OTHER, why)
    })
}
