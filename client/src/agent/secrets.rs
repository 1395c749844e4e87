//! Fetches the secrets of a device's services, and turns them into environment variables, files and registry
//! credentials. Values stay in memory, so a container can be restarted while the clouds are unreachable, and so logs
//! can be redacted. No error quotes a value.

mod assemble;
mod redact;
mod registry;

pub(super) use redact::Redactor;

use super::Shared;
use super::key::Secret;
use super::reporter::has_code;
use crate::connection::client::Patience;
use crate::connection::http::{Answer, Call};
use crate::connection::one_cloud::Reply;
use crate::{base::clock, lock};
use assemble::{Value, assemble};
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::Method;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::secrets::{SecretValues, SecretValuesRequest};
use tercet_core::ids::CloudId;
use tercet_core::secrets::{Proof, Purpose};
use tercet_core::services::{DeviceId, Revision};

/// How long a cloud may take to answer a request for secret values, or an upload of container logs.
const CALL: Duration = Duration::from_secs(5);
/// The maximum number of cached sets of secret values, per service and in total. A set holds the values of one
/// revision. The least recently used set is evicted first.
const MAX_SETS_PER_SERVICE: usize = 4;
const MAX_SETS: usize = 256;

type Values = Arc<BTreeMap<String, Value>>;

/// A container's secrets, ready for the container engine. The type has no `Debug`, so that it cannot be logged.
#[derive(Default, Clone)]
pub(super) struct Resolved {
    /// Environment variables, as `NAME=value`.
    pub env: Vec<String>,
    /// The contents of secret files, by path in the container.
    pub files: BTreeMap<String, Vec<u8>>,
    /// The `X-Registry-Auth` header for pulling the revision's image.
    pub registry: Option<String>,
}

/// The secrets of one device.
pub(super) struct Secrets {
    pub shared: Arc<Shared>,
    device: DeviceId,
    key: Mutex<Secret>,
    /// The cache of fetched secret values, with the most recently used set last.
    known: Mutex<VecDeque<Known>>,
}

struct Known {
    service: String,
    versions: BTreeMap<String, u64>,
    values: Values,
}

impl Secrets {
    pub fn new(shared: Arc<Shared>, device: DeviceId) -> Self {
        Self { key: Mutex::new(shared.secret.clone()), shared, device, known: Mutex::default() }
    }

    pub async fn resolve(&self, service: &str, revision: &Revision) -> Result<Resolved, String> {
        shape(revision, &*self.values(service, revision).await?)
    }

    /// Redacts from `text` every cached secret value of the service.
    pub fn redact(&self, service: &str, text: &str) -> String {
        let mut redactor = Redactor::default();
        for known in lock(&self.known).iter().filter(|known| known.service == service) {
            known.values.values().for_each(|value| redactor.add(&value.bytes));
        }
        redactor.apply(text, usize::MAX)
    }

    /// Builds a `Redactor` that hides the secret values of one service revision in text. Fetches the values if they are
    /// not cached.
    pub async fn redactor(&self, service: &str, revision: &Revision) -> Result<Redactor, String> {
        let mut redactor = Redactor::default();
        self.values(service, revision).await?.values().for_each(|value| redactor.add(&value.bytes));
        Ok(redactor)
    }

    /// Posts a request to one of this device's API routes at a cloud, authenticated with the agent's key. If the cloud
    /// refuses the key, reloads the key file and retries.
    pub async fn post<T: Serialize>(
        &self,
        cloud: &CloudId,
        route: &str,
        purpose: Purpose<'_>,
        body: impl Fn(Proof) -> T,
    ) -> Reply<Answer> {
        let mut key = lock(&self.key).clone();
        loop {
            let proof = Proof::new(&self.shared.fed, self.device.as_str(), purpose, clock::now(), &key.key.secret.0);
            let call = Call::new(Method::POST, &["v1", "devices", self.device.as_str(), route]).json(&body(proof));
            let call = key.sign(&self.shared.fed, cloud, call);
            match self.shared.client.only(cloud).with_patience(Patience::once(CALL)).send(&call).await {
                Err(error) if has_code(&error, "bad_signature") && key.reload() => *lock(&self.key) = key.clone(),
                answer => return answer,
            }
        }
    }

    async fn values(&self, service: &str, revision: &Revision) -> Result<Values, String> {
        let versions = &revision.secrets;
        if versions.is_empty() {
            return Ok(Values::default());
        }
        // Cached secret values must match the service revision's value ids as well as its secret versions: after a
        // restore from a backup, the same version of a secret may name another value.
        let has_ids = |values: &Values| {
            revision.value_ids.iter().all(|(name, id)| values.get(name).is_some_and(|it| it.id == *id))
        };
        let is_same = |known: &Known| known.service == service && known.versions == *versions && has_ids(&known.values);
        let cached = lock(&self.known).iter().find(|known| is_same(known)).map(|known| known.values.clone());
        let values = match cached {
            Some(values) => values,
            None => self.fetch(service, revision).await.map_err(|why| format!("cannot fetch its secrets: {why}"))?,
        };
        let mut known = lock(&self.known);
        known.retain(|known| !is_same(known));
        let own: Vec<usize> = (0..known.len()).filter(|at| known[*at].service == service).collect();
        if own.len() >= MAX_SETS_PER_SERVICE {
            known.remove(own[0]);
        } else if known.len() >= MAX_SETS {
            known.pop_front();
        }
        known.push_back(Known { service: service.to_owned(), versions: versions.clone(), values: values.clone() });
        Ok(values)
    }

    /// Fetches a revision's secret values. All clouds are asked at once, because one cloud may be down, lie, or not
    /// know yet that the service is assigned to this device.
    async fn fetch(&self, service: &str, revision: &Revision) -> Result<Values, String> {
        let client = &self.shared.client;
        let request = |proof| SecretValuesRequest::new(service.to_owned(), revision.secrets.clone(), proof);
        let mut asked = FuturesUnordered::new();
        for cloud in client.clouds().iter().map(|cloud| &cloud.name) {
            asked.push(async move { (cloud, self.post(cloud, "secrets", Purpose::Secrets(service), request).await) });
        }
        let (mut answers, mut errors, mut lacks) = (Vec::new(), Vec::new(), None);
        while let Some((cloud, answer)) = asked.next().await {
            match answer.map(|answer| answer.try_map(|answer| answer.json::<SecretValues>())) {
                Ok(Ok(answer)) => {
                    let answer = answer.believe("`assemble` accepts a value only with its agreed id, or from a quorum");
                    answers.push((cloud, answer));
                    match assemble(service, revision, &answers, |clouds| client.is_quorum(clouds)) {
                        Ok(values) => return Ok(Arc::new(values)),
                        Err(why) => lacks = Some(why),
                    }
                }
                // The JSON parser's error is not passed on, because it could quote a secret's value.
                Ok(Err(_)) => errors.push((false, format!("the answer of {cloud} is not understood; upgrade tercet"))),
                Err(error) => errors.push((error.cloud().is_some(), error.to_string())),
            }
        }
        // Prefer a cloud's rejection to a connection error, because a rejection explains more.
        let error = errors.into_iter().max().map(|(_, why)| why);
        Err(lacks.into_iter().chain(error).collect::<Vec<_>>().join("; "))
    }
}

fn shape(revision: &Revision, values: &BTreeMap<String, Value>) -> Result<Resolved, String> {
    let definition = &revision.definition;
    let value = |name: &str| {
        values
            .get(name)
            .map(|value| &value.bytes[..])
            .ok_or_else(|| format!("the clouds sent no value for secret {name}"))
    };
    let mut resolved = Resolved::default();
    for (variable, name) in &definition.secrets {
        let text = std::str::from_utf8(value(name)?).ok().filter(|text| !text.contains('\0')).ok_or_else(|| {
            format!("secret {name} is binary, so it cannot be the variable {variable}; use secret_files")
        })?;
        resolved.env.push(format!("{variable}={text}"));
    }
    for (path, name) in &definition.secret_files {
        resolved.files.insert(path.clone(), value(name)?.to_vec());
    }
    if let Some((name, image)) = definition.registry_secret.as_ref().zip(definition.image.as_ref()) {
        let header = registry::header(value(name)?, image);
        resolved.registry = Some(header.map_err(|why| format!("registry secret {name} cannot be used: {why}"))?);
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn shaped(definition: serde_json::Value) -> Result<Resolved, String> {
        let values = [("db", &b"a=b\nc"[..]), ("key", &b"\xff\0"[..]), ("pull", &b"shop:pw"[..])];
        let values = values.map(|(name, value)| {
            (name.to_owned(), Value { id: tercet_core::ids::Hash([1; 32]), bytes: value.to_vec() })
        });
        shape(&Revision::new(1, serde_json::from_value(definition).unwrap(), BTreeMap::new()), &values.into())
    }

    #[test]
    fn a_container_gets_its_variables_and_files_but_not_the_registry_credentials() {
        let definition = json!({ "tier": "gold", "image": "web", "secrets": { "DB": "db" },
            "secretFiles": { "/run/key": "key" }, "registrySecret": "pull" });
        let resolved = shaped(definition).unwrap();
        assert_eq!(resolved.env, ["DB=a=b\nc"]);
        assert_eq!(resolved.files, BTreeMap::from([("/run/key".to_owned(), vec![0xff, 0])]));
        assert!(resolved.registry.is_some());
    }

    #[test]
    fn a_binary_value_cannot_be_a_variable() {
        let error = shaped(json!({ "tier": "gold", "secrets": { "KEY": "key" } })).err().unwrap();
        assert_eq!(error, "secret key is binary, so it cannot be the variable KEY; use secret_files");
    }
}
