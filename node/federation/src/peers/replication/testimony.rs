//! After a conviction, the honest clouds exchange what the Byzantine cloud sent to each of them: its votes in branches that only one of
//! them mirrors, and its notes that match no mirror. They then have the same facts and compute the same levels.

use super::admission::evidence_fits;
use crate::peers::Shared;
use crate::peers::frames::{Answer, MAX_ASKED_TAGS, Question};
use crate::peers::health::peer_status::Link;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::evidence::{self, Statement};
use tercet_core::ids::{EpochId, Hash, Tag};
use tercet_core::mirrors::{self, LogChunk};
use tercet_core::state::MAX_TESTIMONY;
use tercet_core::transparency::SignedNote;
use tokio::time::Instant;

/// Interval between checks for needed testimony. Nothing is sent while no cloud is convicted, and every log can be mirrored.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before asking for the same testimony again. It doubles each time, up to `MAX_PAUSE`.
const PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// A convicted cloud can go on sending its audits to one honest cloud alone. The other asks for those notes this often.
const NOTES_PAUSE: Duration = Duration::from_secs(5);
/// The maximum size of a [`Stored`] set. A full set is cleared.
const MAX_STORED: usize = 16 * MAX_TESTIMONY;

/// The statements that this task has committed, by epoch, root and leaf index. An event can stay on the wanted list for ever, and
/// every round then fetches its statements again. The flag says whether the witness's audit of that root had arrived. If not, the
/// statement is committed once more when it has, because only then does the vote count.
type Stored = BTreeSet<(EpochId, Hash, u64, bool)>;

pub(in crate::peers) async fn run(shared: Arc<Shared>) {
    let (mut due, mut pause, mut asked) = (Instant::now(), PAUSE, (0, Vec::new()));
    let (mut applied, mut notes_due, mut seen) = (shared.replica.applied(), Instant::now(), Vec::new());
    let mut stored = Stored::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        applied.mark_unchanged();
        let read = shared.replica.read(|view| {
            // The checkpoints of a replaced cloud are exchanged like those of a convicted one.
            let convictions = view.state.evidence_ids().len() + usize::from(view.state.has_retired());
            Ok((convictions, view.state.wanted_testimony(MAX_TESTIMONY)))
        });
        let (convictions, wanted) = match read {
            Ok(read) => read,
            Err(error) => return tercetd_host::error!("asking for testimony stopped: {error}"),
        };
        if convictions == 0 && wanted.is_empty() {
            if applied.changed().await.is_err() {
                return;
            }
            continue;
        }
        if convictions != asked.0 {
            check_evidence(&shared);
        }
        if (convictions, &wanted) != (asked.0, &asked.1) {
            (due, pause) = (due.min(Instant::now() + PAUSE), PAUSE);
            asked = (convictions, wanted.clone());
        }
        if Instant::now() < due {
            if Instant::now() >= notes_due {
                seen = ask_for_notes(&shared, &seen).await;
                notes_due = Instant::now() + NOTES_PAUSE;
            }
            continue;
        }
        for link in shared.peer_status.links() {
            // Ask at least once, even without tags, because the answer also carries notes.
            let (first, more) = wanted.split_at(wanted.len().min(MAX_ASKED_TAGS));
            for tags in std::iter::once(first).chain(more.chunks(MAX_ASKED_TAGS)) {
                ask(&shared, &link, tags.to_vec(), &mut stored).await;
            }
        }
        (due, notes_due) = (Instant::now() + pause, Instant::now() + NOTES_PAUSE);
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

pub(in crate::peers) async fn ask(shared: &Shared, link: &Link, mut tags: Vec<Tag>, stored: &mut Stored) {
    if stored.len() >= MAX_STORED {
        stored.clear();
    }
    loop {
        let (statements, strays) = answer(shared, link, tags.clone()).await;
        let last = statements.last().and_then(|statement| statement.leaf.tag());
        let audits = shared.replica.read(|view| Ok(view.state.note(&link.cloud).map(|note| note.body.audits.clone())));
        let audits = audits.ok().flatten().unwrap_or_default();
        for statement in statements {
            let head = &statement.note.body;
            let key = (head.origin.epoch, head.root, statement.index, audits.iter().any(|it| it.root == head.root));
            let is_taken =
                shared.replica.read(|view| view.state.takes_testimony(view.records, &link.cloud, &statement));
            if !stored.contains(&key) && is_taken.unwrap_or(false) && testify(shared, statement).await {
                stored.insert(key);
            }
        }
        for note in strays {
            keep(shared, note).await;
        }
        // The answer may have been full.
        match tags.iter().position(|tag| Some(*tag) == last) {
            Some(at) if at + 1 < tags.len() => tags = tags.split_off(at + 1),
            _ => return,
        }
    }
}

/// Raises an alert if a conviction rests only on evidence that no other cloud admits. Releases before 0.4.0 stored such
/// evidence. The clouds then disagree on the votes that a cut may count.
fn check_evidence(shared: &Shared) {
    let all = shared.replica.read(|view| view.state.evidence(view.records)).unwrap_or_default();
    let (fitting, long): (Vec<_>, Vec<_>) = all.iter().partition(|evidence| evidence_fits(evidence));
    let message = long.iter().find(|it| fitting.iter().all(|other| other.epochs() != it.epochs())).map(|evidence| {
let (me, liar) = (&shared.me, &evidence.cloud);
format!("cloud {me} holds evidence against cloud {liar} that is too large to pass on, so cuts of the audit log may stop; \
             replace {liar} (docs/operate/replacing.md), and then renew {me} without a backup (docs/operate/troubleshoot.md)")
});
    shared.replica.local_alerts().while_leading().set("evidence", "too-large", Severity::High, message);
}

/// Fetches the peers' notes that match no mirror, and returns them. Only those not in `seen` are proposed, so that a
/// quiet cluster proposes nothing.
pub(super) async fn ask_for_notes(shared: &Shared, seen: &[SignedNote]) -> Vec<SignedNote> {
    let mut notes = Vec::new();
    for link in shared.peer_status.links() {
        notes.extend(answer(shared, &link, Vec::new()).await.1);
    }
    for note in notes.iter().filter(|note| !seen.contains(note)) {
        keep(shared, note.clone()).await;
    }
    notes
}

/// Asks a peer for testimony on these tags, unless that peer is convicted.
async fn answer(shared: &Shared, link: &Link, tags: Vec<Tag>) -> (Vec<Statement>, Vec<SignedNote>) {
    let flagged = shared.replica.read(|view| Ok(view.state.is_flagged(&link.cloud))).unwrap_or(true);
    match if flagged { None } else { link.ask(Question::Testimony(tags)).await } {
        Some(Answer::Testimony { statements, strays }) => (statements, strays),
        _ => Default::default(),
    }
}

/// Returns whether the statement was stored.
async fn testify(shared: &Shared, statement: Statement) -> bool {
    let openings = shared.replica.read(|view| Ok(view.state.trusted_keys())).unwrap_or_default();
    if let Err(error) = statement.verify(&shared.directory.genesis, &openings) {
        tercetd_host::warn!("testimony was dropped: {error}");
        return false;
    }
    propose(shared, Command::Evidence(evidence::Command::Testify(Box::new(statement)))).await
}

/// Stores a signed note that matches no local mirror. Once its cloud is convicted, the note's audits of the other logs
/// count. A note that does match is audited. Returns whether it was committed.
pub(in crate::peers) async fn keep(shared: &Shared, note: SignedNote) -> bool {
    let known = shared.replica.read(|view| {
        // A peer also sends the earlier checkpoints that it has kept of this cloud, which tell it nothing.
        let origin = &note.body.origin;
        let is_own = origin.cloud == shared.me && !view.state.is_retired(&origin.epoch);
        let held = (is_own && !view.state.is_flagged(&shared.me))
            || view.state.stray_notes().into_iter().any(|chunk| chunk.note.body == note.body);
        Ok((held, view.state.keys_of(&note)))
    });
    let Ok((false, keys)) = known else { return false };
    if note.verify_trusted(&shared.fed, &keys).is_err() {
        return false;
    }
    let ingest = mirrors::Command::Ingest { chunks: vec![LogChunk::of_note(note)], bodies: Vec::new() };
    propose(shared, Command::Mirrors(ingest)).await
}

/// Proposes a command once, and returns whether it was accepted. If not, a later round fetches the testimony again.
async fn propose(shared: &Shared, command: Command) -> bool {
    let committed = shared.replica.propose(None, command).await;
    committed.inspect_err(|error| tercetd_host::debug!("testimony waits: {error}")).is_ok_and(|it| it.reply.is_ok())
}
