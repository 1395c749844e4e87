//! Ed25519 keys and signatures (RFC 8032). Verification is always strict (no small-order keys, canonical encodings
//! only), so signatures are not malleable.

use crate::base::ids::{Hash, NodeId};
use curve25519_dalek::constants::EIGHT_TORSION;
use ed25519_dalek::{Signer, SigningKey as DalekSigningKey, Verifier, VerifyingKey};
use hex::FromHex;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, LazyLock, OnceLock};

/// The number of decoded public keys that each thread caches.
const DECODED: usize = 16;

thread_local! {
    /// A cache of decoded Ed25519 public keys. Decoding a key takes a fifth of the time of verifying a signature, and a
    /// few keys sign most messages.
    static KEYS: RefCell<[Option<VerifyingKey>; DECODED]> = const { RefCell::new([None; DECODED]) };
}

/// The Ed25519 curve points of small order, which strict verification rejects, in the compressed encoding that
/// signatures use.
static SMALL_ORDER: LazyLock<[[u8; 32]; 8]> = LazyLock::new(|| EIGHT_TORSION.map(|point| point.compress().to_bytes()));

/// An Ed25519 public key. A key from a user or the API is checked to be a curve point. A node's key, and any key from
/// storage or another node's binary message, is not checked. That is safe because an invalid key verifies no signature.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey([u8; 32]);

/// The reason why a key or a signature is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The bytes are not a point of Ed25519, or are a point of small order.
    #[error("the public key is not 32 bytes that encode a point of Ed25519")]
    BadKey,
    /// The signature is not valid for this message and public key.
    #[error("the signature does not verify")]
    BadSignature,
}

impl PublicKey {
    /// Decodes and validates an Ed25519 public key.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<Self, SignatureError> {
        let key = Self(*bytes);
        key.point().map(|_| key)
    }

    /// Takes a key's bytes as they are. If they are invalid, no signature verifies with it.
    pub(crate) fn unchecked(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    fn point(&self) -> Result<VerifyingKey, SignatureError> {
        let place = usize::from(self.0[0]) % DECODED;
        let known = KEYS.with_borrow(|keys| keys[place]);
        if let Some(point) = known.filter(|point| *point.as_bytes() == self.0) {
            return Ok(point);
        }
        let point = VerifyingKey::from_bytes(&self.0).map_err(|_| SignatureError::BadKey)?;
        if point.is_weak() {
            return Err(SignatureError::BadKey);
        }
        KEYS.with_borrow_mut(|keys| keys[place] = Some(point));
        Ok(point)
    }

    /// The key's 32-byte encoding.
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0
    }

    /// Verifies that this key signed `message`.
    pub fn verify(&self, message: &[u8], signature: &Signature) -> Result<(), SignatureError> {
        let signature = ed25519_dalek::Signature::from_bytes(&signature.0);
        // Strict verification rejects a signature whose point `R` has small order (PROTOCOL.md section 1); without this
        // check, Tercet would accept signatures that other verifiers reject. `verify_strict` spends a fifth of its time
        // decoding `R` for this. Comparing bytes is equivalent, because only the canonical encoding of `R` can verify.
        if SMALL_ORDER.contains(signature.r_bytes()) {
            return Err(SignatureError::BadSignature);
        }
        self.point()?.verify(message, &signature).map_err(|_| SignatureError::BadSignature)
    }
}

/// Reads the node keys of an epoch certificate or a signer set, without checking that they are curve points. A
/// Byzantine cloud can certify any bytes, which must not make a whole trust bundle unreadable.
pub(crate) fn node_keys<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Vec<(NodeId, PublicKey)>, D::Error> {
    let keys = Vec::<(NodeId, Hash)>::deserialize(d)?;
    Ok(keys.into_iter().map(|(node, Hash(bytes))| (node, PublicKey(bytes))).collect())
}

debug_as_display!(PublicKey);
impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.to_bytes()))
    }
}
impl Serialize for PublicKey {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        Hash(self.to_bytes()).serialize(s)
    }
}
impl<'de> Deserialize<'de> for PublicKey {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let trusted = !d.is_human_readable();
        let Hash(bytes) = Deserialize::deserialize(d)?;
        if trusted { Ok(Self(bytes)) } else { Self::from_bytes(&bytes).map_err(serde::de::Error::custom) }
    }
}

/// The 64 bytes of an Ed25519 signature, not yet verified.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature(pub [u8; 64]);

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}
impl Serialize for Signature {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.serialize_str(&hex::encode(self.0)) } else { s.serialize_bytes(&self.0) }
    }
}
impl<'de> Deserialize<'de> for Signature {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if d.is_human_readable() {
            FromHex::from_hex(String::deserialize(d)?).map(Self).map_err(serde::de::Error::custom)
        } else {
            crate::base::codec::array(d).map(Self)
        }
    }
}

/// A private key. Its bytes are wiped when it is dropped, and it never prints itself.
///
/// An [external](Self::external) key, such as one in a hardware module, can fail to sign. So code that may get one
/// signs with [`Self::try_sign`], or inside [`Self::checked`].
#[derive(Clone)]
pub struct SigningKey(Private);

#[derive(Clone)]
enum Private {
    Seed(DalekSigningKey),
    External {
        public: PublicKey,
        sign: Arc<ExternalSigner>,
        /// The first failure of [`SigningKey::sign`], for [`SigningKey::checked`].
        failure: Arc<OnceLock<SignError>>,
    },
}

type ExternalSigner = dyn Fn(&[u8]) -> Result<Signature, String> + Send + Sync + RefUnwindSafe;

/// Why an external key did not sign.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SignError(String);

impl SigningKey {
    /// Derives a key from a seed. The caller must take the seed from a cryptographic random source; this crate has
    /// none.
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(Private::Seed(DalekSigningKey::from_bytes(seed)))
    }

    /// A key whose private half is elsewhere. `sign` returns a signature that it has verified, or says why it has none.
    pub fn external(
        public: PublicKey,
        sign: impl Fn(&[u8]) -> Result<Signature, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        Self(Private::External { public, sign: Arc::new(sign), failure: Arc::default() })
    }

    /// The secret seed from which this Ed25519 private key is derived.
    ///
    /// # Panics
    ///
    /// If the key is external, because any stand-in would be a seed that others know. See [`Self::try_seed`].
    pub fn seed(&self) -> [u8; 32] {
        self.try_seed().expect("an external key has no seed")
    }

    /// The secret seed, unless the key is external.
    pub fn try_seed(&self) -> Option<[u8; 32]> {
        match &self.0 {
            Private::Seed(key) => Some(key.to_bytes()),
            Private::External { .. } => None,
        }
    }

    /// The public key that verifies this key's signatures.
    pub fn public(&self) -> PublicKey {
        match &self.0 {
            Private::Seed(key) => PublicKey(key.verifying_key().to_bytes()),
            Private::External { public, .. } => *public,
        }
    }

    /// Signs `message` with Ed25519. If an external key fails, the result is all zeros, which verifies under no key.
    pub fn sign(&self, message: &[u8]) -> Signature {
        self.try_sign(message).unwrap_or_else(|error| {
            if let Private::External { failure, .. } = &self.0 {
                failure.get_or_init(|| error);
            }
            Signature([0; 64])
        })
    }

    /// Signs `message` with Ed25519. Only an external key can fail.
    pub fn try_sign(&self, message: &[u8]) -> Result<Signature, SignError> {
        match &self.0 {
            Private::Seed(key) => Ok(Signature(key.sign(message).to_bytes())),
            Private::External { sign, .. } => sign(message).map_err(SignError),
        }
    }

    /// Runs a function that signs with the key it is given, and returns its result only if every signature was made.
    pub fn checked<T>(&self, signing: impl FnOnce(&Self) -> T) -> Result<T, SignError> {
        let Private::External { public, sign, .. } = &self.0 else { return Ok(signing(self)) };

        // A record of its own keeps out the failures of earlier calls, and of other threads.
        let failure = Arc::<OnceLock<SignError>>::default();
        let result =
            signing(&Self(Private::External { public: *public, sign: sign.clone(), failure: failure.clone() }));
        failure.get().cloned().map_or(Ok(result), Err)
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SigningKey(public {})", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curve25519_dalek::{EdwardsPoint, Scalar};
    use proptest::prelude::*;
    use sha2::{Digest, Sha512};

    /// A signature by whoever has the key, with any point in place of the one that is drawn at random: it satisfies the
    /// equation of RFC 8032, whose both sides are multiplied by 8, and may satisfy the one without.
    fn signature_with(key: &SigningKey, nonce: Scalar, twist: EdwardsPoint, message: &[u8]) -> Signature {
        let first = (EdwardsPoint::mul_base(&nonce) + twist).compress().to_bytes();
        let digest = Sha512::new().chain_update(first).chain_update(key.public().0).chain_update(message).finalize();
        let second = nonce
            + Scalar::from_bytes_mod_order_wide(&digest.into()) * DalekSigningKey::from_bytes(&key.seed()).to_scalar();
        let mut bytes = [0; 64];
        bytes[..32].copy_from_slice(&first);
        bytes[32..].copy_from_slice(second.as_bytes());
        Signature(bytes)
    }

    fn strictly(key: &SigningKey, message: &[u8], signature: &Signature) -> bool {
        DalekSigningKey::from_bytes(&key.seed())
            .verifying_key()
            .verify_strict(message, &ed25519_dalek::Signature::from_bytes(&signature.0))
            .is_ok()
    }

    proptest! {
        #[test]
        fn verification_accepts_exactly_what_is_strictly_valid(
            seed: [u8; 32], nonce: [u8; 32], nothing: bool, twist in 0_usize..8, message: Vec<u8>, flip in 0_usize..1024
        ) {
            let key = SigningKey::from_seed(&seed);
            let nonce = if nothing { Scalar::ZERO } else { Scalar::from_bytes_mod_order(nonce) };
            let mut signature = signature_with(&key, nonce, EIGHT_TORSION[twist], &message);
            prop_assert_eq!(strictly(&key, &message, &signature), twist == 0 && nonce != Scalar::ZERO);
            prop_assert_eq!(key.public().verify(&message, &signature).is_ok(), strictly(&key, &message, &signature));
            // Half of the time, one bit of it is another.
            if let Some(byte) = signature.0.get_mut(flip / 8) {
                *byte ^= 1 << (flip % 8);
            }
            prop_assert_eq!(key.public().verify(&message, &signature).is_ok(), strictly(&key, &message, &signature));
        }
    }

    #[test]
    fn a_signature_that_anybody_could_vary_is_refused() {
        let key = SigningKey::from_seed(&[7; 32]);
        let signature = signature_with(&key, Scalar::ZERO, EIGHT_TORSION[0], b"message");
        let lenient = ed25519_dalek::Signature::from_bytes(&signature.0);
        assert!(
            DalekSigningKey::from_bytes(&key.seed()).verifying_key().verify(b"message", &lenient).is_ok(),
            "RFC 8032 allows it"
        );
        assert_eq!(key.public().verify(b"message", &signature), Err(SignatureError::BadSignature));
    }

    #[test]
    fn an_external_key_that_fails_gives_an_error_or_no_valid_signature_and_works_again_later() {
        let own = SigningKey::from_seed(&[7; 32]);
        let key = SigningKey::external(own.public(), move |message| match message {
            b"locked" => Err("the token is locked".into()),
            _ => Ok(own.sign(message)),
        });

        assert!(key.public().verify(b"locked", &key.sign(b"locked")).is_err());
        let failed = key.checked(|key| [key.sign(b"locked"), key.sign(b"open")]);
        assert_eq!(failed.unwrap_err().to_string(), "the token is locked");

        let signature = key.checked(|key| key.sign(b"open")).unwrap();
        assert_eq!(key.public().verify(b"open", &signature), Ok(()));
    }
}
