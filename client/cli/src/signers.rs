//! Root keys and the context's trust bundle, for the commands that need root keys or change a cloud's signer set.

use crate::exit::{Failure, OTHER};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tercet::client::{Client, Patience, Route};
use tercet::context::{Context, read_signing_key};
use tercet::files::{self, Readers};
use tercet::http::Call;
use tercet::status::NODE_TIMEOUT;
use tercet_api::diagnostics::{Diagnostics, OlderClient};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::signature::SigningKey;

/// How long a cloud may take to give its trust bundle. One that is down is left out.
const TRUST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// A cloud's root key, from `file` or else from `roots/CLOUD.key` next to the context.
pub fn read_root_key(
    context: &Context,
    cloud: &CloudId,
    file: Option<&Path>,
    genesis: &Genesis,
) -> Result<SigningKey, Failure> {
    let path = file.map_or_else(|| root_key_path(context, cloud), Path::to_owned);
    let key = read_signing_key(&path).map_err(|error| {
        Failure::usage(format!(
            "this needs the root key of cloud {cloud}: {error}; run it where the cluster was created, or pass --root-key FILE"
        ))
    })?;
    if genesis.voter(cloud).is_none_or(|voter| voter.root_key != key.public()) {
        return Err(Failure::usage(format!("{} is not the root key of cloud {cloud} in this cluster", path.display())));
    }
    Ok(key)
}

/// The root keys in `files`, or without files those in `roots/` next to the context. `is_enough` judges their clouds.
pub fn read_root_keys(
    context: &Context,
    files: &[PathBuf],
    genesis: &Genesis,
    is_enough: impl Fn(&[&CloudId]) -> bool,
) -> Result<BTreeMap<CloudId, SigningKey>, Failure> {
    let beside = genesis.clouds().map(|cloud| root_key_path(context, cloud));
    let mut keys = BTreeMap::new();
    for path in beside.filter(|path| files.is_empty() && path.exists()).chain(files.iter().cloned()) {
        let key = read_signing_key(&path)?;
        let Some(voter) = genesis.voters.iter().find(|voter| voter.root_key == key.public()) else {
            return Err(Failure::usage(format!("{} is not a root key of this cluster", path.display())));
        };
        keys.insert(voter.cloud.clone(), key);
    }
    if is_enough(&Vec::from_iter(keys.keys())) {
        return Ok(keys);
    }
    Err(Failure::usage(match Vec::from_iter(keys.keys().map(CloudId::as_str)).join(" and ").as_str() {
        "" => "this needs the root keys of two clouds; run it where the cluster was created, or pass each with --root-key FILE".into(),
        names => format!("the root key of {names} alone is not enough; pass another cloud's key too, each with --root-key"),
    }))
}

fn root_key_path(context: &Context, cloud: &CloudId) -> PathBuf {
    context.folder().join("roots").join(format!("{cloud}.key"))
}

/// Adds the epochs and signer sets that the clouds know to the context's trust bundle. Returns whether the file changed.
pub async fn update_trust_file(context: &Context, client: &Client) -> Result<bool, Failure> {
    let call = Call::get(&["v1", "trust"]);
    let routes: Vec<Route> = client.clouds().iter().map(|cloud| Route::Only(cloud.name.clone())).collect();
    let answers =
        join_all(routes.iter().map(|route| client.send_for(route, &call, Patience::once(TRUST_TIMEOUT)))).await;
    let mut served: Vec<_> = answers.into_iter().map(|answer| answer?.json::<TrustBundle>()).collect();
    if served.iter().all(Result::is_err) {
        served.swap_remove(0)?;
    }
    add_to_trust_file(context, served.into_iter().flatten().flat_map(|trust| trust.openings))
}

/// Adds epochs and signer sets to the context's trust bundle. Returns whether the file changed.
pub fn add_to_trust_file(context: &Context, keys: impl IntoIterator<Item = Opening>) -> Result<bool, Failure> {
    let mut trust = context.trust_bundle()?;
    let Some(path) = context.trust.as_ref().filter(|_| trust.merge(keys)) else { return Ok(false) };
    let json = serde_json::to_string_pretty(&trust).expect("a trust bundle has string keys") + "\n";
    let written = files::replace(path, json.as_bytes(), Readers::Anybody);
    written.map(|()| true).map_err(|error| Failure::new(OTHER, format!("cannot write {}: {error}", path.display())))
}

pub const OLDER_CLIENTS: &str =
    "clients from before 0.2.3 lose their roles, and cannot verify events, once nodes or node keys change";

/// The clients that a new signer set would break, as all nodes that answer have seen them. It also warns of them on stderr.
pub async fn warn_of_older_clients(globals: &crate::session::Globals, client: &Client) -> Vec<OlderClient> {
    let call = tercet::http::Call::get(&["v1", "diagnostics"]);
    let nodes = client.clouds().iter().flat_map(|cloud| &cloud.nodes);
    let asked = nodes.map(|node| client.transport().attempt(node.id.as_str(), &node.url, &call, NODE_TIMEOUT));
    let answers = futures::future::join_all(asked).await.into_iter().flatten();
    let seen = answers.filter_map(|answer| answer.json::<Diagnostics>().ok()).flat_map(|it| it.older_clients);
    let seen = Vec::from_iter(seen.collect::<std::collections::BTreeSet<_>>());
    if !seen.is_empty() && !globals.is_json() {
        let names: Vec<String> = seen.iter().map(ToString::to_string).collect();
        tercet::tell!("warning: {OLDER_CLIENTS}. Upgrade these older clients first: {}", names.join(", "));
    }
    seen
}
