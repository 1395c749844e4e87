//! Takes a backup on the leader: the state at one log index, and a note that the cloud's nodes sign for exactly that index.
//!
//! The note is signed only after the cloud has signed one that extends it. A backup therefore never adds a history, and a cloud that
//! refuses to sign cannot be backed up.

use crate::peers::replication::sign;
use crate::peers::{Federation, Shared};
use bytes::Bytes;
use futures::{Stream, stream};
use std::sync::Arc;
use std::time::Duration;
use tercet_backup::{Fingerprints, Header, Row, Trailer, Writer, envelope};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::records::Fatal;
use tercet_core::transparency::SignedNote;
use tercetd_host::keys::{Credentials, Shown, fingerprint};
use tercetd_raft::{ProposeError, StateReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Backups that one node sends at the same time. Raft needs the other snapshot sessions.
const MAX_BACKUPS: usize = 2;
/// How long the cloud's regular note may take to cover the state that was read.
const NOTE_TIMEOUT: Duration = Duration::from_secs(10);

pub(in crate::peers) struct Slots(Arc<Semaphore>);

impl Default for Slots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BACKUPS)))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum NoBackup {
    #[error(transparent)]
    Raft(#[from] ProposeError),
    #[error(transparent)]
    Broken(#[from] Fatal),
    #[error("this node is already sending {MAX_BACKUPS} backups or several snapshots; retry when one has finished")]
    Busy,
    #[error("this cloud cannot be backed up now, because {0}; retry later, or back up another cloud")]
    NotReady(&'static str),
}

struct Backup {
    shared: Arc<Shared>,
    state: StateReader,
    writer: Writer<Vec<u8>>,
    envelope: Option<envelope::Writer>,
    /// The public keys that were known at the start.
    keys: Vec<Opening>,
    fingerprints: Option<Fingerprints>,
    _slot: OwnedSemaphorePermit,
}

impl Federation {
    /// Streams a backup as fast as the caller reads it. If the backup fails midway, its last frame says why. If
    /// `recipients` are given, it is encrypted to them.
    pub async fn backup(
        &self,
        recipients: Option<Vec<[u8; 32]>>,
    ) -> Result<impl Stream<Item = Bytes> + Send + use<>, NoBackup> {
        self.backup_with(recipients, None).await
    }

    /// Like [`Self::backup`], and records the fingerprints of this node's credentials, by which an outdated recovery file is found.
    #[doc(hidden)]
    pub async fn backup_with(
        &self,
        recipients: Option<Vec<[u8; 32]>>,
        credentials: Option<&Credentials>,
    ) -> Result<impl Stream<Item = Bytes> + Send + use<>, NoBackup> {
        let fingerprints = credentials.map(fingerprints);
        let shared = self.shared.clone();
        let header = Header::new(shared.me.clone(), shared.env.wall.now());
        shared.replica.linearize().await?;
        let _slot = shared.backups.0.clone().try_acquire_owned().map_err(|_| NoBackup::Busy)?;
        let keys = keys(&shared)?;
        if let Some(why) = obstacle(&shared)? {
            return Err(NoBackup::NotReady(why));
        }
        let state = shared.replica.read_state().await.map_err(|_| NoBackup::Busy)?;
        let writer = Writer::new(Vec::new(), &header, None).expect("a header is small, and written to memory");
        let receipt =
            envelope::Receipt::new(header, shared.fed, shared.replica.read(|view| Ok(view.state.counts().events))?);
        let envelope = recipients.map(|recipients| {
            envelope::Writer::new(&recipients, receipt, |bytes| shared.env.entropy.fill(bytes))
                .expect("it is written to memory")
        });
        Ok(stream::unfold(
            Some(Backup { shared, state, writer, envelope, keys, fingerprints, _slot }),
            async |backup| {
                let mut backup = backup?;
                let goes_on = backup.write_next().await;
                if let Err(why) = &goes_on {
                    tercetd_host::warn!("a backup failed: {why}");
                    backup.writer.abort(why).ok()?;
                }
                let mut bytes = std::mem::take(backup.writer.get_mut());
                if let Some(envelope) = &mut backup.envelope {
                    bytes = envelope.wrap(&bytes, &goes_on).ok()?;
                }
                Some((Bytes::from(bytes), (goes_on == Ok(true)).then_some(backup)))
            },
        ))
    }
}

fn fingerprints(credentials: &Credentials) -> Fingerprints {
    let names = |plane: &Shown| plane.authorities().iter().map(fingerprint).collect();
    let certificates = &credentials.certificates;
    Fingerprints::new(names(&certificates.peer), names(&certificates.client), credentials.tokens.hashes())
}

fn keys(shared: &Shared) -> Result<Vec<Opening>, Fatal> {
    shared.replica.read(|view| Ok(view.state.trusted_keys()))
}

/// Returns the reason, if any, why a backup of the current state could not restore the cluster by itself.
fn obstacle(shared: &Shared) -> Result<Option<&'static str>, Fatal> {
    if shared.signed.borrow().is_none() || shared.is_outdated()? || shared.peer_status.is_replaced() {
        return Ok(Some("it is not signing (`tercet status` says why)"));
    }
    shared.replica.read(|view| {
        if view.state.is_recovering() || view.state.lacks_history(view.records)? {
            return Ok(Some("it is still recovering from a renewal"));
        }
        for cloud in shared.other_clouds().iter().filter(|cloud| !view.state.is_flagged(cloud)) {
            if view.state.unfinished_past(view.records, cloud)?.is_some() {
                return Ok(Some("it is still fetching the old log of a renewed cloud"));
            }
        }
        let register = view.state.register();
        if register.is_far_behind() {
            return Ok(Some("it is still catching up"));
        }
        if register.head().results.height == 0 && register.waiting() > 0 {
            return Ok(Some("its first administrator is not in force yet"));
        }
        let is_alone = view.state.note_body().is_none_or(|body| body.audits.is_empty());
        Ok(is_alone.then_some("it has never heard from another cloud"))
    })
}

impl Backup {
    /// Writes the next rows, and returns whether more follow.
    async fn write_next(&mut self) -> Result<bool, String> {
        let write = |rows: &[Row<'_>]| self.writer.rows(rows);
        let end = self.state.next(write).await;
        let Some(index) = end.map_err(|error| format!("the state cannot be read: {error}"))? else { return Ok(true) };

        let note = self.note_at(index).await?;
        let trust = TrustBundle::new(self.shared.directory.genesis.clone(), self.keys.clone());
        let mut trailer = Trailer::new(trust, &note);
        trailer.fingerprints = self.fingerprints.take();
        self.writer.finish(&trailer).map_err(|error| error.to_string())?;
        Ok(false)
    }

    async fn note_at(&self, index: u64) -> Result<SignedNote, String> {
        let shared = &*self.shared;
        let read = shared
            .replica
            .read(|view| Ok(view.state.note_body_at(index).cloned().zip(view.state.signing_keys().cloned())));
        let (body, signers) = read.map_err(|error| error.to_string())?.ok_or("the last rows were read too slowly")?;
        // The backup's trust bundle must contain the keys of its note. A renewal since the start could also have left
        // the state incomplete.
        if keys(shared).map_err(|error| error.to_string())? != self.keys {
            return Err("a cloud was renewed or changed its keys meanwhile".into());
        }
        let mut signed = shared.signed.subscribe();
        let covers = |note: &Option<Arc<SignedNote>>| note.as_ref().is_none_or(|note| note.body.grew_from(&body));
        let latest = timeout(NOTE_TIMEOUT, signed.wait_for(covers)).await.ok().and_then(|note| note.ok()?.clone());
        match latest {
            None => Err("it is no longer the leader, or its cloud has stopped signing".into()),
            Some(latest) if latest.body == body => Ok(SignedNote::clone(&latest)),
            Some(_) => {
                let note = sign::round(shared, index, body, &signers).await;
                note.map_err(|reason| format!("its checkpoint got only {reason}"))
            }
        }
    }
}
