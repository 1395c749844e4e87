//! What a Byzantine cloud does to a device: it falsifies the device's assignment, and speaks for the device at the honest clouds.

use super::check::Note;
use super::devices::DEVICES;
use super::{NAME, SERVICE};
use crate::random::Random;
use crate::workload::placements::SECRET;
use crate::world::World;
use axum::http::Method;
use serde_json::json;
use tercet::http::Call;
use tercet_core::agents::{AgentSecret, Report};
use tercet_core::ids::{CloudId, FedId};
use tercet_core::services::agreement::Offer;
use tercet_core::services::{Assignment, Revision};

/// One lie lasts for this many answers on average.
const LIE_LENGTH: usize = 8;
/// One heartbeat in this many is followed by a forgery.
const FORGERY_EVERY: usize = 4;
/// The highest number that JSON holds exactly.
const FAR_AHEAD: u64 = (1 << 53) - 1;

#[derive(Clone, Copy, PartialEq)]
enum Lie {
    None,
    Invent,
    Remove,
    /// Repeats the answer before the latest change.
    Replay,
    FastForward,
    /// Agrees with the honest cloud that is furthest behind.
    JoinLaggard,
    /// Agrees with the honest cloud that is furthest ahead, but names no height of the change.
    OmitHeight,
}

const LIES: [Lie; 7] =
    [Lie::None, Lie::Invent, Lie::Remove, Lie::Replay, Lie::FastForward, Lie::JoinLaggard, Lie::OmitHeight];

/// The Byzantine cloud, as one device meets it.
pub struct Liar {
    device: &'static str,
    random: Random,
    lie: Lie,
    has_lied: bool,
    /// Its own true answers before and after the latest change.
    earlier: Offer,
    latest: Offer,
}

impl Liar {
    pub fn new(world: &World, at: usize) -> Self {
        let (random, (earlier, latest)) = (world.random(NAME, 2 + at as u64), Default::default());
        Self { device: DEVICES[at], random, lie: Lie::None, has_lied: false, earlier, latest }
    }

    /// `honest` are the latest answers of the other clouds.
    pub fn answer(&mut self, world: &World, truth: Offer, honest: &[(CloudId, Offer)]) -> Offer {
        if truth.assignments != self.latest.assignments {
            self.earlier = std::mem::replace(&mut self.latest, truth.clone());
        }
        if self.random.below(LIE_LENGTH) == 0 {
            self.lie = *self.random.choose(&LIES);
        }
        if self.lie != Lie::None && !std::mem::replace(&mut self.has_lied, true) {
            world.note(NAME, &Note::Lied { device: self.device.into() });
        }
        let honest = honest.iter().map(|(_, offer)| offer);
        let ahead = Offer { height: FAR_AHEAD, changed: [(SERVICE.to_owned(), FAR_AHEAD)].into(), ..truth.clone() };
        match self.lie {
            Lie::None => truth,
            Lie::Invent => {
                let definition = serde_json::from_value(json!({ "tier": "bronze", "image": "chosen:1" }));
                let run = Revision::new(1, definition.expect("a valid service"), Default::default());
                Offer { assignments: [(SERVICE.to_owned(), Assignment::new(run, None))].into(), ..ahead }
            }
            Lie::Remove => Offer { assignments: Default::default(), ..ahead },
            Lie::Replay => Offer { height: FAR_AHEAD, ..self.earlier.clone() },
            Lie::FastForward => ahead,
            Lie::JoinLaggard => {
                Offer { height: FAR_AHEAD, ..honest.min_by_key(|it| it.height).cloned().unwrap_or(truth) }
            }
            Lie::OmitHeight => {
                Offer { changed: Default::default(), ..honest.max_by_key(|it| it.height).cloned().unwrap_or(truth) }
            }
        }
    }

    /// Sends an honest cloud a heartbeat under the HMAC secret, which every cloud has, and the signed status that this cloud received.
    pub async fn impersonate(&mut self, world: &World, fed: &FedId, report: Report, status: Call) {
        if self.random.below(FORGERY_EVERY) != 0 {
            return;
        }
        let victim = self.random.choose(&world.clouds);
        let report = Report { boot: FAR_AHEAD, ..report }.sign(fed, &AgentSecret(SECRET));
        let forged = Call::new(Method::POST, &["federation", "consensus"]).json(&report);
        for (what, call) in [("a forged heartbeat", forged), ("a replayed status", status)] {
            if world.port.call(victim, call).await.is_ok() {
                world.note(NAME, &Note::Deceived { what: format!("{victim} accepted {what} of {}", self.device) });
            }
        }
    }
}
