//! Compares the clouds' versions of an object that was created on each of them separately.

use super::kinds::written;
use serde_json::Value;
use std::collections::BTreeSet;
use tercet::Unverified;
use tercet_api::kinds::Spec;
use tercet_core::ids::CloudId;
use tercet_core::quote::inert;

/// The fields of a declared tenant that a cloud's tenant API also returns.
const OF_TENANT: [&str; 4] = ["confirm", "keys", "maxPending", "unsigned"];

/// Extracts the declarable fields from a tenant as a cloud returns it.
pub fn tenant_spec(shown: &Value) -> Spec {
    OF_TENANT.iter().filter_map(|name| Some(((*name).to_owned(), shown.get(name)?.clone()))).collect()
}

/// What each cloud says about one object.
pub type Said = Vec<(CloudId, Spec)>;

/// Adds a cloud's version of an object.
pub fn hear(said: &mut Said, spec: Unverified<Spec>) {
    said.push((
        spec.cloud().clone(),
        spec.believe("`agreed` takes it only from a quorum, or shows it under the cloud's name"),
    ));
}

/// Returns the spec that a quorum of clouds gives, or describes their disagreement.
pub fn agreed(kind: &str, said: &Said, is_quorum: impl Fn(Vec<&CloudId>) -> bool) -> Result<Spec, String> {
    let alike = |spec: &Spec| said.iter().filter(|(_, other)| other == spec).map(|(cloud, _)| cloud).collect();
    if let Some((_, spec)) = said.iter().find(|(_, spec)| is_quorum(alike(spec))) {
        return Ok(spec.clone());
    }
    let first = match &said[..] {
        [] => return Err("no cloud has it".into()),
        [(only, _)] => return Err(format!("only cloud {only} has it, and two clouds must agree; create it again")),
        [(_, first), ..] => first,
    };
    let names = BTreeSet::from_iter(said.iter().flat_map(|(_, spec)| spec.keys()));
    let differs = |name: &&String| said.iter().any(|(_, spec)| spec.get(*name) != first.get(*name));
    let texts = names.into_iter().filter(differs).map(|name| {
        let each = said.iter().map(|(cloud, spec)| {
            let value = spec.get(name).cloned().unwrap_or_default();
            format!("{cloud}: {}", inert(&written(kind, name, &value).1))
        });
        format!("{} ({})", written(kind, name, &Value::Null).0, each.collect::<Vec<_>>().join("; "))
    });
    let texts: Vec<String> = texts.collect();
    if texts.is_empty() {
        return Err("the clouds that have it are no quorum; create it again".into());
    }
    Err(format!("the clouds disagree on {}", texts.join(" and ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_two_clouds_say_alike_is_taken_whatever_the_third_says() {
        let agreed = |kind, said: &[_]| agreed(kind, &said.to_vec(), |clouds| clouds.len() >= 2);
        let said = |of: &str, max: u64| {
            let shown = json!({"id": "shop", "confirm": "auto", "keys": [], "unsigned": true, "maxPending": max});
            (CloudId::new(of).unwrap(), tenant_spec(&shown))
        };
        let spec = agreed("tenant", &[said("aws", 9), said("azure", 5), said("gcp", 5)]).unwrap();
        assert_eq!(Value::Object(spec), json!({"confirm": "auto", "keys": [], "unsigned": true, "maxPending": 5}));
        let why = agreed("tenant", &[said("aws", 5), said("gcp", 6)]).unwrap_err();
        assert_eq!(why, "the clouds disagree on max_pending (aws: 5; gcp: 6)");
        assert!(agreed("tenant", &[said("aws", 5)]).unwrap_err().starts_with("only cloud aws has it"));
    }
}
