//! `tercet audit export`: writes the bundle of an event, a tenant's period, or all entries of the audit log.

use super::{full, period};
use clap::{ArgGroup, Args};
use serde_json::json;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use tercet::OneCloud;
use tercet::client::Patience;
use tercet::exports::Proof;
use tercet::lookup::parse_time;
use tercet::period::Span;
use tercet::terminal::grouped;
use tercet_cli_apply::declared::{AccountArgs, Cluster, snapshot};
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::proofs::{CONFIRMATION, bundle, current_trust, stock_files, verify_command};
use tercet_cli_kit::session::{Globals, TenantArgs, read_file};
use tercet_core::audit::bundle::{Bundle, Proven};
use tercet_core::billing::Month;
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::time::WallMillis;

/// The error code that the server returns while no snapshot covers an event.
const TOO_NEW: &str = "missing_reference";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true), after_help = "Examples:
  tercet audit export --event order-1 --out order-1.bundle
  tercet audit export --tenant pay --month 2027-01 --out pay-2027-01.period
  tercet audit export --certificate order-1.cert --out order-1.bundle    # a proof of omission, if the log lacks it
  tercet audit export --entries --snapshot 12 --out entries.txt          # to recompute the root with other tools

If no snapshot covers the event yet, an administrator's export requests one. Others are told when the next one is due.
Receipts that stock tools read (.tsr, .ots) are written beside the bundle.")]
pub struct Export {
    /// The ID of a FINAL or SEALED event
    #[arg(long, value_name = "ID", group = "what")]
    event: Option<String>,
    /// The event's CloudEvents source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true, requires = "event")]
    source: String,
    /// A certificate that you hold, binary or as text; its event need not be known to the cloud
    #[arg(long, value_name = "FILE", group = "what")]
    certificate: Option<PathBuf>,
    /// All entries of the log, one per line in hexadecimal (administrators only)
    #[arg(long, group = "what", requires = "out")]
    entries: bool,
    /// All confirmed and rejected events of the tenant in this month, such as 2027-01, with their decisions
    #[arg(long, value_name = "MONTH", group = "what", requires = "out", conflicts_with = "snapshot")]
    month: Option<Month>,
    /// The same from this time on, such as 2027-01-04
    #[arg(long, value_name = "TIME", group = "what", requires = "out", conflicts_with = "snapshot", value_parser = parse_time)]
    since: Option<WallMillis>,
    /// With --since: end at the first snapshot at or after this time [default: the latest snapshot]
    #[arg(long, value_name = "TIME", requires = "since", conflicts_with_all = ["month", "event", "certificate", "entries"], value_parser = parse_time)]
    before: Option<WallMillis>,
    /// The snapshot to use [default: the first that covers the event; for --entries, the latest]
    #[arg(long, value_name = "NUMBER")]
    snapshot: Option<u64>,
    /// Write to this file [default: stdout]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    tenant: TenantArgs,
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: &Export) -> Result<(), Failure> {
    let out = command.out.as_deref().filter(|out| *out != Path::new("-"));
    let since = command.month.map(Month::start).or(command.since);
    if (command.entries || since.is_some()) && out.is_none() {
        return Err(Failure::usage("--entries, --month and --since write a file; name one with --out"));
    }
    output::check_binary("a bundle", out)?;
    let cluster = Cluster::of(globals)?;
    let own_trust = cluster.context.trust_bundle()?;
    if let Some(out) = out.filter(|_| since.is_some()) {
        let span = Span { since, before: command.month.map(|it| it.next().start()).or(command.before) };
        return period::export(&cluster, &own_trust, &command.tenant.tenant(&cluster.context)?, span, out).await;
    }
    let trust = current_trust(&cluster.client, own_trust.clone()).await;
    if let Some(out) = out.filter(|_| command.entries) {
        return entries(&cluster, &trust, command.snapshot, out).await;
    }
    let held = command.certificate.as_deref().map(read_certificate).transpose()?;
    let (tenant, key) = subject(&cluster, command, held.as_ref())?;
    let fetch = async |cloud: &OneCloud| {
        let bytes = match &held {
            Some(certificate) => cloud.bundle_for(certificate, command.snapshot).await?,
            None => cloud.bundle(&tenant, &key, command.snapshot).await?,
        };
        Ok(bytes.map(Vec::from))
    };
    let proof = Proof::Bundle(&tenant, &key, command.snapshot);
    let (bytes, verified) = match bundle(globals, &cluster.client, &trust, proof, &fetch).await {
        Err(failure) if failure.is(TOO_NEW) && command.snapshot.is_none() && may_request(&cluster, command).await => {
            globals.tell("no snapshot covers the event yet; requesting one");
            snapshot::take(&cluster, &command.account).await?;
            bundle(globals, &cluster.client, &trust, proof, &fetch).await?
        }
        fetched => fetched?,
    };
    let (number, is_omission) = (verified.snapshot.number, matches!(verified.subject, Proven::Omission { .. }));
    if is_omission && !globals.is_json() {
        tercet::tell!("warning: the event is MISSING from the audit log; this bundle is the proof of that omission");
    }
    if !globals.is_json() && Bundle::verify(&bytes, &own_trust).is_err() {
        tercet::tell!("warning: a cloud was renewed after your trust.json was written; verifying needs the new one");
    }
    let Some(out) = out else { return output::binary(&bytes, None) };
    output::file(out, &bytes)?;
    let files = stock_files(&verified, out)?;
    let read = |cloud: OneCloud| async move {
        let list = cloud.snapshots(Some(number.saturating_sub(1)), 1).await?;
        Ok(list.map(|list| list.snapshots.first().is_none_or(|view| view.provisional)))
    };
    let quick = cluster.client.with_patience(Patience::interactive(CONFIRMATION));
    let is_provisional = quick.quorum_unless_only(&globals.reading(), "the snapshot", read).await.unwrap_or(true);
    if globals.is_json() {
        return output::json(&json!({
            "file": out, "snapshot": number, "digest": verified.snapshot.digest(), "provisional": is_provisional,
            "omission": is_omission, "receiptFiles": files,
        }));
    }
    let (name, size, check) = (out.display(), grouped(bytes.len() as u64), verify_command(out));
    tercet::tell!("wrote {name} ({size} bytes, snapshot {number}); check it with `{check}`");
    files.iter().for_each(|file| tercet::tell!("wrote {}", file.display()));
    if is_provisional {
        tercet::tell!("warning: snapshot {number} is provisional until all three clouds have seen it");
    }
    Ok(())
}

fn read_certificate(path: &Path) -> Result<Certificate, Failure> {
    let certificate =
        tercet::verify::binary_certificate(&read_file(path)?).and_then(|it| Certificate::decode(&it).ok());
    let why = "is damaged or not a certificate; pass what `tercet event certificate` wrote";
    certificate.ok_or_else(|| Failure::usage(format!("{} {why}", path.display())))
}

/// The event that the bundle must be about.
fn subject(
    cluster: &Cluster<'_>,
    command: &Export,
    held: Option<&Certificate>,
) -> Result<(TenantId, EventKey), Failure> {
    if let Some(held) = held {
        return Ok((held.content.tenant.clone(), held.content.key.clone()));
    }
    let key = EventKey::new(&command.source, command.event.as_deref().unwrap_or_default())?;
    Ok((command.tenant.tenant(&cluster.context)?, key))
}

/// Whether the export may request a snapshot, which only an administrator can.
async fn may_request(cluster: &Cluster<'_>, command: &Export) -> bool {
    let Ok(author) = command.account.author(&cluster.context) else { return false };
    let (Ok(Some(own)), Ok(all)) = (cluster.owner(&author.public()).await, cluster.administrators().await) else {
        return false;
    };
    all.contains(&own.id)
}

async fn entries(cluster: &Cluster<'_>, trust: &TrustBundle, number: Option<u64>, out: &Path) -> Result<(), Failure> {
    let unwritten = |error: std::io::Error| Failure::new(OTHER, format!("cannot write {}: {error}", out.display()));
    let (mut file, mut written) = (None, 0);
    let write = async |mut walk: full::Walk<'_>| {
        // The first page shows whether the caller may read the log, before the file is touched.
        let mut page = walk.next(false).await?;
        let file = match &mut file {
            Some(file) => file,
            none => none.insert(BufWriter::new(std::fs::File::create(out).map_err(unwritten)?)),
        };
        while let Some((from, rows)) = page {
            // An earlier cloud may have given the first entries.
            for row in rows.iter().skip((written - from) as usize) {
                writeln!(file, "{}{}", row.tag, row.content).map_err(unwritten)?;
                written += 1;
            }
            page = walk.next(false).await?;
        }
        file.flush().map_err(unwritten)?;
        Ok(walk.finish())
    };
    let (snapshot, _) = full::walk_a_cloud(cluster, trust, number, write).await?;
    let (number, size, root) = (snapshot.number, snapshot.log_size, snapshot.log_root);
    if cluster.globals.is_json() {
        return output::json(&json!({ "file": out, "snapshot": number, "entries": size, "logRoot": root }));
    }
    tercet::tell!("wrote {}: the {} entries of snapshot {number}, whose root is {root}", out.display(), grouped(size));
    Ok(())
}
