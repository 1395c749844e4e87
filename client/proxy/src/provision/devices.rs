//! Translates an entry of `available_devices` into the fields of a device object. Its facts are declarations: nothing here verifies them.

use crate::error::Failure;
use serde::Deserialize;
use serde_json::{Value, json};
use tercet_api::kinds::Spec;
use tercet_api::objects::Object;
use tercet_core::ids::CloudId;
use tercet_core::quote::shown;
use utoipa::ToSchema;

/// Each declared fact, with the names that callers use for it.
const FACTS: [(&str, &[&str]); 5] = [
    ("tee", &["tee", "teetype", "teevendor", "vendor", "platform", "type"]),
    ("compliance", &["compliance", "compliancecertifications", "certifications"]),
    ("asn", &["asn", "asnumber"]),
    ("country", &["country", "countrycode"]),
    ("state", &["state", "statecode", "subdivision", "province"]),
];

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = AvailableDevice)]
#[serde(deny_unknown_fields)]
pub struct Available {
    pub id: String,
    ip_address: Option<String>,
    /// An object, or just the name of the trusted hardware.
    #[serde(default)]
    attestation_data: Value,
    #[schema(value_type = Option<std::collections::BTreeMap<String, Value>>)]
    network_info: Option<Spec>,
    #[schema(value_type = Option<String>)]
    pub cloud: Option<CloudId>,
}

impl Available {
    /// The fields to lay over the stored device, without its cloud. Members that name no fact are reported in `notes`.
    pub fn fields(&self, stored: Option<&Object>, notes: &mut Vec<String>) -> Result<Spec, Failure> {
        let attestation = match &self.attestation_data {
            Value::Object(members) => members.clone(),
            Value::Null => Spec::new(),
            tee => Spec::from_iter([("tee".to_owned(), tee.clone())]),
        };
        let mut facts = Spec::new();
        for (name, value) in attestation.iter().chain(self.network_info.iter().flatten()) {
            let folded = name.replace(['_', '-'], "").to_lowercase();
            let Some((fact, _)) = FACTS.iter().find(|(_, names)| names.contains(&folded.as_str())) else {
                let note = format!("{} is not a fact that a device can declare, so it was ignored", shown(name));
                if !notes.contains(&note) {
                    notes.push(note);
                }
                continue;
            };
            if !value.is_null()
                && facts.insert((*fact).to_owned(), value.clone()).is_some_and(|other| differ(fact, &other, value))
            {
                return Err(Failure::invalid(format!(
                    "device {} has two values for its {fact}; remove one",
                    shown(&self.id)
                )));
            }
        }
        let mut fields =
            Spec::from_iter(self.ip_address.as_ref().map(|address| ("address".to_owned(), json!(address))));
        if !facts.is_empty() {
            let declared = stored.and_then(|it| it.spec.as_ref()?["declared"].as_object().cloned());
            let mut declared = declared.unwrap_or_default();
            // The stored state may lie in another country.
            if facts.get("country").is_some_and(|country| declared.get("country") != Some(country)) {
                declared.remove("state");
            }
            declared.extend(facts);
            fields.insert("declared".into(), declared.into());
        }
        Ok(fields)
    }
}

/// `"vendor": "AMD"` and `"tee_type": "SEV-SNP"` say the same.
fn differ(fact: &str, one: &Value, other: &Value) -> bool {
    let vendor = |value: &Value| value.as_str()?.parse::<tercet_core::services::Vendor>().ok();
    one != other && (fact != "tee" || vendor(one) != vendor(other))
}

/// Tercet's names have only lowercase letters, digits and hyphens, so `Device_1` is `device-1`.
pub fn name(id: &str) -> String {
    id.trim().to_lowercase().replace(['_', ' ', '.'], "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(device: Value, notes: &mut Vec<String>) -> Result<Spec, Failure> {
        serde_json::from_value::<Available>(device).unwrap().fields(None, notes)
    }

    #[test]
    fn facts_are_found_under_their_usual_names_and_the_rest_is_reported() {
        let device = json!({ "id": "a", "ip_address": "192.0.2.1", "network_info": { "ASN": "AS73", "country_code": "US" },
            "attestation_data": { "tee_type": "SEV-SNP", "vendor": "AMD", "measurement": "00" } });
        let mut notes = Vec::new();
        let expected = json!({ "address": "192.0.2.1", "declared": { "asn": "AS73", "country": "US", "tee": "AMD" } });
        assert_eq!(Value::Object(fields(device, &mut notes).unwrap()), expected);
        assert!(matches!(&notes[..], [note] if note.contains("measurement")), "{notes:?}");
        let two = json!({ "id": "a", "attestation_data": { "tee_type": "TDX", "vendor": "AMD" } });
        assert!(fields(two, &mut notes).is_err());
    }
}
