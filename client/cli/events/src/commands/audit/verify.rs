//! `tercet audit verify`: checks a bundle offline. `receipts.rs` checks its anchors, `consistency.rs` that the log was not rewritten
//! since, and `full.rs` a whole cloud.

use super::consistency;
use super::full;
use super::receipts::{self, Anchored, Demands};
use crate::commands::event::content::{ExpectedPayload, Length, rows, with_json};
use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tercet::consistency::{Kept, Proof};
use tercet::terminal::grouped;
use tercet_anchor::Authorities;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::money::money;
use tercet_cli_kit::output;
use tercet_cli_kit::proofs::{current_trust, trust_bundle};
use tercet_cli_kit::session::{Globals, read_file};
use tercet_core::audit::bundle::{Bundle, BundleError, Proven, Verified};
use tercet_core::billing::invoices::Invoice;
use tercet_core::certificate::{self, TrustBundle};
use tercet_core::content::Content;
use tercet_core::ids::{CloudId, FedId};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet audit verify order-1.bundle --trust trust.json
  tercet audit verify order-1.bundle --trust trust.json --tsa-ca tsa-root.pem --anchored-by 2026-12-01 -o json
  tercet audit verify --since kept.bundle --save-proof today.proof
  tercet audit verify --since kept.bundle --proof today.proof --trust trust.json
  tercet audit verify --full kept.bundle --cloud gcp

A bundle alone does not show a rewrite of the log. Keep one, and pass it as --since from then on.

Exit codes: 0 verified; 3 refused, damaged, rewritten or a proof of omission, with the reason; 2 a file cannot be read; \
4 too few clouds answer.")]
pub struct Verify {
    /// A bundle; - reads stdin. Checking it needs no cluster and no network. With --since or --full, the log must extend it too
    #[arg(value_name = "FILE", required_unless_present_any = ["full", "since"])]
    file: Option<PathBuf>,
    /// Prove that today's log extends this bundle or saved proof, which you kept
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// Write the proof that the log extends --since, or that it was rewritten
    #[arg(long, value_name = "FILE", requires = "since")]
    save_proof: Option<PathBuf>,
    /// Check --since against this saved proof, without a cluster
    #[arg(long, value_name = "FILE", requires = "since", conflicts_with_all = ["full", "save_proof"])]
    proof: Option<PathBuf>,
    /// Rehash all events that each cloud stores, or the one in --cloud, against the snapshots (administrators only)
    #[arg(long)]
    full: bool,
    /// The trust bundle: the cluster's public keys [default: the context's]
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Refuse a trust bundle with another federation id than this one
    #[arg(long, value_name = "HEX")]
    fed_id: Option<FedId>,
    #[command(flatten)]
    demands: Demands,
    #[command(flatten)]
    payload: ExpectedPayload,
}

/// One part of the output: text fields for people, and the same data as JSON.
pub type Shown = (Vec<(&'static str, String)>, Value);

pub async fn run(globals: &Globals, command: &Verify) -> Result<(), Failure> {
    let mut trust = trust_bundle(globals, command.trust.as_deref(), command.fed_id.as_ref())?;
    check_save_path(command)?;
    let is_online = command.full || (command.since.is_some() && command.proof.is_none());
    let cluster = is_online.then(|| Cluster::of(globals)).transpose()?;
    if let Some(cluster) = &cluster {
        trust = current_trust(&cluster.client, trust).await;
    }
    let (kept, bundle) = read_kept(command, &trust)?;
    command.payload.check(bundle.as_ref().and_then(|bundle| content_of(&bundle.subject)))?;
    let is_omission = bundle.as_ref().is_some_and(|bundle| matches!(bundle.subject, Proven::Omission { .. }));
    let mut parts = Vec::new();
    match bundle {
        Some(bundle) => parts.push(("bundle", describe_bundle(&bundle, &command.demands.check(&bundle).await?))),
        None if command.demands.is_empty() => {}
        None => {
            return Err(Failure::usage("only a bundle has anchors; name one, or leave out the options for anchors"));
        }
    }
    if let Some(path) = &command.proof {
        let unknown = || refuse(format!("{} is not a proof; pass what --save-proof wrote", path.display()));
        let proof = Proof::decode(&read_file(path)?).ok_or_else(unknown)?;
        parts.push(("consistency", consistency::offline(&proof, &kept, &trust)?));
    }
    if let Some(cluster) = cluster.as_ref().filter(|_| !kept.is_empty()) {
        parts.push(("consistency", consistency::online(cluster, &kept, &trust, command.save_proof.as_deref()).await?));
    }
    if let Some(cluster) = cluster.as_ref().filter(|_| command.full) {
        parts.push(("full", full::run(cluster, &trust, &kept).await?));
    }
    print(globals, parts)?;
    match is_omission {
        true => {
            Err(Failure::new(REFUSED, "the file is genuine, and proves that the event was left out of the audit log"))
        }
        false => Ok(()),
    }
}

/// Verifies a bundle with its receipts, and prints what it proves unless `admit` refuses that.
pub fn check(
    globals: &Globals,
    bytes: &[u8],
    trust: &TrustBundle,
    authorities: &Authorities,
    admit: impl FnOnce(&Proven) -> Result<(), Failure>,
) -> Result<Proven, Failure> {
    let bundle = open(bytes, trust).map_err(refuse)?;
    admit(&bundle.subject)?;
    print(globals, vec![("bundle", describe_bundle(&bundle, &receipts::offline(&bundle, authorities)?))])?;
    Ok(bundle.subject)
}

/// The event that a bundle is about.
pub fn content_of(subject: &Proven) -> Option<&Content> {
    match subject {
        Proven::Event { event, .. } | Proven::Omission { event, .. } => Some(&event.content),
        Proven::LedgerRow(_) => None,
    }
}

pub fn refuse(why: String) -> Failure {
    Failure::new(REFUSED, format!("REFUSED: {why}"))
}

/// Refuses a `--save-proof` path that names an input file, so that a proof of a rewrite cannot overwrite the evidence
/// that it contradicts.
fn check_save_path(command: &Verify) -> Result<(), Failure> {
    let real = |path: &Option<PathBuf>| path.as_deref().and_then(|path| Path::canonicalize(path).ok());
    match real(&command.save_proof) {
        saved @ Some(_) if saved == real(&command.since) || saved == real(&command.file) => {
            Err(Failure::usage("--save-proof would overwrite the file that you kept; name another one"))
        }
        _ => Ok(()),
    }
}

/// The snapshots in both files, and the bundle to describe: FILE, or else the one in `--since`.
fn read_kept(command: &Verify, trust: &TrustBundle) -> Result<(Vec<Kept>, Option<Verified>), Failure> {
    let (mut kept, mut bundle) = (Vec::new(), None);
    if let Some(path) = &command.since {
        let (bytes, wrong) = (read_file(path)?, |why: String| refuse(format!("{}: {why}", path.display())));
        match Proof::decode(&bytes) {
            Some(proof) => kept.push(proof.latest(trust).map_err(wrong)?),
            None => kept.extend(Kept::in_bundle(bundle.insert(open(&bytes, trust).map_err(wrong)?))),
        }
    }
    if let Some(path) = &command.file {
        kept.extend(Kept::in_bundle(bundle.insert(open(&read_file(path)?, trust).map_err(refuse)?)));
    }
    Ok((kept, bundle))
}

fn open(bytes: &[u8], trust: &TrustBundle) -> Result<Verified, String> {
    Bundle::verify(bytes, trust).map_err(|why| match why {
        BundleError::Unknown if tercet::verify::binary_certificate(bytes).is_some() => {
            "this is a certificate, not a bundle; check it with `tercet verify`".into()
        }
        BundleError::Unknown if Proof::decode(bytes).is_some() => {
            "this is a saved proof, not a bundle; pass it as --since or --proof".into()
        }
        why => why.to_string(),
    })
}

/// Prints the parts of the result. In JSON, the first part is the top-level object, and each further part is a member
/// of it.
fn print(globals: &Globals, parts: Vec<(&str, Shown)>) -> Result<(), Failure> {
    let (mut fields, mut document) = (Vec::new(), Value::Null);
    for (name, (more, value)) in parts {
        fields.extend(more);
        match name {
            "consistency" if document.is_null() => document = json!({ "kind": name, name: value }),
            _ if document.is_null() => document = value,
            _ => document[name] = value,
        }
    }
    if globals.is_json() { output::json(&document) } else { output::print(&output::fields(&fields)) }
}

fn describe_bundle(Verified { subject, snapshot, voters, .. }: &Verified, anchors: &[Anchored]) -> Shown {
    let (mut fields, mut value) = describe(subject);
    let agreed = voters.iter().map(CloudId::as_str).collect::<Vec<_>>().join(" and ");
    let (time, size) = (snapshot.time.to_rfc3339(), grouped(snapshot.log_size));
    fields.push(("snapshot", format!("{} of {time}, with {size} events; {agreed} agreed on it", snapshot.number)));
    fields.push(("digest", snapshot.digest().to_string()));
    for anchor in anchors {
        fields.push(("anchor", format!("{}, snapshot {}: {}", anchor.kind, anchor.snapshot, anchor.says)));
        fields.push(("  not checked", anchor.unchecked.clone().unwrap_or_default()));
    }
    if anchors.is_empty() {
        fields.push(("anchor", "none in this bundle, so its time rests on the clouds' word".into()));
    }
    fields.push(("federation", snapshot.federation.to_string()));
    value["digest"] = json!(snapshot.digest());
    value["fedId"] = json!(snapshot.federation);
    value["snapshot"] = json!(snapshot);
    value["voters"] = json!(voters);
    value["anchors"] = json!(anchors);
    (fields, value)
}

fn describe(subject: &Proven) -> Shown {
    match subject {
        Proven::Event { event, position } => {
            let (fields, mut value) = describe_event(
                "event",
                ("VERIFIED", format!("the event is in the audit log, at position {position}")),
                event,
            );
            value["position"] = json!(position);
            (fields, value)
        }
        Proven::Omission { event, cuts: [first, last] } => {
            let cuts = if first == last { format!("cut {first}") } else { format!("cuts {first} to {last}") };
            let verdict = format!("proof of OMISSION: the clouds confirmed this event, but left it out of {cuts}");
            let (fields, mut value) = describe_event("omission", ("OMITTED", verdict), event);
            value["cuts"] = json!([first, last]);
            (fields, value)
        }
        Proven::LedgerRow(row) => {
            let Ok(invoice) = Invoice::from_row(row) else {
                let text = String::from_utf8_lossy(row).into_owned();
                let fields = vec![("VERIFIED", "the row is in the snapshot's ledger".to_owned()), ("row", text)];
                return (fields, json!({ "kind": "ledger-row", "row": hex::encode(row) }));
            };
            let fields = vec![
                ("VERIFIED", "the invoice is in the snapshot's ledger".to_owned()),
                ("invoice", invoice.number()),
                ("cancels", invoice.cancels.clone().unwrap_or_default()),
                ("replaces", invoice.replaces.clone().unwrap_or_default()),
                ("customer", format!("{}, for {}", invoice.customer, invoice.month)),
                ("total", format!("{} {}", money(invoice.payable(), &invoice.currency), invoice.currency)),
            ];
            (fields, json!({ "kind": "invoice", "number": invoice.number(), "invoice": invoice }))
        }
    }
}

fn describe_event(kind: &str, verdict: (&'static str, String), event: &certificate::Verified) -> Shown {
    let content = &event.content;
    let mut fields = vec![
        verdict,
        ("tenant", content.tenant.to_string()),
        ("event id", content.key.id().to_owned()),
        ("source", content.key.source().to_owned()),
        ("level", output::level(event.level)),
        ("content hash", event.content_hash.to_string()),
    ];
    fields.extend(rows(&content.into(), Length::Whole));
    let value =
        json!({ "kind": kind, "tenant": content.tenant, "level": event.level, "contentHash": event.content_hash });
    (fields, with_json(value, content))
}
