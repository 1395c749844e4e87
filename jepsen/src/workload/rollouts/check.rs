//! The invariants of rollouts. They read only what containers did and what the DNS answered, never the `rollout` object.

use super::{NAME, REPLICAS, TTL_MS};
use crate::history::run::Run;
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// For this long after a container hung, a device may still be carrying out a decision that two clouds made without knowing it.
const UNKNOWN_MS: u64 = 60_000;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    Healthy {
        device: String,
    },
    /// The workload made a healthy container fail.
    Hung {
        device: String,
    },
    /// From now on this standby is out of sync, or none.
    Behind {
        device: Option<String>,
    },
    /// The device stopped its container, as its assignment demanded.
    Stopped {
        device: String,
    },
    /// The device followed the register back, as an honest cloud did. A cloud that forks its log can cause that.
    RolledBack {
        device: String,
    },
    /// The Byzantine cloud gave a device a false answer for the first time.
    Lied {
        device: String,
    },
    /// A lie or a forgery had an effect.
    Deceived {
        what: String,
    },
    /// Every cloud answered with these devices, in requests that began `took_ms` ago.
    Answered {
        devices: BTreeSet<String>,
        took_ms: u64,
    },
    /// The device started a container with the service's volume, or removed it for good.
    Volume {
        device: String,
        is_mounted: bool,
    },
    /// The device lost its disk, with this generation of the volume.
    VolumeLost {
        device: String,
        generation: u32,
    },
    VolumeCreated {
        device: String,
        generation: u32,
        is_excused: bool,
    },
    /// The device's container got the service's role.
    Elected {
        device: String,
    },
    /// An honest cloud answered for the primary's host with these devices.
    PrimaryAnswered {
        devices: BTreeSet<String>,
    },
    /// A device of a replicated service changed to this image, or to none.
    Replaced {
        device: String,
        image: Option<String>,
        was_primary: bool,
    },
    /// The device started a release command. Each version has its own image.
    Releasing {
        device: String,
        image: String,
    },
    /// That command has succeeded.
    Released {
        image: String,
    },
    /// A device started a replica of a version that has a release command.
    Started {
        image: String,
    },
    /// The images of all containers after the last rollout.
    Ended {
        images: Vec<String>,
    },
}

/// The stop of a healthy container that has been in DNS.
struct Stop {
    device: String,
    at_ms: u64,
    answered_ms: u64,
    others_healthy: usize,
    /// The devices whose containers hung shortly before.
    hung: BTreeSet<String>,
    /// Another replica that has long been out of sync.
    behind: Option<String>,
}

pub fn last_replica(run: &Run<'_>) -> Verdict {
    judge_stops(run, |stop| {
        (stop.others_healthy == 0 && stop.hung.is_empty())
            .then(|| format!("{} was stopped at {} ms, when no other replica was healthy", stop.device, stop.at_ms))
    })
}

pub fn ttl(run: &Run<'_>) -> Verdict {
    judge_stops(run, |Stop { device, at_ms, answered_ms, hung, .. }| {
        (*at_ms < answered_ms + TTL_MS && !hung.contains(device)).then(|| {
            format!("{device} was stopped at {at_ms} ms, {} ms after it was in every answer", at_ms - answered_ms)
        })
    })
}

pub fn one_version(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let ended = notes.iter().find_map(|(_, note)| if let Note::Ended { images } = note { Some(images) } else { None });
    let Some(images) = ended else { return Verdict::NotExercised("no rollout ended".into()) };
    match images.len() == REPLICAS && images.iter().all(|image| *image == images[0] && image.starts_with("good")) {
        true => Verdict::Holds,
        false => Verdict::Broken(format!("the last rollout left the containers {images:?}")),
    }
}

pub fn one_cloud(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let deceived =
        notes.iter().find_map(|(_, note)| if let Note::Deceived { what } = note { Some(what) } else { None });
    let has_lied = notes.iter().any(|(_, note)| matches!(note, Note::Lied { .. }));
    deceived.cloned().map_or(Verdict::Holds, Verdict::Broken).if_exercised(has_lied, "no cloud lied to a device")
}

/// No drain of the workload abandons volumes. A forked register can take back the first placement.
pub fn volumes(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let (mut mounted, mut rolled_back) = (BTreeSet::new(), false);
    for (record, note) in notes {
        match note {
            Note::RolledBack { .. } => rolled_back = true,
            Note::Volume { device, is_mounted: false } if !rolled_back => {
                return Verdict::Broken(format!(
                    "{device} gave up its replica with a volume at {} ms",
                    record.time_ms()
                ));
            }
            Note::Volume { device, .. } => drop(mounted.insert(device)),
            _ => {}
        }
    }
    if mounted.len() > REPLICAS && !rolled_back {
        return Verdict::Broken(format!("a replica with a volume moved, so all of {mounted:?} had one"));
    }
    Verdict::Holds.if_exercised(!mounted.is_empty(), "no replica had a volume")
}

pub fn lost_volumes(run: &Run<'_>) -> Verdict {
    let mut lost = BTreeSet::new();
    let verdict = judge_notes(run, |_, note| match note {
        Note::VolumeLost { device, generation } => {
            lost.insert((device, generation));
            None
        }
        Note::VolumeCreated { device, generation, is_excused: false } => lost
            .contains(&(device.clone(), generation))
            .then(|| format!("{device} replaced the lost generation {generation} of its volume by an empty one")),
        _ => None,
    });
    verdict.if_exercised(!lost.is_empty(), "no volume was lost")
}

pub fn primary_route(run: &Run<'_>) -> Verdict {
    let (mut elected, mut was_answered) = (BTreeSet::new(), false);
    let verdict = judge_notes(run, |at_ms, note| match note {
        Note::Elected { device } => {
            elected.insert(device);
            None
        }
        Note::PrimaryAnswered { devices } => {
            was_answered |= !devices.is_empty();
            (devices.len() > 1 || !devices.is_subset(&elected))
                .then(|| format!("the answer at {at_ms} ms was {devices:?}, and the role had been held by {elected:?}"))
        }
        _ => None,
    });
    verdict.if_exercised(was_answered, "no route led to a primary")
}

pub fn majority(run: &Run<'_>) -> Verdict {
    if run.notes::<Note>(NAME).is_ok_and(|notes| !notes.iter().any(|(_, it)| matches!(it, Note::Replaced { .. }))) {
        return Verdict::NotExercised("no service was replicated".into());
    }
    judge_stops(run, |Stop { device, at_ms, others_healthy, hung, behind, .. }| {
        if let Some(behind) = behind.as_ref().filter(|_| hung.is_empty()) {
            return Some(format!("{device} was stopped at {at_ms} ms, when {behind} was out of sync"));
        }
        (*others_healthy <= REPLICAS / 2 && hung.is_empty())
            .then(|| format!("{device} was stopped at {at_ms} ms, when {others_healthy} other replicas were healthy"))
    })
}

pub fn primary_last(run: &Run<'_>) -> Verdict {
    let (mut images, mut excused_until_ms, mut was_updated) = (BTreeMap::new(), 0, false);
    let verdict = judge_notes(run, |at_ms, note| match note {
        Note::Hung { .. } | Note::RolledBack { .. } => {
            excused_until_ms = at_ms + UNKNOWN_MS;
            None
        }
        Note::Replaced { device, image, was_primary } => {
            images.insert(device.clone(), image.clone());
            was_updated |= was_primary;
            (was_primary
                && at_ms >= excused_until_ms
                && images.values().flatten().any(|other| Some(other) != image.as_ref()))
            .then(|| format!("the primary {device} was updated at {at_ms} ms, before a standby: {images:?}"))
        }
        _ => None,
    });
    verdict.if_exercised(was_updated, "no primary was updated")
}

/// Gives each note with its time to `violation`, until that finds one.
fn judge_notes(run: &Run<'_>, mut violation: impl FnMut(u64, Note) -> Option<String>) -> Verdict {
    match run.notes::<Note>(NAME) {
        Err(why) => Verdict::Unknown(why),
        Ok(notes) => {
            let found = notes.into_iter().find_map(|(record, note)| violation(record.time_ms(), note));
            found.map_or(Verdict::Holds, Verdict::Broken)
        }
    }
}

pub fn releases(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let (mut begun, mut succeeded) = (BTreeMap::new(), BTreeSet::new());
    for (_, note) in notes {
        match note {
            Note::Releasing { device, image } => {
                if let Some(first) = begun.insert(image.clone(), device.clone()) {
                    return Verdict::Broken(format!(
                        "the release command of {image} ran on {first}, and again on {device}"
                    ));
                }
            }
            Note::Released { image } => drop(succeeded.insert(image)),
            Note::Started { image } if !succeeded.contains(&image) => {
                return Verdict::Broken(format!(
                    "a replica of {image} started before its release command had succeeded"
                ));
            }
            _ => {}
        }
    }
    Verdict::Holds.if_exercised(!begun.is_empty(), "no release command ran")
}

fn judge_stops(run: &Run<'_>, violation: impl Fn(&Stop) -> Option<String>) -> Verdict {
    match stops(run) {
        Err(why) => Verdict::Unknown(why),
        Ok(stops) => {
            let verdict = stops.iter().find_map(violation).map_or(Verdict::Holds, Verdict::Broken);
            verdict.if_exercised(!stops.is_empty(), "no replica that had served was stopped")
        }
    }
}

fn stops(run: &Run<'_>) -> Result<Vec<Stop>, String> {
    let (mut healthy, mut hung, mut answered) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
    let (mut stops, mut rolled_back, mut behind) = (Vec::new(), None, None::<(String, u64)>);
    for (record, note) in run.notes::<Note>(NAME)? {
        let at_ms = record.time_ms();
        match note {
            Note::Healthy { device } => drop(healthy.insert(device)),
            Note::Hung { device } => {
                healthy.remove(&device);
                hung.insert(device, at_ms);
            }
            Note::Behind { device } => behind = device.map(|device| (device, at_ms)),
            Note::Answered { devices, took_ms } => {
                answered.extend(devices.into_iter().map(|device| (device, at_ms.saturating_sub(took_ms))));
            }
            // The stop was decided on another branch of the register than the DNS answers and the stops before it.
            Note::Stopped { device } if rolled_back.take_if(|it| *it == device).is_some() => {
                healthy.remove(&device);
                answered.remove(&device);
                hung.insert(device, at_ms);
            }
            Note::RolledBack { device } => rolled_back = Some(device),
            Note::Stopped { device } => {
                if let (true, Some(answered_ms)) = (healthy.remove(&device), answered.remove(&device)) {
                    let hung =
                        hung.iter().filter(|(_, at)| at_ms < *at + UNKNOWN_MS).map(|(it, _)| it.clone()).collect();
                    let behind = behind.clone().filter(|(it, since)| *it != device && at_ms >= since + UNKNOWN_MS);
                    let behind = behind.map(|(it, _)| it);
                    stops.push(Stop { device, at_ms, answered_ms, others_healthy: healthy.len(), hung, behind });
                }
            }
            _ => {}
        }
    }
    Ok(stops)
}
