//! An agent's HMAC secret, which every cloud knows, and its signing key, which no cloud knows. The signing key is in a
//! `.key` file next to the secret's file.
//!
//! The first agent with a given name uses `agents/NAME.json`, and `agents/NAME.tenant` records its tenant. An agent with the same name in
//! another tenant uses `agents/TENANT/NAME.json`, so two tenants never share a secret. Earlier versions did not record the tenant: such a
//! file is still read for an existing agent, but never given to a new one.

use crate::base::clock;
use crate::base::files::{self, Readers};
use crate::connection::client::Client;
use crate::connection::context::{Context, ContextError, read_signing_key};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::OneCloud;
use crate::domains::tenants::write_secret;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use tercet_core::agents::{AgentSecret, Request, RequestSignature};
use tercet_core::ids::{CloudId, FedId, HolderId, TenantId};
use tercet_core::signature::SigningKey;
use tercet_core::text;

/// The file with an agent's HMAC secret, which `tercet agent create` writes next to `context.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgentKey {
    /// The id of the agent that the secret belongs to.
    pub agent: HolderId,
    /// The HMAC key with which the agent authenticates its reports to the clouds.
    pub secret: AgentSecret,
}

impl AgentKey {
    /// The path `agents/NAME.json`, which is the key file of the first agent created with this name in any tenant.
    /// Prefer [`find`](Self::find).
    pub fn path(context: &Context, agent: &HolderId) -> PathBuf {
        context.folder().join("agents").join(format!("{agent}.json"))
    }

    /// The path of the signing key that belongs to an agent's key file.
    pub fn signing_path(key_file: &Path) -> PathBuf {
        key_file.with_extension("key")
    }

    /// The path of an existing agent's key file. The file may be missing.
    pub fn find(context: &Context, tenant: &TenantId, agent: &HolderId) -> PathBuf {
        let first = Self::path(context, agent);
        let is_foreign = first.exists() && owner(&first).is_some_and(|owner| owner != tenant.as_str());
        let own = path_in(context, tenant, agent);
        if own.exists() || is_foreign { own } else { first }
    }

    /// The path for a new agent's key file. It never names a file that may belong to another tenant.
    pub fn path_for_new(context: &Context, tenant: &TenantId, agent: &HolderId) -> PathBuf {
        let found = Self::find(context, tenant, agent);
        if found.exists() && owner(&found).is_none() { path_in(context, tenant, agent) } else { found }
    }

    /// Reads or creates an agent's key at [`path_for_new`](Self::path_for_new). Also returns the path if the file was
    /// created.
    pub fn for_new(context: &Context, tenant: &TenantId, agent: &HolderId) -> Result<(Self, Option<PathBuf>), Error> {
        let path = Self::path_for_new(context, tenant, agent);
        let (key, is_new) = Self::read_or_make(&path, agent)?;
        if is_new && path == Self::path(context, agent) {
            let marker = path.with_extension(OWNER);
            files::replace(&marker, format!("{tenant}\n").as_bytes(), Readers::Anybody)
                .map_err(|error| Error::Invalid(format!("cannot write {}: {error}", marker.display())))?;
        }
        Ok((key, is_new.then_some(path)))
    }

    /// Copies an agent's key file from the path that an earlier version of Tercet used to
    /// [`path_for_new`](Self::path_for_new), if a quorum of clouds knows this agent by that key. Declaring or registering
    /// the agent again then keeps its secret.
    pub async fn recognise(
        client: &Client,
        context: &Context,
        tenant: &TenantId,
        agent: &HolderId,
    ) -> Result<(), Error> {
        let (old, new) = (Self::find(context, tenant, agent), Self::path_for_new(context, tenant, agent));
        if old == new {
            return Ok(());
        }
        let (key, fed) = (Self::read(&old)?, context.trust_bundle()?.genesis.fed_id());
        let (fed, secret) = (&fed, &key.secret);
        let read = |cloud: OneCloud| async move {
            let is_its = cloud.is_key_of(tenant, agent, fed, secret).await;
            is_its.or_else(|error| error.recover(|problem| (problem.code == "unknown_agent").then_some(false)))
        };
        // On one cloud's word, the secret of another tenant's agent could become this agent's too.
        let is_its = *client.quorum(&format!("whether {} is the key of agent {agent}", old.display()), read).await?;
        if is_its { key.write(&new) } else { Ok(()) }
    }

    /// Reads an agent's key file, or creates one with a random secret. Also returns whether the file is new.
    pub fn read_or_make(path: &Path, agent: &HolderId) -> Result<(Self, bool), Error> {
        if path.exists() {
            return Ok((Self::read(path)?, false));
        }
        let key = Self { agent: agent.clone(), secret: AgentSecret(crate::random()) };
        key.write(path)?;
        Ok((key, true))
    }

    fn write(&self, path: &Path) -> Result<(), Error> {
        write_secret(path, &serde_json::to_vec_pretty(self).expect("a key has string keys and no failing serialisers"))
    }

    /// Reads an agent's key file, which only its owner may be able to read.
    pub fn read(path: &Path) -> Result<Self, ContextError> {
        let bytes = crate::connection::context::read_secret(path)?;
        let invalid = |why: String| ContextError::Invalid { path: path.to_owned(), why };
        let text = text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
        serde_json::from_str(&text).map_err(|error| invalid(error.to_string()))
    }
}

/// The extension of the file that records the tenant of an agent's key file.
const OWNER: &str = "tenant";

fn owner(key: &Path) -> Option<String> {
    Some(std::fs::read_to_string(key.with_extension(OWNER)).ok()?.trim().to_owned())
}

fn path_in(context: &Context, tenant: &TenantId, agent: &HolderId) -> PathBuf {
    context.folder().join("agents").join(tenant.as_str()).join(format!("{agent}.json"))
}

/// The HMAC secret and signing key of a running agent, and the file from which they are reloaded after a rotation.
#[derive(Clone)]
pub(super) struct Secret {
    pub key: AgentKey,
    /// The agent's signing key; `None` for an agent that has only its HMAC secret.
    pub signing: Option<SigningKey>,
    file: Option<PathBuf>,
}

impl Secret {
    pub fn new(key: AgentKey, file: Option<PathBuf>) -> Result<Self, ContextError> {
        let path = file.as_deref().map(AgentKey::signing_path);
        // The signing key's path is that of the agent's HMAC secret file, with the extension `.key`. If the secret's
        // file has that extension itself, it must not be read as the signing key.
        let path = path.filter(|path| path.exists() && Some(path) != file.as_ref());
        Ok(Self { key, signing: path.as_deref().map(read_signing_key).transpose()?, file })
    }

    /// Reads the agent's key files again after a cloud refused a request. Returns whether they hold a different HMAC
    /// secret or signing key for this agent.
    pub fn reload(&mut self) -> bool {
        let keys = |it: &Self| (it.key.clone(), it.signing.as_ref().map(SigningKey::public));
        let read = self.file.clone().and_then(|file| Self::new(AgentKey::read(&file).ok()?, Some(file)).ok());
        read.filter(|new| new.key.agent == self.key.agent && keys(new) != keys(self)).map(|new| *self = new).is_some()
    }

    /// Starts to use a signing key that was added while the agent ran.
    pub fn find_signing_key(&mut self) {
        if self.signing.is_none() {
            self.signing = Self::new(self.key.clone(), self.file.clone()).ok().and_then(|it| it.signing);
        }
    }

    /// Signs a request for one cloud, if the agent has a signing key.
    pub fn sign(&self, fed: &FedId, cloud: &CloudId, mut call: Call) -> Call {
        if let (Some(key), Some((_, body))) = (&self.signing, &call.body) {
            let signed =
                Request { fed, cloud, path: &format!("/{}", call.path.join("/")), body }.sign(key, clock::now());
            call.headers.push((RequestSignature::HEADER, signed.to_string()));
        }
        call
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(folder: &Path) -> Context {
        let (ca, token_file, trust, tenant, tenant_key, clouds) = Default::default();
        Context { path: folder.join("context.toml"), ca, token_file, trust, tenant, tenant_key, clouds }
    }

    fn names() -> ([TenantId; 2], HolderId) {
        (["shop", "bank"].map(|name| TenantId::new(name).unwrap()), HolderId::new("db-1").unwrap())
    }

    #[test]
    fn agents_with_one_name_in_two_tenants_get_two_secrets() {
        let folder = tempfile::tempdir().unwrap();
        let (context, (tenants, agent)) = (context(folder.path()), names());
        let made = tenants.each_ref().map(|tenant| AgentKey::for_new(&context, tenant, &agent).unwrap());
        assert_ne!(made[0].0, made[1].0);
        for ((tenant, (key, path)), file) in tenants.iter().zip(made).zip(["db-1.json", "bank/db-1.json"]) {
            assert_eq!(path, Some(folder.path().join("agents").join(file)));
            assert_eq!(Some(AgentKey::find(&context, tenant, &agent)), path);
            assert_eq!(AgentKey::for_new(&context, tenant, &agent).unwrap(), (key, None), "a retry reuses the key");
        }
        assert!(!AgentKey::find(&context, &TenantId::new("third").unwrap(), &agent).exists());
    }

    #[test]
    fn a_key_file_of_an_earlier_version_is_found_but_not_given_to_a_new_agent() {
        let folder = tempfile::tempdir().unwrap();
        let (context, ([shop, bank], agent)) = (context(folder.path()), names());
        let (old, _) = AgentKey::read_or_make(&AgentKey::path(&context, &agent), &agent).unwrap();
        let (new, _) = AgentKey::for_new(&context, &bank, &agent).unwrap();
        assert_ne!(old, new);
        let found = [shop, bank].map(|tenant| AgentKey::read(&AgentKey::find(&context, &tenant, &agent)).unwrap());
        assert_eq!(found, [old, new]);
    }
}
