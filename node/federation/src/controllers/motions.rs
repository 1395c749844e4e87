//! Turns the controllers' desired state into this cloud's votes on motions (proposals). A cloud votes at once for a matching motion of
//! another cloud, and writes its own only if none arrives; clouds take turns, and back off while nobody agrees.

use super::{Round, TICK};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::canonical::canonicalise;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::records::Fatal;
use tercet_core::register;
use tercet_core::register::motion::{DesiredState, LIFE_MS, MAX_WISHES};
use tercet_core::wire::sha256;
use tokio::time::Instant;

/// The pause before a motion that no other cloud agreed to is repeated. It doubles each time. A cloud that agrees later
/// writes its own motion, so it need not wait for the pause.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(86_400);
/// For this long, another cloud's motion counts as that cloud's current observation.
const FRESH_MS: u64 = 5_000;
/// The backoff state of a proposal is forgotten once no controller has wanted it for this long.
const MEMORY: Duration = Duration::from_secs(600);

/// The desired state of one object.
#[derive(Debug, Clone)]
pub struct Desired {
    id: ObjectId,
    spec: Option<Vec<u8>>,
    why: String,
    after: Duration,
    is_lasting: bool,
}

impl Desired {
    pub fn put(kind: &str, name: &str, spec: &impl Serialize, why: impl Into<String>) -> Self {
        let json = serde_json::to_vec(spec).expect("specs are plain JSON");
        Self { spec: Some(canonicalise(&json).unwrap_or(json)), ..Self::delete(kind, name, why) }
    }

    pub fn delete(kind: &str, name: &str, why: impl Into<String>) -> Self {
        Self { id: ObjectId::new(kind, name), spec: None, why: why.into(), after: Duration::ZERO, is_lasting: false }
    }

    /// Marks a desired state that rarely changes, so that an older matching motion of another cloud still counts.
    pub fn lasting(self) -> Self {
        Self { is_lasting: true, ..self }
    }

    /// Delays the proposal until the state has been desired in every round for this long.
    pub fn after(self, after: Duration) -> Self {
        Self { after, ..self }
    }
}

#[derive(Default)]
pub struct Motions {
    /// The timers of each pending proposal, keyed by its object, the version that it replaces, and the hash of its
    /// spec.
    open: BTreeMap<(ObjectId, Option<Hash>, Option<Hash>), Open>,
    last_round: Option<Instant>,
}

struct Open {
    since: Instant,
    seen: Instant,
    write_at: Option<Instant>,
    pause: Duration,
}

impl Motions {
    /// Resets the timers after a Raft proposal has failed, so that all pending motions are written again without their
    /// backoff.
    pub fn write_again(&mut self) {
        self.open.values_mut().for_each(|open| open.write_at = None);
    }

    /// Returns the commands that write, or vote for, the motions that are due in this round. A cloud votes only for an
    /// operation that it wants itself (PROTOCOL.md, "The register"); otherwise one faulty cloud could change objects
    /// alone.
    pub fn due(&mut self, round: Round<'_>) -> Result<Vec<Command>, Fatal> {
        let Round { replica, objects, now: at, desired, seen_down, .. } = round;
        // A cloud that is down gets no turn, because waiting for it would delay its own failover.
        let turn = replica.read(|view| {
            let earlier = view.state.genesis().clouds().take_while(|cloud| *cloud != view.state.me());
            Ok(view.state.may_vote().then_some(earlier.filter(|cloud| !seen_down.contains(cloud)).count()))
        })?;
        let Some(turn) = turn else { return Ok(Vec::new()) };
        let (now, mut wishes) = (Instant::now(), Vec::new());
        let last_round = self.last_round.replace(now);
        let date = replica.read(|view| view.state.register().proposal_time(view.records, at))?;
        for Desired { id, spec, why, after, is_lasting } in desired {
            let (there, wanted) = (objects.version(&id.kind, &id.name), spec.as_deref().map(sha256));
            if there.and_then(|there| there.spec) == wanted {
                continue;
            }
            let replaces = there.map(|there| there.hash);
            let new = Open { since: now, seen: now, write_at: None, pause: FIRST_PAUSE };
            let open = self.open.entry((id.clone(), replaces, wanted)).or_insert(new);
            if Some(std::mem::replace(&mut open.seen, now)) != last_round {
                open.since = now;
                // The state is desired again after a gap. That is a new observation, so shorten its backoff. A lasting
                // state keeps its backoff, because it was only waiting for its turn in a round.
                if !is_lasting {
                    open.write_at = open.write_at.min(Some(now + after + FIRST_PAUSE / 4));
                }
            }
            if now < open.since + after {
                continue;
            }
            let wish = DesiredState { id, replaces, spec, why, fresh_ms: if is_lasting { LIFE_MS } else { FRESH_MS } };
            let is_due = *open.write_at.get_or_insert(now + TICK * turn as u32) <= now;
            if is_due || replica.read(|view| wish.is_shared(view.state, view.records, view.now, date))? {
                (open.write_at, open.pause) = (Some(now + open.pause), MAX_PAUSE.min(open.pause * 2));
                wishes.push(wish);
            }
        }
        self.open.retain(|_, open| now < open.seen + MEMORY);
        let moves = wishes.chunks(MAX_WISHES).map(|wishes| register::Command::Move { at, wishes: wishes.to_vec() });
        Ok(moves.map(Command::Register).collect())
    }
}
