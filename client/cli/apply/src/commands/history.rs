//! `tercet history`.

use super::get::{by, why};
use crate::declared::plan::row_of;
use crate::declared::read::Read;
use crate::declared::{Cluster, never_declared};
use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use std::path::PathBuf;
use tercet::exports::Proof;
use tercet::plan::differences;
use tercet::plan::spec_of;
use tercet_api::kinds::Spec;
use tercet_api::objects::{DEFAULT_OBJECTS, Object};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::proofs::fetch_proof;
use tercet_cli_kit::session::Globals;
use tercet_core::register::{CHANGES, LINKS, MOTIONS, SYSTEM, change, motion};
use tercet_core::services::kind::ROLLOUT;
use tercet_core::services::rollout::{RevisionRef, RolloutSpec};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("proofs").multiple(true), after_help = "Examples:
  tercet history tenant shop
  tercet history account ann --limit 5
  tercet history value shop/flags --before 2000
  tercet history role primary --tenant shop
  tercet history administrators -o json
  tercet history placement shop/checkout --certificate placed.cert
  tercet history administrators --of-version 2 --position admins.position

Each version names its change, which is an event. Its certificate proves to a third party which account, or which clouds, made it.
The proof of its position shows where it stands among all changes. Check either file with `tercet verify`.")]
pub struct History {
    /// tenant, account, role, agent, administrators, ...
    #[arg(value_name = "KIND")]
    kind: String,
    /// The object's name; omit it for administrators
    #[arg(value_name = "OBJECT")]
    name: Option<String>,
    /// The maximum number of versions, newest first
    #[arg(long, value_name = "N", default_value_t = DEFAULT_OBJECTS)]
    limit: usize,
    /// Show only the versions below this one
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u64).range(2..), conflicts_with = "proofs")]
    before: Option<u64>,
    /// Write the certificate of the latest version's change to this file
    #[arg(long, value_name = "FILE", group = "proofs")]
    certificate: Option<PathBuf>,
    /// Write the proof of that change's sealed position to this file
    #[arg(long, value_name = "FILE", group = "proofs")]
    position: Option<PathBuf>,
    /// Write the certificate or the proof of this version instead
    #[arg(long, value_name = "N", requires = "proofs")]
    of_version: Option<u64>,
}

pub async fn run(globals: &Globals, command: &History) -> Result<(), Failure> {
    if command.certificate.is_some() && command.certificate == command.position {
        return Err(Failure::usage("--certificate and --position name the same file; name two".to_owned()));
    }

    let cluster = Cluster::of(globals)?;
    let id = cluster.id(&command.kind, command.name.as_deref())?;
    // One extra version is fetched, to compute the changes of the oldest version shown.
    let limit = command.limit.max(1);
    let asked = limit.saturating_add(1);
    let wants_proof = command.certificate.is_some() || command.position.is_some();
    let read = async |before: Option<u64>, asked: usize| {
        let agreed = async { Ok(cluster.client.agreed_history_before(&id, before, asked).await?.into_inner()) };
        match wants_proof && globals.cloud.is_none() {
            // One cloud could name another change, whose certificate is valid too.
            true => Ok(Read::Agreed(agreed.await?)),
            false => cluster.read(agreed, async |cloud| cloud.object_history_before(&id, before, asked).await).await,
        }
    };
    let versions = read(command.before, asked).await?;
    let versions = versions.try_map(|all| if all.is_empty() { Err(never_declared(&id)) } else { Ok(all) })?;
    if wants_proof {
        let named = match command.of_version {
            Some(version) => Some(read(version.checked_add(1), 1).await?),
            None => None,
        };
        let versions = match named.as_ref().unwrap_or(&versions) {
            Read::Agreed(versions) => versions,
            Read::Alone(answer) => answer
                .as_ref()
                .believe("the user named this cloud, and the certificate is verified and contains its change"),
        };
        let wanted = versions.iter().find(|object| command.of_version.is_none_or(|version| version == object.version));
        let wanted = wanted.ok_or_else(|| Failure::usage(format!("{id} has no such version; check --of-version")))?;
        let (tenant, source) = if by(wanted) == motion::BY { (LINKS, MOTIONS) } else { (SYSTEM, CHANGES) };
        let (tenant, key) = (tenant.parse()?, change::key(source, &wanted.change));

        let certificate = command.certificate.as_ref().map(|out| (out, Proof::Certificate(&tenant, &key)));
        let position = command.position.as_ref().map(|out| (out, Proof::Position(&wanted.change)));
        for (out, proof) in certificate.into_iter().chain(position) {
            let bytes = fetch_proof(globals, &cluster.context, &cluster.client, &globals.reading(), proof).await?;
            output::binary(&bytes, Some(out))?;
        }
    }
    if globals.is_json() {
        let shown = versions.try_map(|all| Ok(json!({ "objects": &all[..all.len().min(limit)] })))?;
        return shown.show(globals, Value::to_string);
    }
    output::print(&versions.text(globals, |versions| {
        let rows = versions.iter().enumerate().take(limit).map(|(at, object)| {
            let what = what(versions.get(at + 1), object);
            vec![object.version.to_string(), object.time.to_rfc3339(), by(object), what, why(object)]
        });
        output::table(&["version", "changed", "by", "what", "why"], rows)
    }))
}

/// Shortens a rollout's spec to the service versions of its revisions. Its failure is left out, because the reason of
/// the change states it.
fn brief(spec: Spec) -> Spec {
    let Ok(rollout) = serde_json::from_value::<RolloutSpec>(Value::Object(spec.clone())) else { return spec };
    let version = |revision: &RevisionRef| Value::from(format!("v{}", revision.version));
    let mut out = Spec::from_iter([("target".to_owned(), version(&rollout.target))]);
    out.extend(rollout.stable.iter().map(|stable| ("stable".to_owned(), version(stable))));
    out.extend(spec.get("failing").map(|failing| ("failing".to_owned(), failing.clone())));
    for (device, replica) in &rollout.replicas {
        let text = format!("v{} {}", replica.revision.version, replica.stage.as_str());
        out.insert(format!("replicas.{device}"), text.into());
    }
    out
}

fn what(before: Option<&Object>, object: &Object) -> String {
    let shown = |of: Option<&Object>| spec_of(of).map(|spec| if object.kind == ROLLOUT { brief(spec) } else { spec });
    let (before, after) = (shown(before), shown(Some(object)));
    match (&before, &after) {
        (_, None) => "deleted".into(),
        (None, Some(_)) if by(object) != motion::BY => "created".into(),
        _ => {
            let all = differences(before.as_ref(), after.as_ref());
            let texts = all.iter().map(|difference| row_of(difference, &object.kind));
            texts.map(|(name, change)| format!("{name}: {change}")).collect::<Vec<_>>().join("; ")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rollout(version: u64, stage: &str) -> Object {
        let revision = |version: u64| json!({ "id": version, "version": version, "secrets": { "db": 1 } });
        let replicas = json!({ "a": { "revision": revision(version), "stage": stage } });
        let (spec, hash) =
            (json!({ "target": revision(2), "stable": revision(1), "replicas": replicas }), "0".repeat(64));
        let object = json!({ "kind": "rollout", "name": "shop/web", "version": 1, "hash": hash, "spec": spec,
            "change": hash, "height": 1, "time": 0 });
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn a_step_of_a_rollout_is_shown_as_versions_and_stages() {
        let step = what(Some(&rollout(1, "leaving")), &rollout(2, "updating"));
        assert_eq!(step, "replicas.a: v1 leaving -> v2 updating");
    }
}
