//! The encoding of everything that is hashed or signed: a domain separation string, then length-prefixed fields and
//! big-endian integers. docs/internals/PROTOCOL.md specifies each object in these terms. This encoding must never
//! change.

use crate::base::ids::{EventKey, Hash, InvalidId};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use std::cell::Cell;
use std::str::FromStr;

/// The domain separation strings that begin hashed or signed bytes. Each type of message has its own, so that bytes of
/// one type are never valid as another.
pub mod domain {
    pub const GENESIS: &str = "tercet/v1/genesis";
    pub const EPOCH: &str = "tercet/v1/epoch";
    pub const SIGNER_SET: &str = "tercet/v1/signer-set";
    pub const RENEWAL: &str = "tercet/v1/renewal";
    pub const CONTENT: &str = "tercet/v1/content";
    pub const ENVELOPE: &str = "tercet/v1/envelope";
    pub const TAG: &str = "tercet/v1/tag";
    pub const SALTED: &str = "tercet/v1/salted";
    pub const SUBMIT: &str = "tercet/v1/submit";
    pub const SUBMIT_BATCH: &str = "tercet/v1/submit-batch";
    pub const BATCH_SALT: &str = "tercet/v1/batch-salt";
    pub const LEAF: &str = "tercet/v1/leaf";
    pub const CERTIFICATE: &str = "tercet/v1/certificate";
    pub const EVIDENCE: &str = "tercet/v1/evidence";
    pub const LEASE_CLAIM: &str = "tercet/v1/lease-claim";
    pub const LEASE_RELEASE: &str = "tercet/v1/lease-release";
    pub const LEASE_VOTE: &str = "tercet/v1/lease-vote";
    pub const AGENT_REPORT: &str = "tercet/v1/agent-report";
    pub const AGENT_REQUEST: &str = "tercet/v1/agent-request";
    pub const DEPLOYMENT: &str = "tercet/v1/deployment";
    pub const LEASE_GRANT: &str = "tercet/v1/lease-grant";
    pub const ROLE_STATUS: &str = "tercet/v1/role-status";
    pub const CUT: &str = "tercet/v1/cut";
    pub const DECISION: &str = "tercet/v1/decision";
    pub const DECISIONS: &str = "tercet/v1/decisions";
    pub const OBJECT: &str = "tercet/v1/object";
    pub const BLOCK: &str = "tercet/v1/block";
    pub const ORDERING: &str = "tercet/v1/ordering";
    pub const POSITION: &str = "tercet/v1/position";
    pub const PERIOD: &str = "tercet/v1/period";
    pub const PERIOD_PART: &str = "tercet/v1/period-part";
    pub const RESULTS: &str = "tercet/v1/results";
    pub const ROOT_CHANGE: &str = "tercet/v1/root-change";
    pub const ROOT_UPDATE: &str = "tercet/v1/root-update";
    pub const BOUND_PASS: &str = "tercet/v1/bound-pass";
    pub const BOUND_TOKEN: &str = "tercet/v1/bound-token";
    pub const CHALLENGE: &str = "tercet/v1/challenge";
    pub const DEVICE_REQUEST: &str = "tercet/v1/device-request";
    pub const SEALING_SEED: &str = "tercet/v1/sealing-seed";
    pub const SEALING_KEY: &str = "tercet/v1/sealing-key";
    pub const SHARE: &str = "tercet/v1/share";
    pub const SNAPSHOT: &str = "tercet/v1/snapshot";
    pub const BUNDLE: &str = "tercet/v1/bundle";
    pub const MEMBERS: &str = "tercet/v1/members";
    pub const LEDGER_ROW: &str = "tercet/v1/ledger-row";
    pub const OWN_TENANT: &str = "tercet/v1/own-tenant";
    pub const DERIVED_TENANT: &str = "tercet/v1/derived-tenant";
}

/// The largest buffer that a thread keeps for its next [`Writer`], in bytes.
const KEPT_BYTES: usize = 4 << 10;

thread_local! {
    /// A reusable buffer in which `Writer` encodes messages to be hashed or signed. It saves allocations: each node
    /// encodes eight such messages per event, mostly only to compute a hash.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Builds the bytes of a message that is hashed or signed. `lp` writes a 4-byte big-endian length and then the bytes.
#[derive(Debug, Clone, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    pub fn new(domain: &str) -> Self {
        if mutant!(DomainIgnored) {
            return Self::default();
        }
        let mut buffer = BUFFER.take();
        // Most messages fit in 256 bytes, which avoids reallocation.
        buffer.reserve(256);
        Self(buffer).lp(domain.as_bytes())
    }

    #[must_use]
    #[inline]
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    #[must_use]
    #[inline]
    pub fn lp(mut self, bytes: &[u8]) -> Self {
        let len = u32::try_from(bytes.len()).expect("no object reaches 4 GiB");
        self.0.extend_from_slice(&len.to_be_bytes());
        self.raw(bytes)
    }

    #[must_use]
    pub fn u8(self, value: u8) -> Self {
        self.raw(&[value])
    }

    #[must_use]
    pub fn u32(self, value: u32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    #[must_use]
    pub fn u64(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    /// Writes an event's source and then its id, each with its length.
    pub(crate) fn key(self, key: &EventKey) -> Self {
        self.lp(key.source().as_bytes()).lp(key.id().as_bytes())
    }

    /// Writes the number of items in 4 bytes, and then each item.
    #[doc(hidden)]
    pub fn list<T>(self, items: &[T], write: impl FnMut(Self, &T) -> Self) -> Self {
        items.iter().fold(self.u32(items.len() as u32), write)
    }

    /// Writes the byte 0 for `None`, or else the byte 1 and the item.
    #[doc(hidden)]
    pub fn option<T>(self, item: Option<T>, write: impl FnOnce(Self, T) -> Self) -> Self {
        match item {
            None => self.u8(0),
            Some(item) => write(self.u8(1), item),
        }
    }

    pub fn finish(self) -> Vec<u8> {
        if self.0.capacity() > KEPT_BYTES { self.0 } else { self.read(<[u8]>::to_vec) }
    }

    /// The SHA-256 of the bytes written so far.
    pub fn hash(self) -> Hash {
        self.read(sha256)
    }

    /// Passes the written bytes to `then`, and keeps the buffer for the next writer.
    #[doc(hidden)]
    pub fn read<T>(mut self, then: impl FnOnce(&[u8]) -> T) -> T {
        let result = then(&self.0);
        if self.0.capacity() <= KEPT_BYTES {
            self.0.clear();
            BUFFER.set(self.0);
        }
        result
    }
}

/// The reason why bytes could not be decoded as the expected type of message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WireError(pub String);

/// Reads the fields that a [`Writer`] wrote. Every method fails if the input is too short, and `finish` fails if bytes
/// are left over.
#[derive(Debug, Clone)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Starts reading, and checks that the bytes begin with the expected domain separation string.
    pub fn new(bytes: &'a [u8], domain: &str) -> Result<Self, WireError> {
        let mut reader = Self(bytes);
        if mutant!(DomainIgnored) {
            return Ok(reader);
        }
        match reader.lp(domain.len()) {
            Ok(found) if found == domain.as_bytes() => Ok(reader),
            _ => Err(WireError(format!("these bytes do not begin with the domain {domain:?}"))),
        }
    }

    /// Starts reading a field of a larger message, which has no domain of its own.
    pub fn bare(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn raw(&mut self, len: usize) -> Result<&'a [u8], WireError> {
        if self.0.len() < len {
            return Err(WireError(format!("{len} bytes expected, {} left", self.0.len())));
        }
        let (head, tail) = self.0.split_at(len);
        self.0 = tail;
        Ok(head)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        Ok(self.raw(N)?.try_into().expect("raw returned N bytes"))
    }

    /// Reads a length-prefixed field of at most `max` bytes.
    pub fn lp(&mut self, max: usize) -> Result<&'a [u8], WireError> {
        let len = self.u32()? as usize;
        if len > max {
            return Err(WireError(format!("a field of {len} bytes, at most {max} are allowed")));
        }
        self.raw(len)
    }

    /// Reads a length-prefixed UTF-8 field of at most `max` bytes.
    pub fn text(&mut self, max: usize) -> Result<&'a str, WireError> {
        std::str::from_utf8(self.lp(max)?).map_err(|_| WireError("a text field is not UTF-8".into()))
    }

    /// Reads a text field of at most `max` bytes, and validates it as a name.
    #[doc(hidden)]
    pub fn name<T: FromStr<Err = InvalidId>>(&mut self, max: usize) -> Result<T, WireError> {
        T::from_str(self.text(max)?).map_err(|error| WireError(error.to_string()))
    }

    pub fn u8(&mut self) -> Result<u8, WireError> {
        Ok(self.array::<1>()?[0])
    }

    pub fn u32(&mut self) -> Result<u32, WireError> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    pub fn u64(&mut self) -> Result<u64, WireError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    /// Reads a count of at most `max`, and then that many items.
    #[doc(hidden)]
    pub fn list<T>(
        &mut self,
        what: &str,
        max: usize,
        mut item: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let count = self.u32()? as usize;
        if count > max {
            return Err(WireError(format!("{count} {what}, at most {max} are allowed")));
        }
        (0..count).map(|_| item(self)).collect()
    }

    /// Reads an optional item as [`Writer::option`] wrote it: the byte 0, or the byte 1 and the item. For any other
    /// first byte, the error names the item as `what`.
    #[doc(hidden)]
    pub fn option<T>(
        &mut self,
        what: &str,
        item: fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        match self.u8()? {
            0 => Ok(None),
            1 => item(self).map(Some),
            other => Err(WireError(format!("{what} is absent (0) or present (1), not {other}"))),
        }
    }

    pub fn finish(self) -> Result<(), WireError> {
        if self.0.is_empty() {
            return Ok(());
        }
        Err(WireError(format!("{} bytes left over", self.0.len())))
    }
}

pub fn sha256(bytes: &[u8]) -> Hash {
    sha256_of(&[bytes])
}

/// The SHA-256 of the concatenation of these pieces.
pub fn sha256_of(pieces: &[&[u8]]) -> Hash {
    #[cfg(target_arch = "x86_64")]
    if !is_x86_feature_detected!("sha") {
        return with_ring(pieces);
    }
    with_sha2(pieces)
}

fn with_sha2(pieces: &[&[u8]]) -> Hash {
    let mut hasher = Sha256::new();
    pieces.iter().for_each(|piece| hasher.update(piece));
    Hash(hasher.finalize().into())
}

/// Without SHA extensions, ring's vector code takes 58 % of the time of sha2.
#[cfg(any(test, target_arch = "x86_64"))]
fn with_ring(pieces: &[&[u8]]) -> Hash {
    let mut hasher = ring::digest::Context::new(&ring::digest::SHA256);
    pieces.iter().for_each(|piece| hasher.update(piece));
    Hash(hasher.finish().as_ref().try_into().expect("SHA-256 gives 32 bytes"))
}

/// A prepared key of HMAC-SHA-256. Preparing it takes as long as authenticating a short message.
pub(crate) struct HmacKey(Hmac<Sha256>);

impl HmacKey {
    pub fn new(key: &[u8]) -> Self {
        Self(Hmac::new_from_slice(key).expect("HMAC takes a key of any length"))
    }

    pub fn sign(&self, bytes: &[u8]) -> Hash {
        Hash(self.0.clone().chain_update(bytes).finalize().into_bytes().into())
    }
}

pub fn hmac_sha256(key: &[u8], bytes: &[u8]) -> Hash {
    HmacKey::new(key).sign(bytes)
}

/// Whether `expected` is the HMAC of the bytes. The comparison takes constant time.
pub fn hmac_sha256_verifies(key: &[u8], bytes: &[u8], expected: &Hash) -> bool {
    HmacKey::new(key).0.chain_update(bytes).verify_slice(&expected.0).is_ok()
}

#[cfg(test)]
mod tests {
    use super::{hmac_sha256, hmac_sha256_verifies, sha256, sha256_of, with_ring, with_sha2};
    use ring::hmac;

    #[test]
    fn hashes_of_every_short_length_are_those_of_another_implementation() {
        for length in 0..=255 {
            let bytes = Vec::from_iter(0..length);
            let (key, message) = bytes.split_at(bytes.len() / 3);
            let pieces = [key, message];
            assert_eq!([sha256(&bytes), sha256_of(&pieces), with_ring(&pieces)], [with_sha2(&[&bytes]); 3]);
            let mac = hmac_sha256(key, message);
            assert_eq!(mac.0, hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref());
            assert!(hmac_sha256_verifies(key, message, &mac) && !hmac_sha256_verifies(b"other", message, &mac));
        }
    }
}
