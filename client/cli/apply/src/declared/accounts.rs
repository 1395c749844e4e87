//! Reads accounts, and changes one account at a time, with a retry after a concurrent change.

use super::{Cluster, REFUSED};
use serde::de::DeserializeOwned;
use serde_json::json;
use tercet::objects::{Author, parse_spec, read_spec};
use tercet::plan::Edit;
use tercet::{Agreed, Error, OneCloud, Reply};
use tercet_api::objects::{ChangeAnswer, Object, Objects, Standing};
use tercet_cli_kit::exit::Failure;
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, CLUSTER};
use tercet_core::accounts::{Account, AccountId, Named};
use tercet_core::declared::ObjectId;
use tercet_core::register::tokens::PublicToken;
use tercet_core::signature::PublicKey;

/// How often a change to an account is attempted. Concurrent token changes conflict a few times at most.
const ATTEMPTS: usize = 5;

/// An account with its name.
pub struct Known {
    pub id: AccountId,
    pub account: Account,
}

impl Cluster<'_> {
    /// Generates a token. Returns its secret text, and the public part that the clouds store.
    pub fn new_token(&self) -> Result<(String, PublicToken), Failure> {
        let text = tercet::tokens::new_token(self.context.trust_bundle()?.genesis.fed_id());
        let public = PublicToken::of(&text);
        Ok((text, public))
    }

    pub async fn accounts(&self) -> Result<Vec<Known>, Failure> {
        Ok(self.client.agreed_objects(ACCOUNT, false).await?.iter().filter_map(|object| listed(object)).collect())
    }

    pub async fn administrators(&self) -> Result<Vec<AccountId>, Failure> {
        Ok(named(self.object(&ObjectId::new(ADMINISTRATORS, CLUSTER)).await?.as_deref())?)
    }

    /// The accounts and the administrators, from a quorum of clouds.
    pub async fn shown_accounts(&self) -> Result<(Vec<Known>, Vec<AccountId>), Failure> {
        futures::future::try_join(self.accounts(), self.administrators()).await
    }

    /// The accounts and the administrators as one cloud has them, for commands that only list them.
    pub async fn listed_accounts(&self) -> Reply<(Vec<Known>, Vec<AccountId>)> {
        let parse = |(accounts, administrators): (Objects, Option<Object>)| {
            Ok::<_, Error>((accounts.objects.iter().filter_map(listed).collect(), named(administrators.as_ref())?))
        };
        let read = |cloud: OneCloud| async move {
            let accounts = cloud.objects(Some(ACCOUNT), false).await?;
            let administrators = cloud.only(accounts.cloud()).object(&ObjectId::new(ADMINISTRATORS, CLUSTER)).await?;
            Ok(accounts.zip(administrators).try_map(parse)?)
        };
        self.globals.one_cloud(&self.client).or_another(read).await
    }

    async fn account_object(&self, name: &AccountId) -> Result<Agreed<Object>, Failure> {
        let id = ObjectId::new(ACCOUNT, name.as_str());
        let missing = || Failure::new(REFUSED, format!("there is no {id}; see `tercet account list`"));
        self.object(&id).await?.filter(|object| object.spec.is_some()).ok_or_else(missing)
    }

    /// Returns the account that has this key.
    pub async fn owner(&self, key: &PublicKey) -> Result<Option<Known>, Failure> {
        Ok(self.accounts().await?.into_iter().find(|known| known.account.keys.contains(key)))
    }

    /// The account with this name, else the one that the key belongs to.
    pub async fn account(&self, name: Option<&AccountId>, author: &Author) -> Result<Known, Failure> {
        if let Some(name) = name {
            return Ok(known(&*self.account_object(name).await?)?);
        }
        let key = author.public();
        let missing = || Failure::new(REFUSED, format!("key {key} belongs to no account; name one with --account"));
        self.owner(&key).await?.ok_or_else(missing)
    }

    /// Changes one account, and retries on the new version after a concurrent change.
    pub async fn change_account(
        &self,
        name: &AccountId,
        author: &Author,
        why: &str,
        change: impl Fn(&mut Account) -> Result<(), Failure>,
    ) -> Result<ChangeAnswer, Failure> {
        for attempt in 1.. {
            let before = self.account_object(name).await?;
            let mut account = read(&before)?;
            change(&mut account)?;
            let edit =
                Edit::new(ObjectId::new(ACCOUNT, name.as_str()), Some(before), json!(account).as_object().cloned());
            match self.client.apply_edits(author, std::slice::from_ref(&edit), why).await {
                Err(error) if error.code() == Some("change_conflict") && attempt < ATTEMPTS => {}
                answer => {
                    let answer = answer?;
                    self.log_revocations((answer.standing == Standing::InForce).then_some(&edit).into_iter());
                    return Ok(answer);
                }
            }
        }
        unreachable!("the last attempt returns")
    }
}

/// An account of a list, unless this version cannot read it.
fn listed(object: &Object) -> Option<Known> {
    known(object).inspect_err(|_| tercet::tell!("warning: left out an account that this version cannot read")).ok()
}

fn known(object: &Object) -> Result<Known, Error> {
    let id = AccountId::new(&object.name).map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(Known { id, account: read_spec(object)? })
}

fn named(administrators: Option<&Object>) -> Result<Vec<AccountId>, Error> {
    match administrators.filter(|object| object.spec.is_some()) {
        Some(object) => Ok(parse_spec::<Named>(object)?.accounts.into_iter().collect()),
        None => Ok(Vec::new()),
    }
}

pub fn read<T: DeserializeOwned>(object: &Object) -> Result<T, Failure> {
    Ok(parse_spec(object)?)
}
