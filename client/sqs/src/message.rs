//! How an SQS message is stored. The body is the payload, as text, so that it keeps its bytes. Everything else is in CloudEvents
//! attributes. Stored messages depend on these names.

use crate::error::{Error, Kind, invalid};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::content::MAX_ATTRIBUTE_BYTES;
use tercet_core::quote::shown;

/// The time of sending in microseconds, which is also the sequence number.
pub const SENT: &str = "sqssentus";
pub const DEDUPLICATION_ID: &str = "sqsdeduplicationid";
/// The group of a message in a standard queue, where it does not affect the order.
pub const UNORDERED_GROUP: &str = "sqsgroup";
pub const TRACE: &str = "sqstrace";
/// The message attributes are JSON, which is split over the attributes of this name and a number.
const PART: &str = "sqsattributes";
const MAX_PARTS: usize = 24;

const MAX_ATTRIBUTES: usize = 10;
/// The longest name or data type of a message attribute.
const MAX_NAME_BYTES: usize = 256;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct MessageAttributes(pub BTreeMap<String, Attribute>);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Attribute {
    pub data_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub string_value: Option<String>,
    /// In base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binary_value: Option<String>,
}

impl MessageAttributes {
    /// Reads the attributes of a stored message. Another API can store anything there, and that must not block the delivery.
    pub fn read(stored: &BTreeMap<String, String>) -> Self {
        let json: String = (0..MAX_PARTS).map_while(|at| stored.get(&format!("{PART}{at}")).cloned()).collect();
        serde_json::from_str(&json).ok().filter(|it: &Self| it.check().is_ok()).unwrap_or_default()
    }

    pub fn write(&self, stored: &mut BTreeMap<String, String>) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        // Printable ASCII can be split anywhere, and has no character that CloudEvents forbids.
        let mut json = String::new();
        for unit in serde_json::to_string(self)?.encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte @ b' '..=b'~') => json.push(byte.into()),
                _ => json.push_str(&format!("\\u{unit:04x}")),
            }
        }
        let (bytes, limit) = (json.len(), MAX_PARTS * MAX_ATTRIBUTE_BYTES);
        if bytes > limit {
            return Err(invalid(format!(
                "the message attributes take {bytes} bytes as JSON, and the limit is {limit}; move some into the body"
            )));
        }
        let parts = json.as_bytes().chunks(MAX_ATTRIBUTE_BYTES).map(|part| String::from_utf8_lossy(part).into_owned());
        stored.extend(parts.enumerate().map(|(at, part)| (format!("{PART}{at}"), part)));
        Ok(())
    }

    pub fn check(&self) -> Result<(), Error> {
        if self.0.len() > MAX_ATTRIBUTES {
            return Err(invalid(format!(
                "the message has {} attributes, and the limit is {MAX_ATTRIBUTES}",
                self.0.len()
            )));
        }
        for (name, attribute) in &self.0 {
            let is_word = |word: &str| {
                !word.is_empty() && word.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
            };
            let is_reserved = ["aws.", "amazon."].iter().any(|it| name.to_ascii_lowercase().starts_with(it));
            let rule = if name.len() > MAX_NAME_BYTES || !name.split('.').all(is_word) || is_reserved {
                "a name of up to 256 letters, digits, -, _ and single dots inside, without the prefix AWS. or Amazon."
            } else if !attribute.is_valid() {
                "the data type String, Number or Binary, and one value of that type that is not empty"
            } else {
                continue;
            };
            return Err(invalid(format!("the message attribute {} needs {rule}", shown(name))));
        }
        Ok(())
    }

    /// The bytes that count towards the size of the message.
    pub fn size(&self) -> usize {
        self.0.iter().map(|(name, it)| name.len() + it.data_type.len() + it.bytes().len()).sum()
    }

    /// The digest that SDKs check, if there are attributes. The SQS developer guide defines it.
    pub fn md5(&self) -> Option<String> {
        let with_length = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
        let mut encoded = Vec::new();
        for (name, attribute) in &self.0 {
            encoded.extend(with_length(name.as_bytes()));
            encoded.extend(with_length(attribute.data_type.as_bytes()));
            encoded.push(if attribute.string_value.is_some() { 1 } else { 2 });
            encoded.extend(with_length(&attribute.bytes()));
        }
        (!encoded.is_empty()).then(|| md5_hex(&encoded))
    }
}

impl Attribute {
    fn is_valid(&self) -> bool {
        let fits_type = match (self.data_type.split('.').next(), &self.string_value, &self.binary_value) {
            (Some("String"), Some(text), None) => check_characters(text).is_ok(),
            (Some("Number"), Some(text), None) => text.parse().is_ok_and(f64::is_finite),
            (Some("Binary"), None, Some(_)) => true,
            _ => false,
        };
        fits_type && self.data_type.len() <= MAX_NAME_BYTES && !self.bytes().is_empty()
    }

    /// The value, which is empty if it is missing or not base64.
    fn bytes(&self) -> Vec<u8> {
        let binary = || BASE64_STANDARD.decode(self.binary_value.as_ref()?).ok();
        self.string_value.clone().map(String::into_bytes).or_else(binary).unwrap_or_default()
    }
}

/// SQS takes only the characters of XML.
pub fn check_characters(text: &str) -> Result<(), Error> {
    match text.chars().find(|it| !matches!(it, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)) {
        Some(wrong) => {
            let why = format!("SQS does not allow the character U+{:04X}; encode the body", u32::from(wrong));
            Err(Kind::InvalidMessageContents.because(why))
        }
        None => Ok(()),
    }
}

pub fn md5_hex(bytes: &[u8]) -> String {
    format!("{:x}", md5::compute(bytes))
}
