//! Alerts that two clouds agree on. An active alert is an object, so every cloud shows the same ones, and its history records when it
//! was raised and resolved. Only the clouds raise and resolve alerts; people acknowledge or silence them with objects of the same name.

pub use crate::base::severity::Severity;

use crate::base::declared::{Declared, MAX_NAME_BYTES, Needs, ObjectId, Writers};
use crate::base::rules::MOTIONS_SINCE;
use crate::base::time::WallMillis;
use crate::base::wire::sha256;
use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub const ALERT: &str = "alert";
#[doc(hidden)]
pub const ACKNOWLEDGEMENT: &str = "acknowledgement";
#[doc(hidden)]
pub const SILENCE: &str = "silence";

/// The bytes of an alert's name that are reserved for the kind of problem, such as `.uptime` in `shop/checkout.uptime`.
const MAX_WHAT_BYTES: usize = 16;

/// The spec of an alert. Two clouds must propose exactly the same spec, so its text contains no measurement that
/// changes from second to second.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AlertSpec {
    pub says: String,
    pub severity: Severity,
}

/// An acknowledgement: an operator is handling an alert. It applies until the alert changes or is raised again.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AcknowledgementSpec {
    pub alert_version: u64,
}

/// A silence: it suppresses the notifications for one alert, or for all alerts about one subject, such as a service.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SilenceSpec {
    pub until: WallMillis,
}

/// The suffix of the alert about a device that has stopped sending heartbeats. No service is placed on the device until
/// the alert is resolved.
#[doc(hidden)]
pub const SILENT: &str = "silent";
/// The suffix of the alert about a device whose agent reports that its container engine does not answer. Replicas leave
/// the device until the alert is resolved.
#[doc(hidden)]
pub const NO_ENGINE: &str = "no-engine";

/// Builds an alert's name, `SUBJECT.WHAT`, as in `shop/checkout.uptime`. A subject that is too long is truncated, and a
/// hash of the whole subject is appended to it.
#[doc(hidden)]
pub fn name(subject: &str, what: &str) -> String {
    const HASH_BYTES: usize = 16;
    let room = MAX_NAME_BYTES - MAX_WHAT_BYTES;
    match subject.get(..room - HASH_BYTES).filter(|_| subject.len() > room) {
        Some(begin) => format!("{begin}{}.{what}", &sha256(subject.as_bytes()).to_string()[..HASH_BYTES]),
        None => format!("{subject}.{what}"),
    }
}

/// The subject of an alert, such as a service or a device: the part of the alert's name before the first dot.
#[doc(hidden)]
pub fn subject(name: &str) -> &str {
    name.split_once('.').map_or(name, |(subject, _)| subject)
}

/// Validates the name of an alert, an acknowledgement or a silence. If the name begins with `TENANT/`, the object
/// belongs to that tenant.
fn needs(id: &ObjectId, writers: Writers) -> Result<Needs, String> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-./".contains(&byte);
    if !id.name.starts_with(char::is_alphanumeric) || !id.name.bytes().all(is_plain) {
        return Err(
            "give the name of an alert as `tercet alert list` shows it, or its subject (the part before the first dot)"
                .into(),
        );
    }
    Ok(Needs { tenant: id.in_tenant().ok().map(|(tenant, _)| tenant), writers, ..Needs::default() })
}

impl Declared for AlertSpec {
    const KIND: &'static str = ALERT;
    const SINCE: u32 = MOTIONS_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        needs(id, Writers::Clouds)
    }
}

impl Declared for AcknowledgementSpec {
    const KIND: &'static str = ACKNOWLEDGEMENT;
    const SINCE: u32 = MOTIONS_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        needs(id, Writers::Operators)
    }
}

impl Declared for SilenceSpec {
    const KIND: &'static str = SILENCE;
    const SINCE: u32 = MOTIONS_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        needs(id, Writers::Operators)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_services_have_alerts_of_their_own_in_their_tenant() {
        let [one, other] = ["a", "b"].map(|end| name(&format!("{}/{}{end}", "t".repeat(64), "s".repeat(63)), "uptime"));
        assert!(one != other && one.len() <= MAX_NAME_BYTES, "{one}");
        assert_eq!(ObjectId::new(ALERT, one).in_tenant().unwrap().0.as_str(), "t".repeat(64));
        assert_eq!(subject(&name("shop/web", "uptime")), "shop/web");
    }
}
