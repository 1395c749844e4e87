//! Signs events with a tenant's key; clouds do not vote on an event without a valid signature. One signature covers one content, or the
//! Merkle root of a batch, in which each content is paired with a random leaf (PROTOCOL.md section 6).

use crate::connection::context::read_signing_key;
use crate::lock;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
pub use tercet_api::events::SaltedSignature;
use tercet_core::ids::{FedId, Hash, TenantId};
use tercet_core::signature::{PublicKey, SignError, SigningKey};
use tercet_core::tenants::{BatchTree, TenantSignature};

/// How often a signer that is in use reads its key file.
pub const KEY_FILE_INTERVAL: Duration = Duration::from_secs(1);

/// Signs in the name of one tenant of one federation, or not at all for unsigned tenants.
#[derive(Debug, Clone)]
pub struct Signer {
    fed: FedId,
    tenant: TenantId,
    /// Shared by all clones, so that each of them uses a replaced key.
    keys: Arc<Mutex<Keys>>,
    key_file: Option<Arc<PathBuf>>,
}

#[derive(Debug)]
struct Keys {
    current: Option<Arc<SigningKey>>,
    /// The key from before the file changed. It is used again if the clouds do not know the file's key yet.
    former: Option<Arc<SigningKey>>,
    /// The public key that the file held when it was last read.
    filed: Option<PublicKey>,
    read_at: Instant,
}

impl Signer {
    /// A signer for a tenant's events. `key` is `None` for a tenant that accepts unsigned events.
    pub fn new(fed: FedId, tenant: TenantId, key: Option<SigningKey>) -> Self {
        let filed = key.as_ref().map(SigningKey::public);
        let keys = Keys { current: key.map(Arc::new), former: None, filed, read_at: Instant::now() };
        Self { fed, tenant, keys: Arc::new(Mutex::new(keys)), key_file: None }
    }

    /// Names the file that the key came from. The signer follows that file, so a rotation needs no restart. When a cloud refuses a
    /// signature, the client reads the file at once, and repeats the request if the key was replaced.
    #[must_use]
    pub fn with_key_file(self, path: PathBuf) -> Self {
        Self { key_file: Some(Arc::new(path)), ..self }
    }

    /// The current key, after a periodic reload of the key file. Reloading only after a refusal would be too late: one
    /// cloud could accept an event just before the others remove its key.
    fn key(&self) -> Option<Arc<SigningKey>> {
        let mut keys = lock(&self.keys);
        if self.key_file.is_some() && keys.current.is_some() && keys.read_at.elapsed() >= KEY_FILE_INTERVAL {
            keys.read_at = Instant::now();
            if let Some(key) = self.read_file().filter(|key| Some(key.public()) != keys.filed) {
                keys.filed = Some(key.public());
                keys.former = keys.current.replace(Arc::new(key));
            }
        }
        keys.current.clone()
    }

    fn read_file(&self) -> Option<SigningKey> {
        read_signing_key(self.key_file.as_ref()?).ok()
    }

    pub(crate) fn public(&self) -> Option<PublicKey> {
        self.key().map(|key| key.public())
    }

    /// Whether to repeat a request that was signed with `used` and refused with `code`, because there is another key to try.
    pub(crate) fn reloads_after(&self, code: Option<&str>, used: Option<PublicKey>) -> bool {
        if code != Some("bad_signature") {
            return false;
        }
        let mut keys = lock(&self.keys);
        if keys.current.as_ref().map(|key| key.public()) != used {
            return true;
        }
        let filed = self.read_file().filter(|key| Some(key.public()) != used);
        keys.filed = filed.as_ref().map(SigningKey::public).or(keys.filed);
        let former = keys.former.take();
        let Some(other) = filed.map(Arc::new).or(former) else { return false };
        keys.current = Some(other);
        true
    }

    /// The tenant whose events this signs.
    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Whether both signers have the same cluster, tenant and key.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.fed, &self.tenant, self.public()) == (&other.fed, &other.tenant, other.public())
    }

    /// Runs a function that signs with the signer it is given, and returns its result only if every signature was made. A key that
    /// is a command can fail, and the methods below then return signatures that do not verify.
    pub fn checked<T>(&self, signing: impl FnOnce(&Self) -> T) -> Result<T, SignError> {
        match self.key().filter(|key| key.try_seed().is_none()) {
            Some(key) => key.checked(|key| signing(&Self::new(self.fed, self.tenant.clone(), Some(key.clone())))),
            None => Ok(signing(self)),
        }
    }

    /// Signs one content hash; `None` for an unsigned tenant.
    pub fn sign(&self, content: &Hash) -> Option<TenantSignature> {
        self.key().map(|key| TenantSignature::sign(&self.fed, content, &key))
    }

    /// One signature over the contents in this order, under a new salt; `None` for an unsigned tenant. Once an event is erased, no
    /// other can confirm a guess of its content. A single content has no others, and gets no salt.
    pub fn sign_salted(&self, contents: &[Hash]) -> Option<SaltedSignature> {
        let key = self.key()?;
        let salt = (contents.len() > 1).then(|| Hash(crate::random()));
        let signature = key.sign(&BatchTree::new(contents, salt.as_ref()).message(&self.fed));
        Some(SaltedSignature::new(key.public(), signature, salt))
    }
}

/// Whether the other events under this signature can confirm a guess of the signed content, even after it is erased.
pub fn exposes_content(signature: &TenantSignature) -> bool {
    signature.exposes_content()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer() -> Signer {
        Signer::new(FedId([3; 32]), TenantId::new("t").unwrap(), Some(SigningKey::from_seed(&[7; 32])))
    }

    #[test]
    fn a_signer_follows_its_file_and_falls_back_while_the_new_key_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (path, new) = (folder.path().join("t.key"), Some(SigningKey::from_seed(&[8; 32]).public()));
        let signer = signer().with_key_file(path.clone());
        let later = || {
            lock(&signer.keys).read_at -= KEY_FILE_INTERVAL;
            signer.public()
        };
        let old = later();
        crate::base::files::replace(&path, "08".repeat(32).as_bytes(), crate::base::files::Readers::Owner).unwrap();
        assert_eq!(later(), new);
        assert!(signer.reloads_after(Some("bad_signature"), new));
        assert_eq!(later(), old);
        assert!(signer.reloads_after(Some("bad_signature"), old));
        assert_eq!(later(), new);
        assert!(!signer.reloads_after(Some("bad_signature"), new), "both keys were refused");
    }

    #[test]
    fn a_single_signature_verifies_as_the_core_does() {
        let signature = signer().sign(&Hash([1; 32])).unwrap();
        assert!(signature.verify(&FedId([3; 32]), &Hash([1; 32])).is_ok());
        assert!(signature.verify(&FedId([4; 32]), &Hash([1; 32])).is_err());
        assert!(signature.verify(&FedId([3; 32]), &Hash([2; 32])).is_err());
    }

    /// The signature of each content, as a node derives it from that of the batch.
    fn signatures(contents: &[Hash]) -> Vec<TenantSignature> {
        let SaltedSignature { key, signature, salt, .. } = signer().sign_salted(contents).unwrap();
        BatchTree::new(contents, salt.as_ref()).signatures(key, signature).collect()
    }

    #[test]
    fn no_hash_in_a_path_follows_from_the_contents_of_its_batch() {
        let path = |signature: &TenantSignature| match signature {
            TenantSignature::Batch { path, .. } => path.clone(),
            TenantSignature::Single { .. } => Vec::new(),
        };
        for count in 1..=9 {
            let contents = Vec::from_iter((0..count).map(|byte| Hash([byte; 32])));
            let [first, second] = [(); 2].map(|()| signatures(&contents));
            let others = Vec::from_iter(second.iter().flat_map(path));
            assert_eq!(first.len(), contents.len());
            for (signature, content) in first.iter().zip(&contents) {
                signature.verify(&FedId([3; 32]), content).unwrap();
                assert!(!exposes_content(signature) && path(signature).iter().all(|hash| !others.contains(hash)));
            }
            let private = signer().key().unwrap();
            let unsalted = BatchTree::new(&contents, None).message(&FedId([3; 32]));
            let (key, signature) = (private.public(), private.sign(&unsalted));
            assert!(
                TenantSignature::of_batch(&contents, &key, &signature).all(|it| exposes_content(&it) == (count > 1))
            );
        }
    }

    #[test]
    fn an_unsigned_tenant_signs_nothing() {
        let signer = Signer::new(FedId([3; 32]), TenantId::new("t").unwrap(), None);
        assert!(signer.sign(&Hash([1; 32])).is_none());
        assert!(signer.sign_salted(&[Hash([1; 32])]).is_none());
    }
}
