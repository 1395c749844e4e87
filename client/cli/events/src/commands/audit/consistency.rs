//! `tercet audit verify --since FILE`: asks the clouds, or a saved proof, whether the log extends the snapshots that an auditor
//! kept. `tercet::consistency` judges the proofs.

use super::verify::{Shown, refuse};
use futures::future::join_all;
use serde_json::json;
use std::path::Path;
use tercet::consistency::{Fault, Kept, Proof};
use tercet::terminal::grouped;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, NO_QUORUM, REFUSED};
use tercet_cli_kit::output;
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::CloudId;

/// The exit code of several clouds' failures: the one that two of them share, or else the lowest.
pub fn shared_code(mut codes: Vec<u8>) -> u8 {
    codes.sort_unstable();
    codes.windows(2).find(|pair| pair[0] == pair[1]).unwrap_or(&codes).first().copied().unwrap_or(NO_QUORUM)
}

/// Checks a saved proof, without a network.
pub fn offline(proof: &Proof, kept: &[Kept], trust: &TrustBundle) -> Result<Shown, Failure> {
    match proof.judge(kept, trust) {
        Ok(latest) => Ok(shown(kept, &latest, &[])),
        Err(Fault::Rewritten(why)) => Err(refuse(format!("the audit log was REWRITTEN: {why}"))),
        Err(Fault::Behind(why)) => Err(refuse(format!("{why}; pass the older file as --since"))),
        Err(Fault::Invalid(why)) => Err(refuse(format!("the proof is damaged, or was made for another file: {why}"))),
    }
}

/// Checks consistency with every cloud, or with the one in `--cloud`. One proof of a rewrite fails the check. Success
/// needs a quorum, because one cloud alone could keep showing the old history.
pub async fn online(
    cluster: &Cluster<'_>,
    kept: &[Kept],
    trust: &TrustBundle,
    save: Option<&Path>,
) -> Result<Shown, Failure> {
    let only = cluster.globals.cloud.as_ref();
    let clouds = cluster.client.clouds().iter().map(|it| &it.name).filter(|it| only.is_none_or(|only| only == *it));
    let judge = |proof: Proof| match proof.judge(kept, trust) {
        Err(Fault::Invalid(why)) => Err(why),
        verdict => Ok((verdict, proof)),
    };
    let ask = async |cloud: &CloudId| {
        let proof = Proof::fetch(&cluster.client.only(cloud), trust, kept).await?;
        proof.verify_with(judge).map_err(|why| Failure::new(REFUSED, format!("its proof is false: {why}")))
    };
    let (mut proven, mut failed, mut codes) = (Vec::new(), Vec::new(), Vec::new());
    for (cloud, answer) in join_all(clouds.map(async |cloud| (cloud, ask(cloud).await))).await {
        let failure = match answer {
            Ok((Ok(latest), proof)) => {
                proven.push((cloud.clone(), latest, proof));
                continue;
            }
            Ok((Err(Fault::Rewritten(why)), proof)) => return Err(rewritten(cloud, &why, &proof, save)),
            Ok((Err(Fault::Behind(why) | Fault::Invalid(why)), _)) => {
                Failure::new(REFUSED, format!("{why}, so it lags or was restored"))
            }
            Err(failure) => failure,
        };
        codes.push(failure.code.min(NO_QUORUM));
        failed.push(format!("cloud {cloud}: {}", failure.message));
    }
    let clouds = Vec::from_iter(proven.iter().map(|(cloud, ..)| cloud.clone()));
    let is_enough = only.is_some() || trust.genesis.is_quorum(trust.genesis.set(&clouds));
    let Some((_, latest, proof)) = proven.iter().max_by_key(|(_, latest, _)| latest.number).filter(|_| is_enough)
    else {
        let why = format!("too few clouds prove that their log extends {}", numbers(kept));
        return Err(Failure::new(shared_code(codes), format!("NOT VERIFIED: {why}\n  {}", failed.join("\n  "))));
    };
    if !failed.is_empty() {
        cluster.globals.warn(format!("left out {}", failed.join("; ")));
    }
    save.map_or(Ok(()), |path| write(proof, path))?;
    Ok(shown(kept, latest, &clouds))
}

fn rewritten(cloud: &CloudId, why: &str, proof: &Proof, save: Option<&Path>) -> Failure {
    let evidence = match save.map(|path| (path, write(proof, path))) {
        Some((path, Ok(()))) => format!("{} and your file show this to anybody, with --proof", path.display()),
        Some((_, Err(failure))) => failure.message,
        None => "--save-proof FILE keeps the proof".into(),
    };
    refuse(format!("the audit log was REWRITTEN: {why}. {cloud} gave the proof; {evidence}"))
}

fn write(proof: &Proof, path: &Path) -> Result<(), Failure> {
    output::file(path, format!("{}\n", json!(proof)).as_bytes())
}

fn numbers(kept: &[Kept]) -> String {
    format!("snapshot {}", kept.iter().map(|it| it.snapshot.number).max().unwrap_or_default())
}

fn shown(kept: &[Kept], latest: &Snapshot, clouds: &[CloudId]) -> Shown {
    let (time, size) = (latest.time.to_rfc3339(), grouped(latest.log_size));
    let fields = vec![
        ("CONSISTENT", format!("the log extends {}, so nothing up to there was rewritten", numbers(kept))),
        ("latest", format!("snapshot {} of {time}, with {size} events", latest.number)),
        ("proven by", clouds.iter().map(CloudId::as_str).collect::<Vec<_>>().join(", ")),
    ];
    let kept = Vec::from_iter(kept.iter().map(|it| it.snapshot.number));
    (fields, json!({ "kept": kept, "snapshot": latest, "digest": latest.digest(), "clouds": clouds }))
}
