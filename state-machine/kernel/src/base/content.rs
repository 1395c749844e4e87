//! An event's content, which the client chooses, and its envelope, which the origin cloud adds. Only the content
//! determines whether two submissions are the same event.

use crate::base::attributes::settled_time;
use crate::base::ids::{CloudId, EventKey, FedId, Hash, Tag, TenantId};
use crate::base::quote::shown;
use crate::base::time::WallMillis;
use crate::base::wire::{HmacKey, Writer, domain};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;

/// The maximum size of an event's payload, in bytes.
pub const MAX_PAYLOAD_BYTES: usize = 256 << 10;
/// The maximum number of an event's CloudEvents attributes other than id and source.
pub const MAX_ATTRIBUTES: usize = 32;
/// The maximum length of the name of an event's attribute, in bytes.
pub const MAX_ATTRIBUTE_NAME_BYTES: usize = 64;
/// The maximum length of the value of an event's attribute, in bytes.
pub const MAX_ATTRIBUTE_BYTES: usize = 1024;
/// The maximum length of the region name in an event's envelope, in bytes.
pub const MAX_REGION_BYTES: usize = 1024;
/// The maximum value of the logical clock in an event's envelope. Larger integers are not exact in JSON.
pub const MAX_LOGICAL_CLOCK: u64 = 1 << 53;

/// The part of an event that the client determines, in canonical form (see [`crate::base::canonical`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The tenant that owns the event.
    pub tenant: TenantId,
    /// The event's source and id, which are unique within the tenant.
    pub key: EventKey,
    /// The event's CloudEvents attributes other than id and source (type, subject, time, ...), sorted by name. The list
    /// is empty for an event in Tercet's plain JSON form.
    pub attributes: Vec<(String, String)>,
    /// Media type of the payload.
    pub content_type: String,
    /// The event's data. A JSON payload is in canonical form.
    #[serde(with = "payload_bytes")]
    pub payload: Vec<u8>,
    /// The key of the earlier event that this event supersedes, if any.
    pub supersedes: Option<EventKey>,
}

/// The metadata that the first cloud to accept an event (its origin cloud) adds to the event's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The cloud that first accepted the event.
    pub origin_cloud: CloudId,
    /// The Lamport clock of the cloud that first accepted the event, at that moment.
    pub logical_clock: u64,
    /// The region of the cloud that first accepted the event, from that cloud's configuration.
    pub region: String,
    /// The time at which a cloud first accepted the event, by that cloud's wall clock. No tenant signs it.
    pub created_at: WallMillis,
}

/// The reason why an event's content is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContentError {
    /// The payload has this many bytes, which exceeds the limit.
    #[error(
        "the payload has {0} bytes, at most {MAX_PAYLOAD_BYTES} are allowed; store it elsewhere and submit its hash"
    )]
    PayloadTooLarge(usize),
    /// The event has this many attributes, which exceeds the limit.
    #[error("the event has {0} attributes, at most {MAX_ATTRIBUTES} are allowed; move some into the payload")]
    TooManyAttributes(usize),
    /// The event's named attribute has an invalid name, is not sorted by name, or has too long a value.
    #[error(
        "attribute {} is not valid: names are 1 to 64 characters of a-z and 0-9, unique and sorted, and values are \
         at most 1024 bytes",
        shown(.0)
    )]
    BadAttribute(String),
    /// The content type exceeds `MAX_ATTRIBUTE_BYTES`.
    #[error("the content type is longer than {MAX_ATTRIBUTE_BYTES} bytes")]
    ContentTypeTooLong,
    /// The event names itself as the earlier event that it supersedes.
    #[error("an event cannot supersede itself; submit the new event under a new id")]
    SupersedesItself,
}

impl Content {
    /// An event with a JSON payload and no attributes. The payload must be canonical already.
    pub(crate) fn json(tenant: TenantId, key: EventKey, payload: Vec<u8>) -> Self {
        Self { tenant, key, attributes: Vec::new(), content_type: "application/json".into(), payload, supersedes: None }
    }

    /// The value of a CloudEvents attribute other than id and source.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(it, _)| it == name).map(|(_, value)| value.as_str())
    }

    /// Checks the content against the limits and formats that every cloud enforces.
    pub fn check(&self) -> Result<(), ContentError> {
        if self.payload.len() > MAX_PAYLOAD_BYTES {
            return Err(ContentError::PayloadTooLarge(self.payload.len()));
        }
        if self.attributes.len() > MAX_ATTRIBUTES {
            return Err(ContentError::TooManyAttributes(self.attributes.len()));
        }

        // Attributes are strictly ascending by name, so that a content has one encoding and one hash.
        let name_ok = |name: &str| {
            !name.is_empty()
                && name.len() <= MAX_ATTRIBUTE_NAME_BYTES
                && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
        };
        for (at, (name, value)) in self.attributes.iter().enumerate() {
            let ordered = at == 0 || self.attributes[at - 1].0 < *name;
            if !name_ok(name) || value.len() > MAX_ATTRIBUTE_BYTES || !ordered {
                return Err(ContentError::BadAttribute(name.chars().take(80).collect()));
            }
        }

        if self.content_type.len() > MAX_ATTRIBUTE_BYTES {
            return Err(ContentError::ContentTypeTooLong);
        }
        if self.supersedes.as_ref() == Some(&self.key) {
            return Err(ContentError::SupersedesItself);
        }
        Ok(())
    }

    /// A copy of an event's content with its `time` attribute normalised. Returns `None` if the event has no valid
    /// time, or if the time is already normalised.
    pub fn settled(&self) -> Option<Self> {
        let at = self.attributes.iter().position(|(name, _)| name == "time")?;
        let time = settled_time(&self.attributes[at].1).filter(|time| *time != self.attributes[at].1)?;
        let mut settled = self.clone();
        settled.attributes[at].1 = time;
        Some(settled)
    }

    /// The content hash after normalising `time`. Contents that differ only in the spelling of their time share it.
    pub fn settled_hash(&self) -> Hash {
        self.settled().as_ref().unwrap_or(self).hash()
    }

    /// The unsalted content hash, which the tenant signs (PROTOCOL.md section 4).
    pub fn hash(&self) -> Hash {
        self.write(Writer::new(domain::CONTENT)).hash()
    }

    /// Writes the fields in the order in which the content hash covers them, and in which a certificate holds them.
    #[doc(hidden)]
    pub fn write(&self, out: Writer) -> Writer {
        out.lp(self.tenant.as_bytes())
            .key(&self.key)
            .list(&self.attributes, |out, (name, value)| out.lp(name.as_bytes()).lp(value.as_bytes()))
            .lp(self.content_type.as_bytes())
            .option(self.supersedes.as_ref(), Writer::key)
            .lp(&self.payload)
    }
}

impl Envelope {
    /// Whether the envelope's region and the logical clock are within their limits. No tenant signs an envelope, so a
    /// Byzantine cloud can put anything into it. Honest clouds would relay an oversized one until their messages
    /// exceeded the size limit.
    pub fn is_within_limits(&self) -> bool {
        self.region.len() <= MAX_REGION_BYTES && self.logical_clock <= MAX_LOGICAL_CLOCK
    }

    /// The event's hash, which covers its content and its envelope. The API shows it as `hash`.
    pub fn hash(&self, content: &Hash) -> Hash {
        Writer::new(domain::ENVELOPE)
            .raw(&content.0)
            .lp(self.origin_cloud.as_bytes())
            .u64(self.logical_clock)
            .lp(self.region.as_bytes())
            .u64(self.created_at.0)
            .hash()
    }
}

/// A tenant's 32 random bytes, from which all clouds derive the salts of its events' hashes. Destroying the secret and
/// the stored salts erases the tenant: no leaf can be traced to an event's key or content any more.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSecret(#[serde(with = "hex::serde")] pub [u8; 32]);

debug_redacted!(TenantSecret);

impl TenantSecret {
    /// Stands for a secret that only the clouds have, in a tenant's file.
    pub const WITHHELD: Self = Self(*b"only the clouds hold this secret");

    /// The salt that hides an event's key in its tag.
    pub fn key_salt(&self, key: &EventKey) -> Hash {
        self.salt(Writer::new("k").key(key))
    }

    /// The salt that hides an event's content hash in a cloud's vote.
    pub fn content_salt(&self, content: &Hash) -> Hash {
        self.salt(Writer::new("c").raw(&content.0))
    }

    /// The salt that hides the hash of an event's envelope in a cloud's vote.
    pub fn envelope_salt(&self, envelope: &Hash) -> Hash {
        self.salt(Writer::new("e").raw(&envelope.0))
    }

    /// Derives a salt as the HMAC-SHA-256 of `message`, keyed by the tenant's secret. Half of the work depends only on
    /// the secret, so each thread caches that state for the most recent secret.
    fn salt(&self, message: Writer) -> Hash {
        thread_local!(static KEYED: RefCell<Option<([u8; 32], HmacKey)>> = const { RefCell::new(None) });
        KEYED.with_borrow_mut(|keyed| {
            keyed.take_if(|(key, _)| *key != self.0);
            let (_, key) = keyed.get_or_insert_with(|| (self.0, HmacKey::new(&self.0)));
            message.read(|bytes| key.sign(bytes))
        })
    }

    /// The salted hash that identifies an event in the clouds' logs.
    pub fn tag(&self, fed: &FedId, tenant: &TenantId, key: &EventKey) -> Tag {
        tag(fed, tenant, key, &self.key_salt(key))
    }

    /// The salted content hash, which a vote's leaf stores so that it reveals nothing about the content.
    pub fn salted_content(&self, content: &Hash) -> Hash {
        salted(content, &self.content_salt(content))
    }

    /// The salted envelope hash, which a vote's leaf stores so that it reveals nothing about the envelope.
    pub fn salted_envelope(&self, envelope: &Hash) -> Hash {
        salted(envelope, &self.envelope_salt(envelope))
    }
}

/// Computes an event's tag from the event's key and the salt for that key. A verifier does this with the salt that a
/// certificate discloses (PROTOCOL.md section 5).
pub fn tag(fed: &FedId, tenant: &TenantId, key: &EventKey, salt: &Hash) -> Tag {
    let bytes = Writer::new(domain::TAG).raw(&fed.0).lp(tenant.as_bytes()).key(key).raw(&salt.0);
    Tag(bytes.hash().0)
}

/// Computes the salted form of a content or envelope hash from a given salt, such as one that a certificate discloses.
pub fn salted(hash: &Hash, salt: &Hash) -> Hash {
    Writer::new(domain::SALTED).raw(&hash.0).raw(&salt.0).hash()
}

mod payload_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.serialize_str(&hex::encode(bytes)) } else { s.serialize_bytes(bytes) }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        if d.is_human_readable() {
            let text = String::deserialize(d)?;
            return hex::decode(text).map_err(serde::de::Error::custom);
        }
        crate::base::codec::bytes(d)
    }
}
