//! An access file: a context that holds its credentials and public keys itself, so that it can be mounted as one secret.
//!
//! It may be read-only, so what a client learns goes into a state folder. It is read again by its path whenever a credential is
//! needed, because Kubernetes updates a secret by switching a symbolic link.

use super::{
    CloudAddress, Context, ContextError, PEM_BEGIN, check, expect_private, invalid, metadata, read_bounded, text,
};
use crate::base::files::{self, Readers};
use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{AccessFlags, access, geteuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use tercet_api::members::MemberLists;
use tercet_core::accounts::AccountId;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::TenantId;
use tercet_core::register::tokens;
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_keys::KeyFile;

/// The environment variable that names the state folder of an access file.
pub const STATE_ENV: &str = "TERCET_STATE_DIR";
const HEADER: &str = "# A Tercet access file. It holds secrets. Use it with --context or TERCET_CONTEXT.\n";
/// Stands for the key of a tenant that accepts events without a signature.
const UNSIGNED: &str = "unsigned";

/// The contents of an access file. Programs read one through [`Context`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessFile {
    pub account: AccountId,
    pub tenant: Option<TenantId>,
    pub token: String,
    account_key: KeyFile,
    pub(super) ca: String,
    /// The trust bundle, as JSON.
    pub trust: String,
    /// The signed member lists, and the statement of the authorities in `ca`, as JSON.
    members: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    tenant_keys: BTreeMap<TenantId, KeyFile>,
    clouds: Vec<CloudAddress>,
    #[serde(skip)]
    path: PathBuf,
}

impl AccessFile {
    /// Generates an account key. [`Self::refresh`] completes the file.
    pub fn new(path: &Path, account: AccountId, token: String) -> Self {
        let (tenant, ca, trust, members, tenant_keys, clouds) = Default::default();
        let (account_key, path) = (KeyFile::of_seed(&crate::random()), path.to_owned());
        Self { account, tenant, token, account_key, ca, trust, members, tenant_keys, clouds, path }
    }

    /// Replaces the account key with the public half of one that its owner holds.
    pub fn set_owners_key(&mut self, key: PublicKey) {
        self.account_key = KeyFile::of_owner(key);
    }

    /// The account's key and the tenants' keys, as they are stored.
    pub fn key_files(&self) -> impl Iterator<Item = &KeyFile> {
        [&self.account_key].into_iter().chain(self.tenant_keys.values())
    }

    /// Whether a context's text has what an ordinary context only names.
    pub(super) fn resembles(text: &str) -> bool {
        text.contains(tokens::PREFIX) || text.contains(PEM_BEGIN)
    }

    pub fn read(path: &Path) -> Result<Self, ContextError> {
        if !metadata(path)?.is_file() {
            return Err(invalid(path, "an access file must be a regular file, because it is read repeatedly"));
        }
        let text = text(path, read_bounded(path)?)?;
        // The parser's full message quotes the line, which may hold a secret.
        let file: Self = toml::from_str(&text).map_err(|error| {
            let before = error.span().filter(|span| span.end > 0).and_then(|span| text.get(..span.start));
            let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
            invalid(path, format!("{}{}; it is not an intact access file", line.unwrap_or_default(), error.message()))
        })?;
        match expect_private(path) {
            // Tercet and Kubernetes mount a secret read-only, and by default readable for every user of its container.
            Err(ContextError::LoosePermissions { mode, .. }) if mode & 0o022 == 0 && is_mounted_read_only(path) => {}
            checked => checked?,
        }
        check(&file.clouds).map_err(|why| invalid(path, why))?;
        Ok(Self { path: path.to_owned(), ..file })
    }

    /// Takes the current addresses, authorities and public keys from a context and its client.
    pub async fn refresh(&mut self, context: &Context, client: &Client) -> Result<(), Error> {
        let mut trust = context.trust_bundle()?;
        client.refresh_trust(&Route::Any, &mut trust).await?;
        self.set_trust(&trust);
        let MemberLists { lists, client_authorities, .. } = client.addresses.lists();
        let pem = client_authorities.iter().fold(context.ca_pem()?, |pem, signed| signed.apply(pem));
        self.ca = String::from_utf8_lossy(&pem).into_owned();
        let mut members = MemberLists::new(lists);
        members.client_authorities = client_authorities;
        self.members = (members != MemberLists::default()).then(|| serde_json::json!(members).to_string());
        self.clouds.clone_from(&context.clouds);
        Ok(())
    }

    pub fn set_trust(&mut self, trust: &TrustBundle) {
        self.trust = serde_json::json!(trust).to_string();
    }

    /// Adds a tenant's signing key; `None` for an unsigned tenant.
    pub fn set_tenant_key(&mut self, tenant: TenantId, key: Option<KeyFile>) {
        self.tenant_keys.insert(tenant, key.unwrap_or_else(|| KeyFile::Seed(UNSIGNED.into())));
    }

    pub fn retain_tenant_keys(&mut self, keeps: impl Fn(&TenantId) -> bool) {
        self.tenant_keys.retain(|tenant, _| keeps(tenant));
    }

    /// Writes the file with mode 600. A new one never replaces another file.
    pub fn write(&self, is_new: bool) -> Result<(), Error> {
        let text = HEADER.to_owned() + &toml::to_string(self).expect("it has only strings, lists and tables");
        let write = if is_new { files::create } else { files::replace };
        tercet_keys::git::exclude(&self.path)
            .and_then(|()| write(&self.path, text.as_bytes(), Readers::Owner))
            .map_err(|error| Error::Invalid(format!("cannot write {}: {error}", self.path.display())))
    }

    pub fn account_key(&self) -> Result<SigningKey, ContextError> {
        self.account_key.key(&self.path).map_err(|why| invalid(&self.path, format!("account_key: {why}")))
    }

    /// `None` if the file does not know the tenant, and `Some(None)` for an unsigned one.
    pub(super) fn tenant_key(&self, tenant: &TenantId) -> Option<Option<KeyFile>> {
        let key = self.tenant_keys.get(tenant)?;
        let is_unsigned = matches!(key, KeyFile::Seed(text) if text == UNSIGNED);
        Some((!is_unsigned).then(|| key.clone()))
    }

    pub fn trust_bundle(&self) -> Result<TrustBundle, ContextError> {
        serde_json::from_str(&self.trust).map_err(|error| invalid(&self.path, format!("trust: {error}")))
    }

    /// The member lists and authorities from when the file was written, unverified.
    pub(crate) fn member_lists(&self) -> Option<MemberLists> {
        serde_json::from_str(self.members.as_ref()?).ok()
    }

    pub(super) fn into_context(self) -> Result<Context, ContextError> {
        // A file that was cut short is still TOML, and would silently tolerate the loss of no cloud.
        let genesis = self.trust_bundle()?.genesis;
        if let Some(cloud) = genesis.clouds().find(|cloud| self.clouds.iter().all(|it| it.name != **cloud)) {
            return Err(invalid(&self.path, format!("it lacks cloud {cloud}; copy the whole file again")));
        }
        let Self { path, tenant, clouds, .. } = self;
        let (ca, token_file, trust) = (path.clone(), path.clone(), Some(path.clone()));
        Ok(Context { path, ca, token_file, trust, tenant, tenant_key: None, clouds })
    }

    pub(super) fn state_folder(&self) -> Result<PathBuf, ContextError> {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let folder = match variable(STATE_ENV) {
            Some(named) => named,
            None => {
                let absolute = |name: &str| variable(name).filter(|path| path.is_absolute());
                let home = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
                let name = format!("{}-{}", self.account, &self.trust_bundle()?.genesis.fed_id().to_string()[..8]);
                let usual = home.map(|home| home.join("tercet").join(&name)).filter(|it| make_writable(it).is_ok());
                // The user of a container often has no home.
                return usual.map_or_else(|| temporary_folder(&name), Ok);
            }
        };
        make_writable(&folder).map_err(|error| unusable(&folder, error))?;
        Ok(folder)
    }
}

fn is_mounted_read_only(path: &Path) -> bool {
    statvfs(path).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_RDONLY))
}

fn make_writable(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    Ok(access(folder, AccessFlags::W_OK)?)
}

/// Any user can create this folder first, and could then replace the proxy's socket.
fn temporary_folder(name: &str) -> Result<PathBuf, ContextError> {
    let folder = std::env::temp_dir().join(format!("tercet-{}-{name}", geteuid()));
    let found = make_writable(&folder).and_then(|()| folder.symlink_metadata()).map_err(|it| unusable(&folder, it))?;
    let is_private = found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0;
    if is_private { Ok(folder) } else { Err(unusable(&folder, "another user could change it")) }
}

fn unusable(folder: &Path, why: impl std::fmt::Display) -> ContextError {
    invalid(
        folder,
        format!("it cannot be the state folder: {why}; set {STATE_ENV} to a writable folder that outlives restarts"),
    )
}
