//! Fetches and writes certificates, evidence and audit bundles, and finds the trust bundle that verifies them.

use crate::exit::{Failure, OTHER, REFUSED};
use crate::output;
use crate::session::{Globals, read_file};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet::context::ContextError;
use tercet::error::problem;
use tercet::exports::Proof;
use tercet::verify::{VerifyError, read_trust, to_text};
use tercet::{Client, Context, Error, OneCloud, Reply};
use tercet_core::audit::bundle::{Bundle, Verified};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::FedId;
use tercet_core::quote::Command;
use tercet_core::rejection::Code;

/// The trust bundle in this file, or else the context's.
pub fn trust_bundle(globals: &Globals, file: Option<&Path>, pinned: Option<&FedId>) -> Result<TrustBundle, Failure> {
    named_trust_bundle(globals, file, pinned)?.ok_or_else(no_trust)
}

/// `None` only if neither `file` nor a context names a trust bundle. An unusable context or bundle is an error.
pub fn named_trust_bundle(
    globals: &Globals,
    file: Option<&Path>,
    pinned: Option<&FedId>,
) -> Result<Option<TrustBundle>, Failure> {
    let read = |path: &Path| read_trust(&read_file(path)?, pinned).map_err(refuse);
    if let Some(path) = file {
        return read(path).map(Some);
    }
    let context = match Context::find(globals.context.as_deref(), &std::env::current_dir().unwrap_or_default()) {
        Err(ContextError::NotFound(_)) => return Ok(None),
        context => context?,
    };
    let packed = context.access_file()?.map(|file| read_trust(file.trust.as_bytes(), pinned).map_err(refuse));
    let Some(mut trust) = packed.or_else(|| context.trust.as_deref().map(read)).transpose()? else { return Ok(None) };
    context.add_root_updates(&mut trust);
    Ok(Some(trust))
}

pub fn no_trust() -> Failure {
    Failure::usage("no context names a trust bundle; pass the cluster's public keys with --trust trust.json")
}

pub fn refuse(error: VerifyError) -> Failure {
    match error {
        VerifyError::BadTrust(_) => Failure::usage(error.to_string()),
        _ => Failure::new(REFUSED, error.to_string()),
    }
}

/// Fetches a proof and verifies it.
pub async fn fetch_proof(
    globals: &Globals,
    context: &Context,
    client: &Client,
    route: &Route,
    proof: Proof<'_>,
) -> Result<Vec<u8>, Failure> {
    let checked = client.proof(route, &context.trust_bundle()?, proof).await?;
    if checked.newer_trust.is_some() {
        globals.warn("verifying this needs newer keys than your trust.json has; run `tercet rotate trust`".into());
    }
    Ok(checked.bytes.to_vec())
}

/// Writes a certificate or evidence in one of the forms that `tercet verify` reads.
pub fn write_proof(bytes: &[u8], as_text: bool, out: Option<&Path>) -> Result<(), Failure> {
    if !as_text {
        return output::binary(bytes, out);
    }
    let text =
        to_text(bytes).map_err(|_| Failure::new(OTHER, "the node's answer is not a proof; try another --cloud"))?;
    output::binary(text.as_bytes(), out)
}

/// Adds the epochs and signer sets that are new since a trust bundle was written. The same root keys must have signed them.
pub async fn current_trust(client: &Client, mut trust: TrustBundle) -> TrustBundle {
    // A failed refresh is ignored, because the existing trust bundle may be enough.
    let _ = client.refresh_trust(&Route::Any, &mut trust).await;
    trust
}

/// How long a second cloud gets to confirm what no signature covers.
pub const CONFIRMATION: Duration = Duration::from_secs(5);

/// Fetches a bundle that verifies. No signature covers its receipts or the choice of its snapshot, and both name files, so a second
/// cloud must give the same ones. If none does, the bundle comes with a warning.
pub async fn bundle(
    globals: &Globals,
    client: &Client,
    trust: &TrustBundle,
    proof: Proof<'_>,
    fetch: &impl AsyncFn(&OneCloud) -> Reply<Vec<u8>>,
) -> Result<(Vec<u8>, Verified), Failure> {
    let open = |bytes: Vec<u8>| {
        let verified =
            proof.check(&bytes, trust).and_then(|()| Bundle::verify(&bytes, trust).map_err(|why| why.to_string()));
        let refuse = |why| Error::Refused(problem(Code::BadSignature, format!("the bundle does not verify: {why}")));
        verified.map(|verified| (bytes, verified)).map_err(refuse)
    };
    let read = |cloud: OneCloud| async move { Ok(fetch(&cloud).await?.try_map(open)?) };
    let unsigned = |(_, it): &(Vec<u8>, Verified)| Some((it.snapshot.number, it.receipts.clone()));
    let quick = client.with_patience(Patience::interactive(CONFIRMATION));
    let confirmed = match globals.cloud {
        Some(_) => None,
        None => match quick.quorum_by("the bundle", read, unsigned).await {
            Err(error @ Error::Refused(_)) if !error.is_retryable() => return Err(error.into()),
            answer => answer.ok(),
        },
    };
    let found = match confirmed {
        Some((_, found)) => found,
        None => {
            let found = globals.one_cloud(client).or_another(read).await?;
            if globals.cloud.is_none() {
                globals.warn(format!(
                    "no second cloud confirms the anchors in the bundle (answered by {})",
                    found.cloud()
                ));
            }
            found
        }
    };
    Ok(found.believe("its certificate is verified, and its receipts are confirmed or come with a warning"))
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

pub fn verify_command(bundle: &Path) -> Command {
    Command::new("tercet audit verify").path(bundle)
}
