//! Compares the clouds' versions of an object that was created on each of them separately.

use super::kinds::{Spec, written};
use serde_json::Value;
use tercet_core::ids::CloudId;

/// The fields of a declared tenant that a cloud's tenant API also returns.
const OF_TENANT: [&str; 4] = ["confirm", "keys", "maxPending", "unsigned"];

/// Extracts the declarable fields from a tenant as a cloud returns it.
pub fn tenant_spec(shown: &Value) -> Spec {
    OF_TENANT.iter().filter_map(|name| Some(((*name).to_owned(), shown.get(name)?.clone()))).collect()
}

/// Returns the spec that the clouds agree on, or describes their disagreement. It needs two clouds, because one could
/// have forged it.
pub fn agreed(kind: &str, said: &[(CloudId, Spec)]) -> Result<Spec, String> {
    let first = match said {
        [] => return Err("no cloud has it".into()),
        [(only, _)] => return Err(format!("only {only} has it, and two clouds must agree; create it again")),
        [(_, first), ..] => first,
    };
    let differs = |name: &&String| said.iter().any(|(_, spec)| spec.get(*name) != first.get(*name));
    let texts = first.keys().filter(differs).map(|name| {
        let each = said.iter().map(|(cloud, spec)| {
            let value = spec.get(name).cloned().unwrap_or_default();
            format!("{cloud}: {}", written(kind, name, &value).1)
        });
        format!("{} ({})", written(kind, name, &Value::Null).0, each.collect::<Vec<_>>().join("; "))
    });
    let texts: Vec<String> = texts.collect();
    if texts.is_empty() { Ok(first.clone()) } else { Err(format!("the clouds disagree on {}", texts.join(" and "))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_all_clouds_say_alike_is_taken() {
        let said = |of: &str, max: u64| {
            let shown = json!({"id": "shop", "confirm": "auto", "keys": [], "unsigned": true, "maxPending": max});
            (CloudId::new(of).unwrap(), tenant_spec(&shown))
        };
        let spec = agreed("tenant", &[said("aws", 5), said("gcp", 5)]).unwrap();
        assert_eq!(Value::Object(spec), json!({"confirm": "auto", "keys": [], "unsigned": true, "maxPending": 5}));
        let why = agreed("tenant", &[said("aws", 5), said("gcp", 6)]).unwrap_err();
        assert_eq!(why, "the clouds disagree on max_pending (aws: 5; gcp: 6)");
        assert!(agreed("tenant", &[said("aws", 5)]).unwrap_err().starts_with("only aws has it"));
    }
}
