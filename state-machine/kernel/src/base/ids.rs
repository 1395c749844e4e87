//! Identifiers, validated when they are constructed and again when they are decoded.

use crate::base::hex_digits;
use crate::base::quote::{shorten, shown};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// An invalid identifier: its kind (`what`), the rejected text, and the rule that the text breaks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} {} is not valid: {rule}", shown(value))]
pub struct InvalidId {
    /// The kind of identifier, such as `tenant`.
    pub what: &'static str,
    /// The rejected text, shortened if it is long.
    pub value: String,
    /// Advice for the error message, which describes the form of a valid identifier.
    pub rule: &'static str,
}

impl InvalidId {
    /// Builds the error for an invalid identifier. It keeps only the first 80 characters of the rejected text, which
    /// may be of any length.
    #[doc(hidden)]
    pub fn new(what: &'static str, text: &str, rule: &'static str) -> Self {
        Self { what, value: text.chars().take(80).collect(), rule }
    }
}

/// Compares two byte arrays lexicographically, eight bytes at a time and without a call to `memcmp`: ids mostly differ
/// in the first eight.
#[doc(hidden)]
pub fn compare<const N: usize>(one: &[u8; N], other: &[u8; N]) -> Ordering {
    const { assert!(N.is_multiple_of(8)) };
    let word = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
    one.as_chunks().0.iter().map(word).cmp(other.as_chunks().0.iter().map(word))
}

/// Defines a validated type for a human-chosen name, as in `name_id!(/** Its doc. */ QueueId, "queue", 64)`.
/// A fourth argument names the constructor for parsing and decoding, if that is not `new`.
#[doc(hidden)]
#[macro_export]
macro_rules! name_id {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr) => {
        name_id!($(#[$doc])* $name, $what, $max, new);
    };
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr, $parse:ident) => {
        $(#[$doc])*
        // The name's bytes are stored inline, because ids are copied and compared constantly. The zero padding sorts
        // below every character, so the arrays sort like the texts.
        #[derive(Clone, PartialEq, Eq, Hash)]
        pub struct $name {
            bytes: [u8; $max],
            len: u8,
        }

        impl $name {
            /// The maximum length of this kind of name, in bytes.
            pub const MAX_BYTES: usize = $max;

            /// Validates a name: lowercase letters, digits and `-`, at most `MAX_BYTES` of them.
            pub fn new(value: impl AsRef<str>) -> Result<Self, $crate::base::ids::InvalidId> {
                let value = value.as_ref();
                let ok = !value.is_empty()
                    && value.len() <= Self::MAX_BYTES
                    && value.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
                    && !value.starts_with('-')
                    && !value.ends_with('-');
                if ok {
                    let mut bytes = [0; $max];
                    bytes[..value.len()].copy_from_slice(value.as_bytes());
                    return Ok(Self { bytes, len: value.len() as u8 });
                }
                let rule = concat!(
                    "use 1 to ", stringify!($max),
                    " characters of a-z, 0-9 and '-', not starting or ending with '-'"
                );
                Err($crate::base::ids::InvalidId::new($what, value, rule))
            }

            /// The name as text.
            pub fn as_str(&self) -> &str {
                std::str::from_utf8(self.as_bytes()).expect("only ASCII is let in")
            }

            /// The name's ASCII bytes.
            pub fn as_bytes(&self) -> &[u8] {
                &self.bytes[..usize::from(self.len)]
            }
        }

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                $crate::base::ids::compare(&self.bytes, &other.bytes)
            }
        }
        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }
        format_as_str!(Display for $name, pad);
        format_as_str!(Debug for $name, write_str);
        impl std::str::FromStr for $name {
            type Err = $crate::base::ids::InvalidId;
            fn from_str(value: &str) -> Result<Self, $crate::base::ids::InvalidId> {
                Self::$parse(value)
            }
        }
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(self.as_str())
            }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                struct Text;
                impl serde::de::Visitor<'_> for Text {
                    type Value = $name;

                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str(concat!("the name of a ", $what))
                    }

                    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<$name, E> {
                        $name::$parse(value).map_err(E::custom)
                    }
                }
                d.deserialize_str(Text)
            }
        }
    };
}

name_id!(
    /// The name of a cloud, such as `gcp`, `aws` or `azure`. A cloud is one voter, and runs its own Raft group.
    CloudId,
    "cloud",
    32
);
name_id!(
    /// The name of a node, such as `gcp-1`: one process, and one replica of its cloud's Raft group.
    NodeId,
    "node",
    48
);
name_id!(
    /// The name of a tenant: a namespace with its own policy and signing keys.
    TenantId,
    "tenant",
    64
);
impl TenantId {
    /// Whether the name is reserved for Tercet's own tenants, so that users cannot create it.
    pub fn is_reserved(&self) -> bool {
        self.as_bytes() == b"system" || self.as_bytes().starts_with(b"system-")
    }
}

name_id!(
    /// The name of a role within its tenant. A role has at most one holder at a time.
    LeaseId,
    "lease",
    64
);
name_id!(
    /// The name of a role's holder or candidate: an agent, a process or a person.
    ///
    /// Parsing and decoding accept host names. `new` accepts only plain names, which agents and other objects have.
    HolderId,
    "holder",
    64,
    host
);
impl HolderId {
    /// Validates a candidate's name, which may be a host name such as `pg_1` or `DB1.example.com`.
    pub fn host(value: &str) -> Result<Self, InvalidId> {
        let is_valid = (1..=Self::MAX_BYTES).contains(&value.len())
            && value.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
            && !value.starts_with(['.', '-']);
        if !is_valid {
            let rule = "use 1 to 64 letters, digits, '.', '_' and '-', not starting with '.' or '-'";
            return Err(InvalidId::new("holder", value, rule));
        }
        let mut bytes = [0; Self::MAX_BYTES];
        bytes[..value.len()].copy_from_slice(value.as_bytes());
        Ok(Self { bytes, len: value.len() as u8 })
    }

    /// Whether `new` accepts this name. Programs before rules 10 can decode no other.
    pub fn is_plain(&self) -> bool {
        Self::new(self.as_str()).is_ok()
    }

    /// Decodes a field that must have a plain name.
    pub fn deserialize_plain<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Self::new(String::deserialize(d)?).map_err(serde::de::Error::custom)
    }
}

/// The key of an event within its tenant: the CloudEvents pair (source, id). In the plain JSON form the source may be
/// empty.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct EventKey {
    /// The source and then the id. The text is shared, because each of an event's facts has a copy of the key.
    text: Arc<str>,
    source_bytes: usize,
}

#[derive(Serialize, Deserialize)]
struct RawKey<'a> {
    #[serde(borrow)]
    source: Cow<'a, str>,
    #[serde(borrow)]
    id: Cow<'a, str>,
}

impl EventKey {
    /// The maximum length in bytes of an event's id, and also of its source.
    pub const MAX_BYTES: usize = 256;

    /// Validates an event's source and id. The source may be empty.
    pub fn new(source: impl Into<String>, id: impl Into<String>) -> Result<Self, InvalidId> {
        Self::of(&source.into(), &id.into())
    }

    pub(crate) fn of(source: &str, id: &str) -> Result<Self, InvalidId> {
        // This test for printable ASCII uses `fold`, which has no early exit, so the compiler can check many bytes at
        // once.
        let is_plain = |s: &str| s.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
        let printable = |s: &str| s.len() <= Self::MAX_BYTES && (is_plain(s) || !s.chars().any(char::is_control));

        // The event ids `.` and `..` are refused because a URL path cannot name them (PROTOCOL.md section 1).
        if id.is_empty() || !printable(id) || [".", ".."].contains(&id) {
            return Err(InvalidId {
                what: "event id",
                value: shorten(id),
                rule: "use 1 to 256 bytes of UTF-8 without control characters, and not `.` or `..`",
            });
        }
        if !printable(source) {
            return Err(InvalidId {
                what: "event source",
                value: shorten(source),
                rule: "use at most 256 bytes of UTF-8 without control characters",
            });
        }

        let text = if source.is_empty() { id.into() } else { [source, id].concat().into() };
        Ok(Self { text, source_bytes: source.len() })
    }

    /// The event's source, which may be empty.
    pub fn source(&self) -> &str {
        &self.text[..self.source_bytes]
    }

    /// The event's id, which is unique within its tenant and source.
    pub fn id(&self) -> &str {
        &self.text[self.source_bytes..]
    }
}

impl Ord for EventKey {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.source(), self.id()).cmp(&(other.source(), other.id()))
    }
}

impl PartialOrd for EventKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Serialize for EventKey {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        RawKey { source: self.source().into(), id: self.id().into() }.serialize(s)
    }
}

impl<'de> Deserialize<'de> for EventKey {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let RawKey { source, id } = RawKey::deserialize(d)?;
        Self::of(&source, &id).map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for EventKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.source().is_empty() {
            return f.write_str(self.id());
        }
        write!(f, "{} {}", self.source(), self.id())
    }
}

debug_as_display!(EventKey);

/// The text of a hash, borrowed from the input where possible.
#[derive(Deserialize)]
#[serde(transparent)]
struct Digits<'a>(#[serde(borrow)] Cow<'a, str>);

macro_rules! hash_id {
    ($(#[$doc:meta])* $name:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash)]
        pub struct $name(pub [u8; $len]);

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                compare(&self.0, &other.0)
            }
        }
        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                hex_digits::encode(&self.0, |digits| f.write_str(digits))
            }
        }
        debug_as_display!($name);
        impl std::str::FromStr for $name {
            type Err = InvalidId;
            fn from_str(value: &str) -> Result<Self, InvalidId> {
                hex_digits::decode(value).map(Self).ok_or_else(|| InvalidId {
                    what: stringify!($name),
                    value: shorten(value),
                    rule: concat!("use ", $len, " bytes in lower-case hexadecimal"),
                })
            }
        }
        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                match s.is_human_readable() {
                    true => hex_digits::encode(&self.0, |digits| s.serialize_str(digits)),
                    false => s.serialize_bytes(&self.0),
                }
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                if d.is_human_readable() {
                    Digits::deserialize(d)?.0.parse().map_err(serde::de::Error::custom)
                } else {
                    crate::base::codec::array(d).map(Self)
                }
            }
        }
    };
}

hash_id!(
    /// A SHA-256 digest.
    Hash,
    32
);
hash_id!(
    /// Names a federation: the hash of its genesis.
    FedId,
    32
);
hash_id!(
    /// Names an epoch of a cloud's log: the first 16 bytes of the hash of the epoch certificate, which contains new
    /// keys.
    EpochId,
    16
);
hash_id!(
    /// Identifies an event in a log leaf without revealing the event: a salted hash of its tenant and event key.
    Tag,
    32
);
hash_id!(
    /// A client's idempotency key for one command, so that a retry gets the earlier reply and is not executed again.
    RequestId,
    16
);
