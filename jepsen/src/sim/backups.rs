//! Takes backups through a simulated node's API, and restores them with the code of `tercetd renew --from-backup`.

use super::cluster::{Cluster, TOKEN};
use super::disk::{Backup, Disk};
use axum::body::Body;
use axum::http::{Request, header};
use futures::StreamExt;
use std::time::Duration;
use tercet_backup::{Reader, Summary};
use tokio::time::sleep;
use tower::ServiceExt;

/// With these, a backup takes several pieces, and the state changes while it is read.
const PIECE_BYTES: usize = 64 << 10;
const PIECE_PAUSE: Duration = Duration::from_millis(50);

/// A backup that verified.
pub struct Taken {
    bytes: Vec<u8>,
    pub summary: Summary,
}

/// Backs up a cloud. `Ok(None)` if a fault got in the way, and an error if the node completed a backup that is invalid.
pub async fn take(cluster: &Cluster, cloud: &str) -> Result<Option<Taken>, String> {
    let Some(leader) = cluster.leader(&cluster.seats_of(cloud)) else { return Ok(None) };
    let Some(running) = cluster.running(&leader) else { return Ok(None) };
    cluster.with(&leader, |place| place.disk.set_piece_bytes(PIECE_BYTES));
    let request = Request::get("/v1/backups/stream").header(header::AUTHORIZATION, format!("Bearer {TOKEN}"));
    let download = async {
        let answer = running.router.clone().oneshot(request.body(Body::empty()).ok()?).await.ok()?;
        let (is_backup, mut bytes) = (answer.status().is_success(), Vec::new());
        let mut chunks = answer.into_body().into_data_stream();
        while let Some(chunk) = chunks.next().await {
            bytes.extend_from_slice(&chunk.ok()?);
            sleep(PIECE_PAUSE).await;
        }
        is_backup.then_some(bytes)
    };
    let Some(bytes) = running.gone.run_until_cancelled(download).await.flatten() else { return Ok(None) };
    match Reader::new(bytes.as_slice(), None).and_then(Reader::finish) {
        Ok(summary) => Ok(Some(Taken { bytes, summary })),
        Err(tercet_backup::Error::Aborted(_)) => Ok(None),
        Err(error) => Err(format!("the backup of {leader} is invalid: {error}")),
    }
}

impl Taken {
    pub fn cloud(&self) -> &str {
        self.summary.header.cloud.as_str()
    }

    /// The disk with which each node of its cloud begins the next epoch.
    pub async fn disk(&self, cluster: &Cluster) -> Result<Backup, String> {
        let sync = Duration::from_millis(1);
        let disk = Disk::new("restoring", cluster.seed, (sync, 2 * sync), cluster.trace.clone());
        let (mount, opening) = (disk.mount(), cluster.next_opening(self.cloud()));
        let reader = Reader::new(self.bytes.as_slice(), None).map_err(|error| error.to_string())?;
        let roots = cluster.roots();
        let engine = mount.engine().map_err(|error| format!("{error:#}"))?;
        let restored =
            tercetd::raft::restore_under(reader, roots.updates(), &opening, engine, &mount, &mut |_, _| Ok(())).await;
        restored.map(|()| disk.backup()).map_err(|error| format!("{error:#}"))
    }
}
