//! After a restore of all clouds, a node refuses clients until the revocations and erasures that the backup lacked are in force again.
//! `tercetd renew` has signed them, and left them in the node's directory.

use crate::Context;
use crate::error::Problem;
use crate::resources::register::objects;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tercet_api::objects::ChangeRequest;
use tercet_core::erasure::{self, ERASURE, Obstacle};
use tercet_core::records::Fatal;
use tercet_core::register::Progress;
use tercet_core::register::change::{Change, Operation};
use tercetd_host::config::{REPEAT_FILE, read_json};
use tercetd_raft::View;
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(100);

pub const WAITS: &str = "the cluster was restored, and first repeats the revocations and erasures that its backup lacks; that needs \
                         all three clouds (docs/operate/backup.md)";

/// Closes the API if the node has changes to repeat, and starts the task that opens it again.
pub fn start(context: &Arc<Context>) {
    let file = context.credentials.as_ref().map(|credentials| credentials.data_folder().join(REPEAT_FILE));
    if let Some(file) = file.filter(|file| file.exists()) {
        context.is_restoring.store(true, Ordering::Release);
        tokio::spawn(repeat_all(Arc::downgrade(context), file));
    }
}

async fn repeat_all(context: Weak<Context>, file: PathBuf) {
    let requests: Vec<ChangeRequest> = match read_json(&file, "the changes to repeat") {
        Ok(requests) => requests,
        Err(error) => {
            return tercetd_host::warn!("clients are refused until this file is corrected or deleted: {error}");
        }
    };

    for request in &requests {
        loop {
            let Some(context) = context.upgrade() else { return };
            match repeat(&context, request).await {
                Ok(true) => break,
                Err(refusal) if !refusal.code.retryable() => {
                    // A cloud that kept its state has a later version of the object.
                    break tercetd_host::warn!("a change was not repeated after the restore: {}", refusal.detail);
                }
                Ok(false) | Err(_) => sleep(PAUSE).await,
            }
        }
    }

    // If the file stays, the next start finds its changes done.
    let _ = std::fs::remove_file(&file);
    context.upgrade().inspect(|context| context.is_restoring.store(false, Ordering::Release));
}

/// Submits a change unless this cloud has it, and returns whether it has taken effect.
async fn repeat(context: &Context, request: &ChangeRequest) -> Result<bool, Problem> {
    let change = objects::read_change(request.change.clone())?;
    let id = change.content().key.id().parse()?;

    // A renewed cloud would refuse the change until it has fetched the backup's register.
    let replica = &context.api.replica;
    let (has_backup, progress) = replica.read(|view| {
        let has_backup = view.state.may_vote() && objects::height(&view) >= change.after;
        Ok((has_backup, view.state.register().progress(view.records, &id)?))
    })?;

    match progress {
        Some(Progress::Done(outcome)) => {
            outcome.result.map_err(Problem::from).and_then(|_| has_erased(context, &change))
        }
        None if has_backup && replica.has_started() => objects::submit(context, request.clone()).await.map(|_| false),
        _ => Ok(false),
    }
}

fn has_erased(context: &Context, change: &Change) -> Result<bool, Problem> {
    for operation in change.operations.iter().filter(|operation| operation.kind == ERASURE) {
        if context.api.replica.read(|view| is_erased_soon(&view, operation))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// An erasure that waits for a consumer or a confirmer is not awaited, because those need the API.
fn is_erased_soon(view: &View<'_>, operation: &Operation) -> Result<bool, Fatal> {
    let id = operation.id();
    let Ok((tenant, Ok(tag))) = id.in_tenant().map(|(tenant, name)| (tenant, name.parse())) else { return Ok(false) };

    Ok(match erasure::progress_of((view.state, view.state.queues()), view.records, &tenant, &tag)? {
        erasure::Progress::Ordered(_, Some(Obstacle::InQueue | Obstacle::Undecided | Obstacle::OfEvent)) => false,
        progress => matches!(progress, erasure::Progress::Ordered(..)),
    })
}
