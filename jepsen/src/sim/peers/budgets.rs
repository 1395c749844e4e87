//! Measures what the healthy clouds hold of the third, and compares it with the budgets. It reads their states, and not their own
//! accounts of what they took.

use super::Run;
use super::clients::until;
use crate::history::What;
use crate::sim::cluster::CLOUDS;
use crate::sim::liar::mutate::MAX_CHUNK_LEAVES;
use std::time::Duration;
use tercet_core::evidence::Lie;
use tercet_core::ids::{CloudId, Hash, TenantId};
use tercet_core::records::Fatal;
use tercet_core::register::{LINKS, MOTIONS, REGISTER};
use tercet_core::transparency::MAX_NOTE_BYTES;
use tercetd::raft::View;
use tokio::time::sleep;

const INVARIANT: &str = "the healthy clouds stay within their budgets";
const LOOK: Duration = Duration::from_secs(1);
/// The chunks that a cloud may have admitted and not yet applied when a budget runs out.
const WINDOW_CHUNKS: u64 = 4;
/// After so many looks, the chunks that were admitted before a conviction are applied.
const LOOKS_AFTER_CONVICTION: usize = 3;

impl Run {
    /// Ends when a budget is exceeded.
    pub(super) async fn watch_budgets(&self) -> Option<()> {
        let (mut convicted_for, mut longest) = (0, 0);
        loop {
            sleep(LOOK).await;
            let measure = |view: View<'_>| {
                let explained =
                    self.healthy.map(|of| leaves(&view, of)).into_iter().fold(view.state.counts().events, u64::max);
                let missing = view.state.missing_bodies(usize::MAX).len() as u64;
                Ok([missing, leaves(&view, self.third), explained, u64::from(!view.state.is_frozen(&self.third_id()))])
            };
            let [Some(one), Some(other)] = self.healthy.map(|at| self.read(at, measure)) else { continue };
            // Each may also hold what the other took.
            let [missing, held, explained, trusted] = [0, 1, 2, 3].map(|at| one[at].max(other[at]));
            self.at_most("missing bodies", missing, (CLOUDS.len() as u64 + 1) * self.limits.missing_bodies as u64)?;
            let allowed = 2 * explained + self.limits.unbacked_leaves + WINDOW_CHUNKS * MAX_CHUNK_LEAVES;
            if held > longest {
                self.at_most("leaves of the third cloud", held, allowed)?;
            }
            // A renewal gives a convicted cloud a new log, which is read until it lies again.
            convicted_for = if trusted == 0 { convicted_for + 1 } else { 0 };
            if convicted_for > LOOKS_AFTER_CONVICTION {
                self.at_most("leaves of a convicted cloud", held, longest)?;
            }
            longest = longest.max(held);
        }
    }

    /// Checks the sizes that never shrink, and that take long to measure.
    pub(super) fn check_stored(&self) {
        let starts = self.world.recorder.count(|what| matches!(what, What::Led { cloud, .. } if cloud != self.third));
        for at in self.healthy {
            for source in [REGISTER, MOTIONS] {
                let bytes = self.read(at, |view| self.unbacked_bytes(&view, source)).unwrap_or(0);
                let what = format!("bytes of {source} without a healthy cloud's vote");
                self.at_most(&what, bytes as u64, (starts * self.limits.unbacked_bytes) as u64);
            }
            let bytes = self.read(at, |view| longest_note(&view)).unwrap_or(0);
            self.at_most("bytes in one checkpoint", bytes as u64, MAX_NOTE_BYTES as u64);
        }
    }

    /// Waits until both healthy clouds have the same mirror of the third, or have convicted it.
    pub(super) async fn until_mirrors_agree(&self) {
        let has_convicted = |at: &&str| self.read(at, |view| Ok(self.is_convicted(&view))) == Some(true);
        // A renewed liar can leave each cloud a log that the other may not mirror. They exchange its votes as testimony.
        let epoch = |view: View<'_>| Ok(view.state.opening(&self.third_id()).map_or(0, |opening| opening.number));
        let [one, other] = self.healthy;
        if self.read(one, epoch) > Some(0) {
            return;
        }
        until(async || self.mirror(one) == self.mirror(other) || self.healthy.iter().all(has_convicted)).await;
    }

    /// The size and root of a cloud's mirror of the third.
    pub(super) fn mirror(&self, at: &str) -> Option<(u64, Hash)> {
        self.read(at, |view| Ok(view.state.head(&self.third_id()).map(|head| (head.size, head.root))))?
    }

    pub(super) fn describe(&self) -> String {
        let describe = |view: View<'_>| {
            let register = view.state.register();
            Ok(format!(
                "block {}, {} waiting changes, {} missing bodies, logs of {:?} leaves, a conviction: {}, stopped: {:?}",
                register.head().place.number,
                register.waiting(),
                view.state.missing_bodies(usize::MAX).len(),
                CLOUDS.map(|of| leaves(&view, of)),
                self.is_convicted(&view),
                register.stopped()
            ))
        };
        self.healthy.map(|at| format!("{at} has {}", self.read(at, describe).unwrap_or("no leader".into()))).join("; ")
    }

    pub(super) fn read<T>(&self, at: &str, read: impl FnOnce(View<'_>) -> Result<T, Fatal>) -> Option<T> {
        self.cluster.leading(at)?.core.replica.read(read).ok()
    }

    fn at_most(&self, what: &str, held: u64, allowed: u64) -> Option<()> {
        self.must(
            INVARIANT,
            if held <= allowed { Ok(()) } else { Err(format!("{held} {what}; {allowed} are allowed")) },
        )
    }

    fn third_id(&self) -> CloudId {
        CloudId::new(self.third).expect("a cloud's name")
    }

    fn is_convicted(&self, view: &View<'_>) -> bool {
        view.state.is_flagged(&self.third_id())
    }

    fn unbacked_bytes(&self, view: &View<'_>, source: &str) -> Result<usize, Fatal> {
        let Some(tenant) = view.state.tenant(&TenantId::new(LINKS).expect("a tenant's name")) else { return Ok(0) };
        let mut bytes = 0;
        for (_, record) in view.state.events(view.records, &tenant.id, 0, usize::MAX)? {
            for body in view.state.bodies(view.records, &[record.tag])?.iter().filter_map(|body| body.unpack().ok()) {
                let salted = tenant.secret.salted_content(&body.content.hash());
                let is_backed =
                    record.votes.iter().any(|it| it.cloud.as_str() != self.third && it.vote.content == salted);
                if !is_backed && body.content.key.source() == source {
                    bytes += body.content.payload.len();
                }
            }
        }
        Ok(bytes)
    }
}

/// The leaves of a cloud in all its epochs.
fn leaves(view: &View<'_>, of: &str) -> u64 {
    view.state.logs().iter().filter(|(cloud, ..)| cloud.as_str() == of).map(|(_, _, size, _)| size).sum()
}

/// The size of the longest checkpoint that a cloud would pass on.
fn longest_note(view: &View<'_>) -> Result<usize, Fatal> {
    let mut notes = Vec::from_iter(view.state.stray_notes().into_iter().map(|chunk| chunk.note));
    notes.extend(view.state.genesis().clouds().filter_map(|cloud| view.state.note(cloud).cloned()));
    for evidence in view.state.evidence(view.records)? {
        match evidence.lie {
            Lie::DoubleVote(one, other) | Lie::ForkAtIndex(one, other) => notes.extend([one.note, other.note]),
            Lie::ForkAtSize(one, other) | Lie::DivergingNotes(one, other) => notes.extend([*one, *other]),
            Lie::DoubleLeaseVote(..) | Lie::DoubleBlock(..) => {}
        }
    }
    Ok(notes.iter().map(|note| note.text().len()).max().unwrap_or(0))
}
