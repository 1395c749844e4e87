//! `tercet audit export`: writes the bundle of an event, or all entries of the audit log.

use super::{full, snapshot};
use crate::declared::{AccountArgs, Cluster};
use crate::exit::{Failure, OTHER, REFUSED};
use crate::output::{self, grouped};
use crate::session::{Globals, TenantArgs, read_file};
use clap::{ArgGroup, Args};
use serde_json::json;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use tercet::client::Route;
use tercet::exports::Proof;
use tercet_core::audit::bundle::{Bundle, Proven, Verified};
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::quote::word;

/// The error code that the server returns while no snapshot covers an event.
const TOO_NEW: &str = "missing_reference";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true), after_help = "Examples:
  tercet audit export --event order-1 --out order-1.bundle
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
    if command.entries && out.is_none() {
        return Err(Failure::usage("--entries writes a file; name one with --out"));
    }
    output::check_binary("a bundle", out)?;
    let cluster = Cluster::of(globals)?;
    let own_trust = cluster.context.trust_bundle()?;
    let trust = full::current_trust(&cluster, own_trust.clone()).await;
    if let Some(out) = out.filter(|_| command.entries) {
        return entries(&cluster, &trust, command.snapshot, out).await;
    }
    let held = command.certificate.as_deref().map(read_certificate).transpose()?;
    let bytes = match fetch(&cluster, command, held.as_ref()).await {
        Err(failure) if failure.is(TOO_NEW) && command.snapshot.is_none() && may_request(&cluster, command).await => {
            globals.tell("no snapshot covers the event yet; requesting one");
            snapshot::take(&cluster, &command.account).await?;
            fetch(&cluster, command, held.as_ref()).await?
        }
        fetched => fetched?,
    };
    let verified = Bundle::verify(&bytes, &trust).map_err(|why| {
        Failure::new(REFUSED, format!("the cloud's answer does not verify: {why}; try another --cloud"))
    })?;
    let (tenant, key) = subject(&cluster, command, held.as_ref())?;
    Proof::Bundle(&tenant, &key, command.snapshot)
        .check(&bytes, &trust)
        .map_err(|why| Failure::new(REFUSED, format!("the cloud's answer is refused: {why}; try another --cloud")))?;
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
    let listed = cluster.client.snapshots(&globals.reading(), Some(number.saturating_sub(1)), 1).await?.snapshots;
    let is_provisional = listed.first().is_none_or(|view| view.provisional);
    if globals.is_json() {
        return output::json(&json!({
            "file": out, "snapshot": number, "digest": verified.snapshot.digest(), "provisional": is_provisional,
            "omission": is_omission, "receiptFiles": files,
        }));
    }
    let (name, size, path) = (out.display(), grouped(bytes.len() as u64), word(out));
    tercet::tell!("wrote {name} ({size} bytes, snapshot {number}); check it with `tercet audit verify {path}`");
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

async fn fetch(cluster: &Cluster<'_>, command: &Export, held: Option<&Certificate>) -> Result<Vec<u8>, Failure> {
    let route = cluster.globals.reading();
    if let Some(certificate) = held {
        return Ok(cluster.client.bundle_for(&route, certificate, command.snapshot).await?.to_vec());
    }
    let (tenant, key) = subject(cluster, command, None)?;
    Ok(cluster.client.bundle(&route, &tenant, &key, command.snapshot).await?.to_vec())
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

/// Whether the export may request a snapshot. Auditing must be on already: an export never starts it, because it cannot
/// be turned off again.
async fn may_request(cluster: &Cluster<'_>, command: &Export) -> bool {
    let is_on = cluster.client.snapshots(&Route::Any, None, 1).await.is_ok_and(|list| list.auditing);
    let Ok(author) = command.account.author(&cluster.context) else { return false };
    let (Ok(Some(own)), Ok(all)) = (cluster.owner(&author.public()).await, cluster.administrators().await) else {
        return false;
    };
    is_on && all.contains(&own.id)
}

/// Writes each receipt that stock tools read as `OUT.snapshot-N.SUFFIX`, and the bytes that it stamps as `OUT.snapshot-N`.
pub fn stock_files(verified: &Verified, out: &Path) -> Result<Vec<PathBuf>, Failure> {
    // No companion files are written beside a pipe or a device, nor beside /dev/stdout when it is redirected to a file.
    let is_file = out.is_file()
        && !out.parent().is_some_and(|folder| folder == Path::new("/dev") || folder == Path::new("/dev/fd"));
    let mut written = Vec::new();
    for (snapshot, receipt) in verified.receipts.iter().filter(|_| is_file) {
        let Some(suffix) = tercet_anchor::stock_file_suffix(&receipt.kind) else { continue };
        for (ending, bytes) in [(String::new(), &snapshot.bytes()), (format!(".{suffix}"), &receipt.bytes)] {
            let mut name = out.as_os_str().to_owned();
            name.push(format!(".snapshot-{}{ending}", snapshot.number));
            let path = PathBuf::from(name);
            if !written.contains(&path) {
                output::file(&path, bytes)?;
                written.push(path);
            }
        }
    }
    Ok(written)
}

async fn entries(cluster: &Cluster<'_>, trust: &TrustBundle, number: Option<u64>, out: &Path) -> Result<(), Failure> {
    let mut walk = full::Walk::start(cluster, trust, number).await?;
    let unwritten = |error: std::io::Error| Failure::new(OTHER, format!("cannot write {}: {error}", out.display()));
    // The first page shows whether the caller may read the log, before the file is touched.
    let mut page = walk.next(false).await?;
    let mut file = BufWriter::new(std::fs::File::create(out).map_err(unwritten)?);
    while let Some((_, rows)) = page {
        rows.iter().try_for_each(|row| writeln!(file, "{}{}", row.tag, row.content)).map_err(unwritten)?;
        page = walk.next(false).await?;
    }
    file.flush().map_err(unwritten)?;
    let snapshot = walk.finish();
    let (number, size, root) = (snapshot.number, snapshot.log_size, snapshot.log_root);
    if cluster.globals.is_json() {
        return output::json(&json!({ "file": out, "snapshot": number, "entries": size, "logRoot": root }));
    }
    tercet::tell!("wrote {}: the {} entries of snapshot {number}, whose root is {root}", out.display(), grouped(size));
    Ok(())
}
