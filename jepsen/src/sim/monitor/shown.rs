//! What the honest clouds have shown of one event during a run, and the invariants that this must satisfy.

use super::Group;
use super::levels::Levels;
use crate::invariants::Broken;
use std::collections::BTreeMap;
use tercet_core::events::Level;
use tercet_core::ids::Hash;

const NEVER_REVERSES: &str = "FINAL never reverses";

#[derive(Default)]
pub struct Shown {
    pub clouds: BTreeMap<Group, AtCloud>,
    /// Each content that was FINAL or SEALED, and the first cloud that showed it so.
    settled: Vec<(Level, Hash, Group)>,
    /// Whether two contents became FINAL, which a Byzantine cloud can cause.
    pub has_conflict: bool,
}

#[derive(Default)]
pub struct AtCloud {
    /// The levels since the cloud's Raft log began.
    levels: Levels,
    /// The highest standing, also from before a loss of state.
    pub highest: Option<Standing>,
}

#[derive(Clone, Copy)]
pub struct Standing {
    pub level: Level,
    pub settled: Option<Hash>,
    pub conflict: bool,
}

impl Shown {
    /// Starts a cloud's log indexes afresh, after it has lost its Raft log.
    pub fn forget_levels(&mut self, cloud: &str) {
        if let Some(at) = self.clouds.get_mut(cloud) {
            at.levels = Levels::default();
        }
    }

    /// Takes the level that a replica showed after it had applied this log index.
    pub fn show_level(&mut self, group: &Group, level: Level, index: u64) -> Vec<Broken> {
        let fell = self.clouds.entry(group.clone()).or_default().levels.show(level, index).err();
        Vec::from_iter(fell.map(|why| (NEVER_REVERSES, why)))
    }

    /// Takes the level, content and conflict mark that a replica showed after it had applied this log index.
    pub fn show(&mut self, group: &Group, now: Standing, index: u64, nobody_lied: impl Fn() -> bool) -> Vec<Broken> {
        let mut broken = self.show_level(group, now.level, index);
        let highest = &mut self.clouds.get_mut(group).expect("it has shown a level").highest;
        if let Some(was) = highest.filter(|was| was.level >= Level::Final) {
            // A renewed cloud may know less for a while, but it neither quarantines what it called FINAL, nor gives that
            // another content without a conflict. Under a liar, QUARANTINED may end in FINAL, so a replica that lags may
            // show it: `Levels` judges that.
            if now.level == Level::Quarantined && nobody_lied() {
                broken.push((NEVER_REVERSES, format!("was {:?} at {group} and is {:?}", was.level, now.level)));
            }
            if now.level >= Level::Final && was.settled != now.settled && !now.conflict && !was.conflict {
                broken.push((NEVER_REVERSES, "changed its content".into()));
            }
        }
        if highest.is_none_or(|was| (was.level, was.conflict) <= (now.level, now.conflict)) {
            *highest = Some(now);
        }
        let Some(content) = now.settled else { return broken };
        for reached in [Level::Final, Level::Sealed].into_iter().filter(|reached| now.level >= *reached) {
            if !self.settled.iter().any(|(level, known, _)| (*level, *known) == (reached, content)) {
                self.settled.push((reached, content, group.clone()));
            }
            let who: Vec<&Group> = self.settled.iter().filter(|it| it.0 == reached).map(|it| &it.2).collect();
            if who.len() > 1 {
                let why = format!("has {} contents, at {who:?}", who.len());
                match reached {
                    Level::Sealed => broken.push(("SEALED never conflicts", why)),
                    _ if nobody_lied() => broken.push(("FINAL conflicts only under a liar", why)),
                    _ => self.has_conflict = true,
                }
            }
        }
        broken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Level::{Final, Quarantined, Sealed};

    /// The invariants that break if these clouds show these levels and contents, each replica lagging behind the last.
    fn broken(order: &[(&str, Level, u8)], nobody_lied: bool) -> (Vec<&'static str>, bool) {
        let (mut shown, mut broken) = (Shown::default(), Vec::new());
        for ((cloud, level, content), index) in order.iter().zip((0..100).rev()) {
            let standing = Standing { level: *level, settled: Some(Hash([*content; 32])), conflict: false };
            broken.extend(shown.show(&(*cloud).to_owned(), standing, index, || nobody_lied));
        }
        (broken.into_iter().map(|(invariant, _)| invariant).collect(), shown.has_conflict)
    }

    #[test]
    fn two_final_contents_need_a_liar_and_two_sealed_ones_are_never_allowed() {
        assert_eq!(broken(&[("aws", Sealed, 1), ("gcp", Final, 1)], true), (vec![], false));
        let finals = [("aws", Final, 1), ("gcp", Final, 2)];
        assert_eq!(broken(&finals, true), (vec!["FINAL conflicts only under a liar"], false));
        assert_eq!(broken(&finals, false), (vec![], true));
        assert_eq!(broken(&[("aws", Sealed, 1), ("gcp", Sealed, 2)], false).0, ["SEALED never conflicts"]);
    }

    #[test]
    fn a_cloud_neither_changes_nor_quarantines_what_it_called_final() {
        assert_eq!(broken(&[("aws", Final, 1), ("aws", Final, 2)], false).0, [NEVER_REVERSES]);
        let quarantined = [("aws", Final, 1), ("aws", Quarantined, 1)];
        assert_eq!(broken(&quarantined, true).0, [NEVER_REVERSES]);
        assert!(broken(&quarantined, false).0.is_empty(), "under a liar, the replica may only lag");
    }
}
