//! The keys that were in use when a backup was taken, and their comparison with those of a recovery file.
//!
//! A file is refused only on proof that it is older than the backup: its key had been replaced by then. No clock is compared.

use crate::recovery::{Folder, TRUST};
use crate::{Row, Summary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tercet_api::authorities::fingerprints;
use tercet_core::certificate::TrustBundle;
use tercet_core::declared::ObjectId;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, Hash, TenantId};
use tercet_core::records::MemoryRecords;
use tercet_core::register::tokens::PublicToken;
use tercet_core::register::{history, spec};
use tercet_core::secrets::{SEALING_KEY, SealingKey};
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_core::state::State;
use tercet_core::tenants::TenantSpec;

/// The most bytes of rows that are kept for the comparison. The keys of a backup with more are not compared.
const MAX_KEY_ROW_BYTES: usize = 64 << 20;
/// The most tenants that a note names.
const MAX_NAMED: usize = 10;

/// Identifies the credentials in the files of the node that took a backup. They are not part of its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Fingerprints {
    /// The TLS authorities between nodes: one, or two during a rotation.
    pub peer_authorities: Vec<String>,
    /// The TLS authorities of the API.
    pub client_authorities: Vec<String>,
    /// The hashes of the cluster tokens that the node accepted.
    pub tokens: Vec<Hash>,
}

impl Fingerprints {
    pub fn new(peer_authorities: Vec<String>, client_authorities: Vec<String>, tokens: Vec<Hash>) -> Self {
        Self { peer_authorities, client_authorities, tokens }
    }
}

/// The public keys in a backup's state.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    /// The tenants whose events are signed.
    tenants: Vec<TenantKeys>,
    sealing: Vec<SealingKey>,
}

#[derive(Debug, Clone)]
struct TenantKeys {
    id: TenantId,
    accepted: Vec<PublicKey>,
    /// The keys of all versions of its object. A tenant that is not declared has none.
    declared: BTreeSet<PublicKey>,
}

/// Collects the rows from which [`Keys`] are read.
#[derive(Default)]
pub(crate) struct KeyRows {
    rows: MemoryRecords,
    bytes: usize,
}

impl KeyRows {
    pub fn add(&mut self, rows: &[Row<'_>]) {
        // A key that is only a table's prefix is no row of the state: the store keeps its header among the tenants.
        for (key, value) in rows.iter().filter(|(key, _)| key.len() > 1 && State::lists_keys(key)) {
            self.bytes = self.bytes.saturating_add(key.len() + value.len());
            if value.is_empty() || self.bytes > MAX_KEY_ROW_BYTES {
                self.rows.0.remove(*key);
            } else {
                self.rows.0.insert(key.to_vec(), value.to_vec());
            }
        }
    }

    pub fn read(&self, genesis: &Genesis, cloud: &CloudId) -> Option<Keys> {
        if self.bytes > MAX_KEY_ROW_BYTES {
            return None;
        }
        let state = State::load(genesis.clone(), cloud.clone(), String::new(), &self.rows).ok()?;

        let mut tenants = Vec::new();
        for tenant in state.tenants().into_iter().filter(|tenant| !tenant.unsigned) {
            let versions = history(&self.rows, &ObjectId::new("tenant", tenant.id.as_str()), usize::MAX).ok()?;
            let mut declared = BTreeSet::new();
            for spec in versions.into_iter().filter_map(|version| version.spec) {
                declared.extend(serde_json::from_slice::<TenantSpec>(&spec).ok()?.keys);
            }
            tenants.push(TenantKeys { id: tenant.id.clone(), accepted: tenant.keys.clone(), declared });
        }

        let mut sealing = Vec::new();
        for cloud in genesis.clouds() {
            sealing.extend(spec::<SealingKey>(&self.rows, &ObjectId::new(SEALING_KEY, cloud.as_str())).ok()?);
        }
        Some(Keys { tenants, sealing })
    }
}

impl Folder {
    /// The keys of TLS authorities that had been replaced when the backup was taken. No client would trust the restored nodes.
    pub fn outdated_authorities(&self, backup: &Summary) -> Vec<String> {
        let Some(recorded) = &backup.trailer.fingerprints else { return Vec::new() };

        let mut outdated = Vec::new();
        for (plane, trusted) in [("peer", &recorded.peer_authorities), ("client", &recorded.client_authorities)] {
            let mut reached = fingerprints(self.text(&format!("ca/{plane}.pem")).as_bytes());
            // Between `begin` and `switch`, the newest authority issues no certificates yet.
            if self.0.contains_key(&format!("ca/{plane}.key.next")) && reached.len() > 1 {
                reached.pop();
            }

            // A folder that is newer than the backup has retired the backup's authority.
            if !trusted.iter().any(|it| reached.contains(it) || self.has_retired(it)) {
                outdated.push(format!("ca/{plane}.key"));
            }
        }
        outdated
    }

    /// The files of root keys that had been replaced when the backup was taken. They cannot renew their clouds.
    pub fn outdated_root_keys(&self, backup: &Summary) -> Vec<String> {
        let lacking = self.trust_with(backup).map(|trust| self.lacking_root_keys(&trust)).unwrap_or_default();

        // A file that is absent proves nothing about the folder's age, because its holder may keep it elsewhere.
        lacking.into_iter().filter(|name| self.public_key(name).is_some()).collect()
    }

    /// The files that should hold a current root key, and are absent or hold another. An owner's key needs no file.
    pub(crate) fn lacking_root_keys(&self, trust: &TrustBundle) -> Vec<String> {
        let roots = trust.roots();

        let mut lacking = Vec::new();
        for cloud in trust.genesis.clouds() {
            let name = format!("roots/{cloud}.key");
            let key = roots.key(cloud);
            if self.public_key(&name) != key && !key.is_some_and(|key| self.has_sealing_seed(&key)) {
                lacking.push(name);
            }
        }
        lacking
    }

    /// The folder's trust bundle, with what the backup adds to it.
    fn trust_with(&self, backup: &Summary) -> Option<TrustBundle> {
        let mut trust: TrustBundle = serde_json::from_str(&self.text(TRUST)).ok()?;
        trust.merge(backup.trailer.trust.openings.clone());
        Some(trust)
    }

    /// The tenants' keys that had been removed when the backup was taken.
    pub fn outdated_tenant_keys(&self, backup: &Summary) -> Vec<String> {
        let is_removed = |tenant: &&TenantKeys| {
            let key = self.public_key(&tenant.file());
            key.is_some_and(|key| !tenant.accepted.contains(&key) && tenant.declared.contains(&key))
        };
        backup.keys.iter().flat_map(|keys| &keys.tenants).filter(is_removed).map(TenantKeys::file).collect()
    }

    /// The differences from a backup's keys that do not prevent its restore, each as a sentence.
    pub fn notes(&self, backup: &Summary) -> Vec<String> {
        let mut notes = Vec::from_iter(self.root_note(backup));
        match &backup.trailer.fingerprints {
            None => notes.push("The backup does not record its TLS authorities, so they were not compared.".into()),
            Some(_) if self.has_outdated_token(backup) => notes.push(
                "This admin.token was replaced before the backup, so a restore of all clouds makes a new one.".into(),
            ),
            Some(_) => {}
        }

        match &backup.keys {
            None => {
                notes.push("The backup's tenant and sealing keys cannot be read, so they were not compared.".into())
            }
            Some(keys) => notes.extend(self.tenant_notes(&keys.tenants).into_iter().chain(self.sealing_note(keys))),
        }
        notes
    }

    fn root_note(&self, backup: &Summary) -> Option<String> {
        let trust = self.trust_with(backup)?;
        let roots = trust.roots();

        let is_owners = |cloud: &&CloudId| roots.key(cloud).is_some_and(|key| self.has_sealing_seed(&key));
        let clouds = Vec::from_iter(trust.genesis.clouds().filter(is_owners).map(CloudId::as_str));
        named(&clouds).map(|it| format!("The owners of these clouds' root keys must sign the restore: {it}."))
    }

    /// The folder has a separate sealing seed for each root key that its owner holds, and needs nothing else of that key.
    pub(crate) fn has_sealing_seed(&self, root: &PublicKey) -> bool {
        self.public_key(&format!("roots/sealing/{root}.seed")).is_some()
    }

    fn tenant_notes(&self, tenants: &[TenantKeys]) -> Vec<String> {
        let mut elsewhere = Vec::new();
        let mut unknown = Vec::new();
        for tenant in tenants {
            match self.public_key(&tenant.file()) {
                None => elsewhere.push(tenant.id.as_str()),
                Some(key) if tenant.accepted.contains(&key) || tenant.declared.contains(&key) => {}
                Some(_) => unknown.push(tenant.id.as_str()),
            }
        }

        let elsewhere = named(&elsewhere).map(|it| format!("Only their owners hold the keys of these tenants: {it}."));
        let unknown = named(&unknown).map(|it| {
            format!("The backup does not know the keys in tenants/ of {it}; after a restore, run `tercet rotate tenant-key` for each.")
        });
        elsewhere.into_iter().chain(unknown).collect()
    }

    fn sealing_note(&self, keys: &Keys) -> Option<String> {
        let own: Vec<SealingKey> = serde_json::from_str(&self.text("sealing-keys.json")).unwrap_or_default();
        let is_here = |key: &SealingKey| own.iter().any(|own| own.cloud == key.cloud && own.order() >= key.order());

        let note = "The backup has newer sealing keys. After a restore, devices get secrets only once you run `tercet secret reshare`.";
        (!keys.sealing.iter().all(is_here)).then(|| note.into())
    }

    /// Whether the folder's cluster token had been replaced when the backup was taken.
    pub fn has_outdated_token(&self, backup: &Summary) -> bool {
        let Some(recorded) = &backup.trailer.fingerprints else { return false };

        let own = ["admin.token", "admin.token.previous"].map(|name| PublicToken::of(self.text(name).trim()).hash);
        !recorded.tokens.iter().any(|hash| own.contains(hash) || self.has_retired(&hash.to_string()))
    }

    /// Whether a rotation in this folder has ended the authority or the token with this fingerprint.
    fn has_retired(&self, fingerprint: &str) -> bool {
        self.text("ca/retired.txt").lines().any(|line| line == fingerprint)
    }

    /// The public half of the signing key in a file.
    pub(crate) fn public_key(&self, name: &str) -> Option<PublicKey> {
        let seed: Hash = self.text(name).trim().parse().ok()?;
        Some(SigningKey::from_seed(&seed.0).public())
    }

    /// A file's text, which is empty if the file is missing.
    pub(crate) fn text(&self, name: &str) -> String {
        let text = self.0.get(name).and_then(|bytes| tercet_core::text::decode(bytes).ok());
        text.unwrap_or_default().into_owned()
    }
}

impl TenantKeys {
    fn file(&self) -> String {
        format!("tenants/{}.key", self.id)
    }
}

/// The first few names, or `None` if there are none.
fn named(names: &[&str]) -> Option<String> {
    match names.len() {
        0 => None,
        count if count <= MAX_NAMED => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..MAX_NAMED].join(", "), count - MAX_NAMED)),
    }
}
