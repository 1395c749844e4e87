//! Decides which signatures of the old root key a root update keeps valid. That key may have leaked, so a signature alone is no reason.
//!
//! A replacement keeps all that either other cloud has accepted, because the successor must account for every old log, and asks the
//! replaced cloud nothing. An update of the key alone keeps what the cloud itself, or both others, report. Neither keeps an
//! epoch on the cloud's word alone, or a signer set or member list without its epoch. A successor could later get that epoch's number,
//! and the old keys would then sign for it.

use super::Request;
use crate::pending;
use crate::renew::former_openings;
use crate::reports::Reports;
use anyhow::Result;
use std::collections::BTreeSet;
use tercet_api::roots::RootStatus;
use tercet_api::unverified::Unverified;
use tercet_core::epochs::{Opening, kept_by_replacement, successor_epoch};
use tercet_core::ids::CloudId;
use tercet_core::members::MemberList;
use tercet_core::roots::{RootUpdate, Roots};
use tercet_core::signature::Signature;
use tercet_core::wire::sha256;
use tercetd_host::config::{ClusterFile, read_json};

/// The most epochs and signer sets that a line of the plan names.
const MAX_NAMED: usize = 20;

pub(super) struct Kept<'a> {
    roots: &'a Roots,
    cloud: &'a CloudId,
    /// The epoch certificates and signer sets to keep.
    pub keys: Vec<Opening>,
    /// Those that are known, and are not kept.
    pub doubted: Vec<Opening>,
    /// The number of accepted signer sets for which a replacement has no room.
    pub surplus: usize,
    pub lists: Vec<MemberList>,
}

impl<'a> Kept<'a> {
    pub fn find(
        file: &ClusterFile,
        roots: &'a Roots,
        &Request { cloud, replace, .. }: &Request<'a>,
        answers: &[Unverified<RootStatus>],
        reports: &Reports,
    ) -> Result<Self> {
        let (fed, root) = (roots.fed_id(), file.root());
        let own = [epochs(file)?, pending::epochs(root, cloud)?, pending::cancelled(root, cloud)?].concat();
        let is_signed = |it: &&Opening| {
            it.cloud == *cloud && !it.is_root_update() && roots.was_signed(cloud, &it.bytes(fed), &it.root_signature)
        };
        let mut reported = Vec::new();
        for answer in answers.iter().filter(|it| !replace || it.cloud() != cloud) {
            let signed = answer.as_ref().verify_with(|it| Ok::<_, ()>(it.accepted_keys.iter().filter(is_signed)));
            reported.extend(signed.into_iter().flatten().map(|it| (answer.cloud(), it)));
        }
        let is_believed = |it: &Opening| {
            let by = BTreeSet::from_iter(reported.iter().filter(|(_, keys)| *keys == it).map(|(by, _)| *by));
            // trust.json takes an epoch from the cloud's own answer, so for a replacement it vouches only for signer sets.
            let is_enough = match replace {
                true => !by.is_empty() || !it.is_epoch(),
                false => by.len() > 1 || (by.contains(cloud) && !it.is_epoch()),
            };
            own.contains(it) || is_enough
        };
        let bundled = former_openings(root)?;
        let known = Vec::from_iter(own.iter().chain(&bundled).filter(is_signed).chain(reported.iter().map(|it| it.1)));
        let numbers =
            BTreeSet::from_iter(known.iter().filter(|it| it.is_epoch() && is_believed(it)).map(|it| it.number));
        let mut kept = Self { roots, cloud, keys: Vec::new(), doubted: Vec::new(), surplus: 0, lists: Vec::new() };
        for it in known {
            let is_kept = is_believed(it) && numbers.contains(&it.epoch_number());
            let into = if is_kept { &mut kept.keys } else { &mut kept.doubted };
            if !into.contains(it) {
                into.push(it.clone());
            }
        }
        if replace {
            let all = std::mem::take(&mut kept.keys);
            kept.keys = kept_by_replacement(&all);
            kept.surplus = all.len() - kept.keys.len();
        } else {
            // The folder has the list that both other clouds report.
            let (lists, reported) = (file.member_lists()?, reports.lists(roots));
            let reported = reported.into_iter().filter(|(by, _)| *by == cloud).map(|(_, list)| list);
            for list in lists.of(cloud).into_iter().chain(reported) {
                let is_valid = list.cloud == *cloud && list.check_under(roots).is_ok();
                if is_valid && numbers.contains(&list.epoch) && !kept.lists.contains(list) {
                    kept.lists.push(list.clone());
                }
            }
        }
        Ok(kept)
    }

    /// The signed bytes of all that is kept.
    pub fn messages(&self) -> impl Iterator<Item = Vec<u8>> {
        let fed = self.roots.fed_id();
        self.keys.iter().map(|it| it.bytes(fed)).chain(self.lists.iter().map(|it| it.bytes(fed)))
    }

    /// The number of a successor's first epoch.
    pub fn next_epoch(&self) -> u32 {
        successor_epoch(self.roots, self.cloud, &self.keys)
    }

    /// Names all that should be valid after an update, and is not. It is empty if the update keeps everything.
    pub fn lacking_in(&self, update: &RootUpdate) -> String {
        let fed = self.roots.fed_id();
        let keys = self.keys.iter().filter(|it| !self.survives(update, &it.bytes(fed), &it.root_signature)).map(name);
        let lists = self.lists.iter().filter(|it| !self.survives(update, &it.bytes(fed), &it.root_signature));
        Vec::from_iter(keys.chain(lists.map(|it| format!("member list {}.{}", it.epoch, it.serial)))).join(", ")
    }

    /// Whether an update leaves out an epoch, without which the successor cannot open. It needs no signer set for that.
    pub fn lacks_epoch_in(&self, update: &RootUpdate) -> bool {
        let mut epochs = self.keys.iter().filter(|it| it.is_epoch());
        epochs.any(|it| !self.survives(update, &it.bytes(self.roots.fed_id()), &it.root_signature))
    }

    fn survives(&self, update: &RootUpdate, message: &[u8], signature: &Signature) -> bool {
        let mut new_keys = self.roots.keys(self.cloud).skip_while(|key| *key != update.key);
        update.kept.contains(&sha256(message))
            || self.roots.keeps(self.cloud, message)
            || new_keys.any(|key| key.verify(message, signature).is_ok())
    }
}

/// The epochs in the folder's openings.json.
pub(super) fn epochs(file: &ClusterFile) -> Result<Vec<Opening>> {
    Ok(read_json(&file.root().join(&file.federation.openings), "the epochs")?)
}

pub(super) fn names(keys: &[Opening]) -> String {
    let more = keys.len().checked_sub(MAX_NAMED).filter(|more| *more > 0).map(|more| format!("and {more} more"));
    Vec::from_iter(keys.iter().take(MAX_NAMED).map(name).chain(more)).join(", ")
}

fn name(keys: &Opening) -> String {
    let set = if keys.is_epoch() { String::new() } else { format!("signer set {} of ", keys.serial()) };
    format!("{set}epoch {}", keys.epoch_number())
}
