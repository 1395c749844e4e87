//! Reconstructs the values of secrets from the clouds' answers. One cloud may lie, so a value must have the id that the
//! device's agreed assignment names. Two clouds' shares of a decryption key count only if the combined key decrypts the
//! value.

use std::collections::BTreeMap;
use tercet_api::secrets::SecretValues;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::register::values;
use tercet_core::secrets::SaltedValue;
use tercet_core::services::Revision;
use tercet_sealing::ValueKey;

/// A verified secret value. The type has no `Debug`, so that it cannot be logged.
pub struct Value {
    pub id: Hash,
    pub bytes: Vec<u8>,
}

/// Returns the revision's secret values by name, or the reason why the clouds' answers are not enough. Each value must
/// match the `valueId` in the assignment (PROTOCOL.md, "The register"), or one Byzantine cloud could substitute its
/// own. The revision in an older container's label has no ids, and then a quorum must send the same value.
pub fn assemble(
    service: &str,
    revision: &Revision,
    answers: &[(&CloudId, SecretValues)],
    is_quorum: impl Fn(Vec<&CloudId>) -> bool,
) -> Result<BTreeMap<String, Value>, String> {
    let tenant = service.split('/').next().unwrap_or_default();
    let mut found = BTreeMap::new();
    for name in revision.secrets.keys() {
        let sent = || answers.iter().filter_map(|(cloud, answer)| Some((*cloud, answer.values.get(name)?)));
        let checked = sent().find_map(|(_, value)| {
            let id = values::event(&format!("{tenant}/{name}"), value).ok()?.1.value_id;
            let is_right = match revision.value_ids.get(name) {
                Some(agreed) => id == *agreed,
                None => is_quorum(sent().filter(|(_, other)| *other == value).map(|(cloud, _)| cloud).collect()),
            };
            is_right.then_some((id, value))
        });
        let (id, value) =
            checked.ok_or_else(|| format!("no value of secret {name} that two clouds confirm has arrived"))?;
        let bytes =
            open(name, value, answers).ok_or_else(|| format!("secret {name} needs right shares from two clouds"))?;
        found.insert(name.clone(), Value { id, bytes });
    }
    Ok(found)
}

fn open(name: &str, value: &SaltedValue, answers: &[(&CloudId, SecretValues)]) -> Option<Vec<u8>> {
    if value.tag().is_none() {
        return Some(value.value().to_vec());
    }
    let shares: Vec<_> = answers.iter().filter_map(|(_, answer)| answer.shares.get(name)).collect();
    let mut pairs = (0..shares.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
    pairs.find_map(|(first, second)| ValueKey::combine([shares[first], shares[second]])?.decrypt(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::genesis::{Genesis, Voter};
    use tercet_core::roots::Roots;
    use tercet_core::signature::SigningKey;
    use tercet_sealing::{PrivateKey, Subject, certify, encrypt};

    fn cloud(at: usize) -> (CloudId, SigningKey) {
        (CloudId::new(["aws", "azure", "gcp"][at]).unwrap(), SigningKey::from_seed(&[at as u8; 32]))
    }

    fn whole(text: &str) -> SecretValues {
        SecretValues::new([("db".into(), SaltedValue::new([1; 32], text.as_bytes()).unwrap())].into())
    }

    fn id(answer: &SecretValues) -> Hash {
        values::event("shop/db", &answer.values["db"]).unwrap().1.value_id
    }

    /// The answer of each cloud.
    fn shared(text: &str) -> [SecretValues; 3] {
        let clouds = [0, 1, 2].map(cloud);
        let voter =
            |(cloud, root): &(CloudId, SigningKey)| Voter { cloud: cloud.clone(), weight: 1, root_key: root.public() };
        let genesis = Genesis { voters: clouds.iter().map(voter).collect(), quorum: 2, nonce: [0; 32] };
        let (fed, (value, key)) = (genesis.fed_id(), encrypt(text.as_bytes()).unwrap());
        let answer = SecretValues::new([("db".into(), value)].into());
        let subject = Subject { fed: &fed, secret: "shop/db", value_id: &id(&answer) };
        let keys = clouds.each_ref().map(|(cloud, root)| certify(&fed, cloud, root, 0..=0));
        let shares = key.split(&Roots::new(&genesis), &keys, subject).unwrap();
        clouds.map(|(cloud, root)| {
            let (mut answer, key) = (answer.clone(), PrivateKey::derive(&fed, &root, 0));
            answer.shares.insert("db".into(), key.open(&cloud, subject, &shares[&cloud]).unwrap());
            answer
        })
    }

    fn assembled(agreed: Option<Hash>, answers: &[&SecretValues]) -> Option<String> {
        let definition = serde_json::from_value(serde_json::json!({ "tier": "gold" })).unwrap();
        let mut revision = Revision::new(1, definition, [("db".into(), 1)].into());
        revision.value_ids.extend(agreed.map(|id| ("db".into(), id)));
        let clouds = [0, 1, 2].map(|at| cloud(at).0);
        let answers: Vec<_> = clouds.iter().zip(answers.iter().map(|answer| (*answer).clone())).collect();
        let mut values = assemble("shop/web", &revision, &answers, |clouds| clouds.len() >= 2).ok()?;
        Some(String::from_utf8(values.remove("db").unwrap().bytes).unwrap())
    }

    #[test]
    fn a_false_whole_value_makes_the_device_wait_for_another_cloud() {
        let (right, wrong) = (&whole("right"), &whole("wrong"));
        assert_eq!(assembled(Some(id(right)), &[wrong]), None);
        assert_eq!(assembled(Some(id(right)), &[wrong, right]).as_deref(), Some("right"));
        assert_eq!(assembled(None, &[wrong, right]), None, "without an id, one cloud confirms nothing");
        assert_eq!(assembled(None, &[wrong, right, right]).as_deref(), Some("right"));
    }

    #[test]
    fn a_false_share_or_ciphertext_makes_the_device_wait_for_the_third_cloud() {
        let ([aws, azure, gcp], [forged, ..]) = (&shared("right"), shared("wrong"));
        let agreed = Some(id(aws));
        assert_eq!(assembled(agreed, &[aws]), None);
        assert_eq!(assembled(agreed, &[aws, gcp]).as_deref(), Some("right"));
        let (mut false_share, mut no_share) = (aws.clone(), aws.clone());
        false_share.shares.clone_from(&forged.shares);
        no_share.shares.clear();
        for lie in [&forged, &false_share, &no_share, &whole("wrong"), azure] {
            assert_eq!(assembled(agreed, &[lie, azure]), None);
            assert_eq!(assembled(agreed, &[lie, azure, gcp]).as_deref(), Some("right"));
        }
    }
}
