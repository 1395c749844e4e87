//! Finds and reads `context.toml`, which names the clouds, the certificate authority and the key files. `tercetd up` writes it; this
//! module never does. A token or key file that other users can read is rejected, because it must be considered compromised.
//!
//! An access file, which `tercet account create NAME --context-out FILE` writes, is a context that holds all of that itself.

mod access_file;

#[doc(hidden)]
pub use access_file::AccessFile;
pub use access_file::STATE_ENV;

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, NodeId, TenantId};
use tercet_core::quote::Command;
use tercet_core::signature::SigningKey;
use tercet_core::tenants::Tenant;
use tercet_keys::KeyFile;

/// The path of the context file, searched for in the working directory and each folder above it.
pub const DEFAULT_PATH: &str = ".tercet/context.toml";
/// The environment variable that names the context file. `--context` overrides it.
pub const ENV: &str = "TERCET_CONTEXT";
/// The largest file that a context refers to, in bytes.
const MAX_FILE_BYTES: u64 = 16 << 20;
const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// Why a context, or a file that it names, cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ContextError {
    /// No context file was named, and none is in this folder or above it.
    #[error(
        "no cluster context found: neither --context nor {ENV} is set, and no {DEFAULT_PATH} is in {0} or above; \
         start a cluster with `tercetd up`, or name the file with --context"
    )]
    NotFound(PathBuf),
    /// The file at `path` cannot be read or written. `why` is the operating system's error.
    #[error("cannot read {path}: {why}")]
    Unreadable { path: PathBuf, why: String },
    /// The file at `path` is too large or has the wrong content, as `why` explains.
    #[error("{path} is not valid: {why}")]
    Invalid { path: PathBuf, why: String },
    /// Other users can read or replace the secret at `path`, whose permission bits are `mode`.
    #[error(
        "{} holds a secret, and others may read or replace it (mode {mode:03o}); run `{}` as its owner. In a secret that \
         Kubernetes mounts, set `defaultMode: 0440`, and an `fsGroup` for the pod",
        path.display(),
        Command::new("chmod 600").path(path)
    )]
    LoosePermissions { path: PathBuf, mode: u32 },
    /// The signing key of `tenant` is not at `path`, and the tenant is not known to be unsigned.
    #[error(
        "there is no key for tenant {tenant} at {path}; check the name with `tercet tenant list`. Then copy the key there \
         from the tenant's administrator, or pass --tenant-key. To replace a lost key, or to create the tenant, which cannot be undone, \
         run `{}`",
        Command::new("tercet tenant create").arg(tenant)
    )]
    NoTenantKey { tenant: TenantId, path: PathBuf },
}

/// One node and the address of its client listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeAddress {
    /// The node's name, such as `aws-1`.
    pub id: NodeId,
    /// The address as `https://HOST:PORT`. The node's certificate must name that host.
    pub url: String,
}

/// One cloud and its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloudAddress {
    /// The cloud's name, which is unique in a context.
    pub name: CloudId,
    /// The nodes that a client begins with. It learns of later ones from the cloud's member list.
    pub nodes: Vec<NodeAddress>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    ca: PathBuf,
    token_file: PathBuf,
    trust: Option<PathBuf>,
    tenant: Option<TenantId>,
    tenant_key: Option<PathBuf>,
    clouds: Vec<CloudAddress>,
}

/// A parsed context file. All paths are resolved, and no secret is loaded yet. For an access file, `ca`, `token_file` and
/// `trust` are the file's own path, so read them through the methods.
#[derive(Debug, Clone)]
pub struct Context {
    /// The path of the context file.
    pub path: PathBuf,
    /// The PEM file of the certificate authority that signs the nodes' client listeners.
    pub ca: PathBuf,
    /// The file with the API token, which other users must not be able to read.
    pub token_file: PathBuf,
    /// The file with the trust bundle, which signing and offline verification need.
    pub trust: Option<PathBuf>,
    /// The tenant of commands that name none.
    pub tenant: Option<TenantId>,
    /// The signing key of the default tenant, if it is not at `tenants/NAME.key`.
    pub tenant_key: Option<PathBuf>,
    /// The clouds, in the order in which a client without a preferred cloud asks them.
    pub clouds: Vec<CloudAddress>,
}

impl Context {
    /// Finds the context as the command line does: the given file, else the one that the
    /// environment names, else the nearest `.tercet/context.toml` upwards of `from`.
    pub fn find(given: Option<&Path>, from: &Path) -> Result<Self, ContextError> {
        if let Some(path) = given {
            return Self::read(path);
        }
        if let Some(path) = std::env::var_os(ENV).filter(|path| !path.is_empty()) {
            return Self::read(Path::new(&path));
        }

        // A cluster folder that cannot be read ends the search too. Otherwise the command would go to another cluster above it.
        let ends_search = |path: &PathBuf| match path.try_exists() {
            Ok(_) => path.is_file(),
            Err(_) => path.parent().is_some_and(Path::is_dir),
        };
        let found = from.ancestors().map(|folder| folder.join(DEFAULT_PATH)).find(ends_search);
        Self::read(&found.ok_or_else(|| ContextError::NotFound(from.to_owned()))?)
    }

    /// Reads the context file at this path.
    pub fn read(path: &Path) -> Result<Self, ContextError> {
        let text = text(path, read_bounded(path)?)?;
        let file: File = match toml::from_str(&text) {
            Err(_) if AccessFile::resembles(&text) => return AccessFile::read(path)?.into_context(),
            parsed => parsed.map_err(|error| invalid(path, error))?,
        };
        check(&file.clouds).map_err(|why| invalid(path, why))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        Ok(Self {
            path: path.to_owned(),
            ca: folder.join(file.ca),
            token_file: folder.join(file.token_file),
            trust: file.trust.map(|trust| folder.join(trust)),
            tenant: file.tenant,
            tenant_key: file.tenant_key.map(|key| folder.join(key)),
            clouds: file.clouds,
        })
    }

    /// The folder that relative paths are relative to; new tenants' keys go to its `tenants/`.
    pub fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new(""))
    }

    /// The folder for the members, root updates and authorities that clients learn, and for the proxy's files. It is the context's
    /// own folder. For an access file, it is [`STATE_ENV`], else below `~/.local/state` or the temporary folder, and is created.
    pub fn state_folder(&self) -> Result<PathBuf, ContextError> {
        self.access_file()?.map_or_else(|| Ok(self.folder().to_owned()), |file| file.state_folder())
    }

    /// Whether the context holds its credentials itself.
    pub fn is_access_file(&self) -> bool {
        self.ca == self.path && self.path.file_name().is_some()
    }

    #[doc(hidden)]
    pub fn access_file(&self) -> Result<Option<AccessFile>, ContextError> {
        self.access_file_at(&self.path)
    }

    /// Reads the access file, unless `path` names a separate file.
    pub(crate) fn access_file_at(&self, path: &Path) -> Result<Option<AccessFile>, ContextError> {
        (self.is_access_file() && path == self.path).then(|| AccessFile::read(path)).transpose()
    }

    /// Reads the certificate authorities of the nodes, as PEM. Newer ones that clients have stored beside the context replace
    /// those in the file, if a quorum of root keys has signed them.
    pub fn ca_pem(&self) -> Result<Vec<u8>, ContextError> {
        let own_serial =
            self.access_file()?.and_then(|file| file.member_lists()).map_or(0, |it| it.authorities_serial());
        let stored = self.stored_lists().client_authorities.filter(|it| it.serial > own_serial);
        let signed = stored.filter(|it| self.trust_bundle().is_ok_and(|trust| it.was_signed(&trust.roots())));
        Ok(signed.iter().fold(self.ca_file()?, |pem, signed| signed.apply(pem)))
    }

    /// Reads the CA file alone.
    pub(crate) fn ca_file(&self) -> Result<Vec<u8>, ContextError> {
        let bytes = self.access_file()?.map_or_else(|| read_bounded(&self.ca), |file| Ok(file.ca.into_bytes()))?;
        match tercet_core::text::decode(&bytes) {
            Ok(pem) if pem.contains(PEM_BEGIN) => Ok(pem.into_owned().into_bytes()),
            // Reject the file here. Otherwise every node would seem to belong to another cluster.
            _ => {
                let why =
                    format!("it contains no PEM certificate; export it in PEM format, which has the line {PEM_BEGIN}");
                Err(invalid(&self.ca, why))
            }
        }
    }

    /// Reads the API token from the token file.
    pub fn token(&self) -> Result<String, ContextError> {
        let path = &self.token_file;
        let text = self.access_file_at(path)?.map_or_else(|| text(path, read_secret(path)?), |file| Ok(file.token))?;
        let token = text.trim();
        if token.is_empty() || !token.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(invalid(path, "it does not hold a token"));
        }
        Ok(token.to_owned())
    }

    /// Reads the trust bundle, which holds the cluster's public keys, and adds the root updates that clients have stored
    /// beside the context.
    pub fn trust_bundle(&self) -> Result<TrustBundle, ContextError> {
        let mut trust = self.trust_file()?;
        self.add_root_updates(&mut trust);
        Ok(trust)
    }

    /// Adds the root updates that are stored beside the context to `trust`, as far as they extend its own.
    pub fn add_root_updates(&self, trust: &mut TrustBundle) {
        trust.merge(self.stored_lists().root_updates.iter().map(Opening::from));
    }

    /// The member lists and root updates in the state folder, unverified. A missing or damaged file counts as empty,
    /// because clients fetch its contents again.
    pub(crate) fn stored_lists(&self) -> MemberLists {
        let bytes = self.state_folder().and_then(|folder| read_bounded(&folder.join(LISTS_FILE))).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Reads the trust bundle exactly as its file has it.
    pub fn trust_file(&self) -> Result<TrustBundle, ContextError> {
        let Some(path) = &self.trust else {
            return Err(invalid(&self.path, "it names no trust bundle; add trust = \"trust.json\""));
        };
        self.access_file_at(path)?.map_or_else(|| read_json(path, read_bounded(path)?), |file| file.trust_bundle())
    }

    /// The paths of a tenant's key and of its description.
    pub fn tenant_files(&self, tenant: &TenantId) -> (PathBuf, PathBuf) {
        let stem = self.folder().join("tenants").join(tenant.as_str());
        let key = match &self.tenant_key {
            Some(key) if self.tenant.as_ref() == Some(tenant) => key.clone(),
            _ => stem.with_extension("key"),
        };
        (key, stem.with_extension("json"))
    }

    /// The tenant's signing key, or `None` if the tenant was made without signatures.
    pub fn signing_key(&self, tenant: &TenantId) -> Result<Option<SigningKey>, ContextError> {
        let found = self.tenant_key_file(tenant)?;
        found.map(|(file, path)| file.key(&path).map_err(|why| invalid(&path, why))).transpose()
    }

    /// The tenant's key as it is stored, and the path of the file that has it.
    #[doc(hidden)]
    pub fn tenant_key_file(&self, tenant: &TenantId) -> Result<Option<(KeyFile, PathBuf)>, ContextError> {
        if let Some(key) = self.access_file()?.and_then(|file| file.tenant_key(tenant)) {
            return Ok(key.map(|key| (key, self.path.clone())));
        }
        let (key, description) = self.tenant_files(tenant);
        if key.exists() {
            return Ok(Some((read_key_file(&key)?, key)));
        }
        match self.tenant_description(&description) {
            Ok(Tenant { unsigned: true, .. }) => Ok(None),
            _ => Err(ContextError::NoTenantKey { tenant: tenant.clone(), path: key }),
        }
    }

    /// Reads a tenant's description, which holds its secret.
    pub fn tenant_description(&self, path: &Path) -> Result<Tenant, ContextError> {
        read_json(path, read_secret(path)?)
    }
}

/// Reads a key file: an Ed25519 seed as 64 hexadecimal digits, or a public key and the command that signs. The command runs only for
/// a signature, and only if the user has accepted it (docs/operate/keys.md).
pub fn read_signing_key(path: &Path) -> Result<SigningKey, ContextError> {
    read_key_file(path)?.key(path).map_err(|why| invalid(path, why))
}

#[doc(hidden)]
pub fn read_key_file(path: &Path) -> Result<KeyFile, ContextError> {
    KeyFile::parse(&text(path, read_secret(path)?)?).map_err(|why| invalid(path, why))
}

fn check(clouds: &[CloudAddress]) -> Result<(), String> {
    if clouds.is_empty() {
        return Err("it names no clouds".into());
    }
    for (at, cloud) in clouds.iter().enumerate() {
        if clouds[..at].iter().any(|other| other.name == cloud.name) {
            return Err(format!("cloud {} is named twice", cloud.name));
        }
        if cloud.nodes.is_empty() {
            return Err(format!("cloud {} has no nodes", cloud.name));
        }
        for node in &cloud.nodes {
            let url = reqwest::Url::parse(&node.url).map_err(|error| format!("url of node {}: {error}", node.id))?;
            if url.scheme() != "https" || url.host().is_none() {
                return Err(format!("url of node {} must be https://HOST:PORT, not {}", node.id, node.url));
            }
        }
    }
    Ok(())
}

/// Decodes a file's text, whichever encoding its editor used.
fn text(path: &Path, bytes: Vec<u8>) -> Result<String, ContextError> {
    tercet_core::text::decode(&bytes).map(std::borrow::Cow::into_owned).map_err(|why| invalid(path, why))
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path, bytes: Vec<u8>) -> Result<T, ContextError> {
    serde_json::from_str(&text(path, bytes)?).map_err(|error| invalid(path, error))
}

/// Reads a secret file, after checking that other users cannot read or change it.
pub(crate) fn read_secret(path: &Path) -> Result<Vec<u8>, ContextError> {
    expect_private(path)?;
    read_bounded(path)
}

/// Refuses a file that other users can read or change.
pub fn expect_private(path: &Path) -> Result<(), ContextError> {
    #[cfg(unix)]
    {
        use nix::unistd::{Gid, getegid, geteuid, getgroups};
        use std::os::unix::fs::MetadataExt;
        let found = metadata(path)?;
        let file = tercet_core::secrecy::File { mode: found.mode() & 0o777, owner: found.uid(), group: found.gid() };
        let groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]).map(Gid::as_raw);
        if !file.is_secret(geteuid().as_raw(), &groups.collect::<Vec<_>>()) {
            return Err(ContextError::LoosePermissions { path: path.to_owned(), mode: file.mode });
        }
    }
    Ok(())
}

pub(crate) fn read_bounded(path: &Path) -> Result<Vec<u8>, ContextError> {
    let len = metadata(path)?.len();
    if len > MAX_FILE_BYTES {
        return Err(invalid(path, format!("it has {len} bytes, and the limit is {MAX_FILE_BYTES}")));
    }
    // A pipe or a device reports no length, so the read itself is limited too.
    let (file, mut bytes) = (std::fs::File::open(path), Vec::new());
    let read = file
        .and_then(|file| std::io::Read::read_to_end(&mut std::io::Read::take(file, MAX_FILE_BYTES + 1), &mut bytes));
    if read.map_err(|error| unreadable(path, &error))? as u64 > MAX_FILE_BYTES {
        return Err(invalid(path, format!("it has more than the limit of {MAX_FILE_BYTES} bytes")));
    }
    Ok(bytes)
}

fn metadata(path: &Path) -> Result<std::fs::Metadata, ContextError> {
    std::fs::metadata(path).map_err(|error| unreadable(path, &error))
}

fn invalid(path: &Path, why: impl ToString) -> ContextError {
    ContextError::Invalid { path: path.to_owned(), why: why.to_string() }
}

pub(crate) fn unreadable(path: &Path, error: &std::io::Error) -> ContextError {
    ContextError::Unreadable { path: path.to_owned(), why: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const TEXT: &str = r#"
ca = "ca/client.pem"
token_file = "admin.token"
trust = "trust.json"
tenant = "default"
tenant_key = "tenants/default.key"

[[clouds]]
name = "gcp"
[[clouds.nodes]]
id = "gcp-1"
url = "https://127.0.3.1:4001"
"#;

    fn write(folder: &Path, name: &str, text: &str, mode: u32) -> PathBuf {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        path
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), "context.toml", TEXT, 0o600);
        let context = Context::read(&path).unwrap();
        assert_eq!(context.token_file, folder.path().join("admin.token"));
        assert_eq!(context.clouds[0].nodes[0].id.as_str(), "gcp-1");
        let other = TenantId::new("other").unwrap();
        assert_eq!(context.tenant_files(&other).0, folder.path().join("tenants/other.key"));
    }

    #[test]
    fn a_context_is_found_from_folders_below() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), DEFAULT_PATH, TEXT, 0o600);
        let below = folder.path().join("a/b");
        std::fs::create_dir_all(&below).unwrap();
        assert_eq!(Context::find(None, &below).unwrap().path, folder.path().join(DEFAULT_PATH));
    }

    #[test]
    fn a_context_that_cannot_be_read_is_not_passed_over_for_one_above() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), DEFAULT_PATH, TEXT, 0o600);
        let project = folder.path().join("project");
        let nearest = project.join(DEFAULT_PATH);
        std::fs::create_dir_all(nearest.parent().unwrap()).unwrap();
        // Unlike a permission, a loop of links also stops root.
        std::os::unix::fs::symlink(&nearest, &nearest).unwrap();

        let error = Context::find(None, &project).unwrap_err();

        assert!(matches!(&error, ContextError::Unreadable { path, .. } if *path == nearest), "{error}");
    }

    #[test]
    fn a_token_that_others_can_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), "context.toml", TEXT, 0o600);
        write(folder.path(), "admin.token", "abc\n", 0o644);
        let context = Context::read(&path).unwrap();
        let error = context.token().unwrap_err().to_string();
        assert!(error.contains("chmod 600"), "{error}");
        write(folder.path(), "admin.token", "abc\n", 0o600);
        assert_eq!(context.token().unwrap(), "abc");
    }

    #[test]
    fn an_authority_is_a_certificate_in_pem_however_it_was_saved() {
        let folder = tempfile::tempdir().unwrap();
        let context = Context::read(&write(folder.path(), "context.toml", TEXT, 0o600)).unwrap();
        let pem = "-----BEGIN CERTIFICATE-----\r\nMAA=\r\n-----END CERTIFICATE-----\r\n";
        write(folder.path(), "ca/client.pem", &format!("\u{feff}{pem}"), 0o600);
        assert_eq!(context.ca_pem().unwrap(), pem.as_bytes());
        // Empty, and as Windows exports it.
        for bytes in [&b""[..], b"\x30\x82\x01\xff"] {
            std::fs::write(&context.ca, bytes).unwrap();
            assert!(context.ca_pem().unwrap_err().to_string().contains("no PEM certificate"));
        }
    }

    #[test]
    fn unknown_keys_and_plain_http_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        for (bad, why) in [
            (format!("colour = 1\n{TEXT}"), "colour"),
            (TEXT.replace("https", "http"), "https"),
            (
                TEXT.replace("[[clouds.nodes]]\nid = \"gcp-1\"\nurl = \"https://127.0.3.1:4001\"", "nodes = []"),
                "no nodes",
            ),
        ] {
            let path = write(folder.path(), "context.toml", &bad, 0o600);
            let error = Context::read(&path).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn a_key_file_holds_a_seed() {
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), "t.key", &format!("{}\n", "07".repeat(32)), 0o600);
        assert_eq!(read_signing_key(&path).unwrap().seed(), [7; 32]);
        let marked = write(folder.path(), "marked.key", &format!("\u{feff}{}\r\n", "07".repeat(32)), 0o600);
        assert_eq!(read_signing_key(&marked).unwrap().seed(), [7; 32], "as an editor on Windows saves it");
        let bad = write(folder.path(), "bad.key", "xyz", 0o600);
        assert!(read_signing_key(&bad).is_err());
    }
}
