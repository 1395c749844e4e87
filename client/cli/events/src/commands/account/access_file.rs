//! The file that `tercet account create NAME --context-out FILE` writes.

use std::path::Path;
use tercet::context::{AccessFile, ContextError};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_core::accounts::{ALL_TENANTS, Account, AccountId, Right, Token};
use tercet_core::ids::TenantId;
use tercet_core::queues::Guarantee;
use tercet_core::register::accounts::ACCESS_FILE_TOKEN;
use tercet_core::register::tokens::PublicToken;
use tercet_core::signature::PublicKey;
use tercet_core::time::WallMillis;

/// An access file that is about to be written.
pub struct Output<'a> {
    pub path: &'a Path,
    pub is_new: bool,
    file: AccessFile,
}

impl<'a> Output<'a> {
    /// Generates credentials, or reuses those in the file, so that an interrupted command can be repeated.
    /// With `owners_key`, a new file gets only that public key.
    pub async fn open(
        cluster: &Cluster<'_>,
        path: &'a Path,
        name: &AccountId,
        owners_key: Option<PublicKey>,
    ) -> Result<Self, Failure> {
        if path == Path::new("-") {
            return Err(Failure::usage("--context-out needs the name of a file, which you keep for later updates"));
        }
        if !path.exists() {
            let mut file = AccessFile::new(path, name.clone(), cluster.new_token()?.0);
            if let Some(key) = owners_key {
                file.set_owners_key(key);
            }
            return Ok(Self { path, is_new: true, file });
        }
        let genesis = cluster.context.trust_bundle()?.genesis;
        match AccessFile::read(path) {
            Ok(file) if file.account == *name && file.trust_bundle()?.genesis == genesis => {
                let held = file.account_key()?.public();
                if owners_key.is_some_and(|key| key != held) {
                    let why = format!("{} holds another key than --public-key; name a new file", path.display());
                    return Err(Failure::new(REFUSED, why));
                }
                Ok(Self { path, is_new: false, file })
            }
            Ok(_) | Err(ContextError::Invalid { .. }) => {
                let why = format!("is not an access file of account {name} in this cluster; name a new file");
                Err(Failure::new(REFUSED, format!("{} exists, and {why}", path.display())))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub fn add_credentials(&self, account: &mut Account, expires: WallMillis) -> Result<(), Failure> {
        account.keys.insert(self.file.account_key()?.public());
        account.add_token(ACCESS_FILE_TOKEN, &PublicToken::of(&self.file.token), expires);
        Ok(())
    }

    /// Whether the file's key and token are this account's.
    pub fn belongs_to(&self, account: &Account) -> bool {
        let hash = PublicToken::of(&self.file.token).hash;
        self.file.account_key().is_ok_and(|key| account.keys.contains(&key.public()))
            && account.named_tokens().any(|(_, token)| token.hash == hash)
    }

    /// The entry of the file's token in its account.
    pub fn token_in<'b>(&self, account: &'b mut Account) -> Option<&'b mut Token> {
        let hash = PublicToken::of(&self.file.token).hash;
        account.tokens.values_mut().find(|token| token.hash == hash)
    }

    /// Writes the file. It gets a tenant's signing key only if the account may submit that tenant's events, which
    /// include the messages of a global-quorum queue.
    pub async fn write(
        &mut self,
        cluster: &Cluster<'_>,
        account: &Account,
        administrates: bool,
    ) -> Result<(), Failure> {
        let (context, file) = (&cluster.context, &mut self.file);
        file.refresh(context, &cluster.client).await?;
        let tenant_of = |target: &String| TenantId::new(target.rsplit(':').next()?.split('/').next()?).ok();
        let mut tenants = Vec::from_iter(account.rights.keys().filter_map(tenant_of));
        if administrates || account.rights.contains_key(ALL_TENANTS) {
            tenants.extend(context.tenant.clone());
        }
        file.tenant = file.tenant.take().or_else(|| tenants.first().cloned());
        let mut publishes_in = Vec::new();
        for (queue, _) in account.queues().filter(|(_, right)| *right >= Right::Operator) {
            if cluster.spec(&queue).await?.is_some_and(|spec| spec["guarantee"] == Guarantee::GlobalQuorum.as_str()) {
                publishes_in.extend(tenant_of(&queue.name));
            }
        }
        let may_submit = |tenant: &TenantId| {
            administrates || account.right(tenant) >= Some(Right::Operator) || publishes_in.contains(tenant)
        };
        file.retain_tenant_keys(may_submit);
        for tenant in tenants.into_iter().filter(may_submit) {
            // The key is parsed first, so that a damaged one is not passed on.
            match context.signing_key(&tenant).and_then(|_| context.tenant_key_file(&tenant)) {
                Err(ContextError::NoTenantKey { path, .. }) => tercet::tell!(
                    "warning: {} is missing, so the key that signs events of tenant {tenant} is not added",
                    path.display()
                ),
                key => file.set_tenant_key(tenant, key?.map(|(key, _)| key)),
            }
        }
        Ok(file.write(self.is_new)?)
    }
}
