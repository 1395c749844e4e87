//! The clients' part in a TLS rotation: the nodes get the signed statement from which clients learn the authorities, and say which
//! devices have not followed it.

use super::{Rotate, ask, send};
use crate::access::Access;
use crate::root_keys;
use anyhow::{Result, ensure};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_api::authorities::{ClientAuthorities, fingerprints};
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::ids::CloudId;
use tercet_core::quote::{abridge, inert};
use tercetd_host::config::{ClusterFile, NodeSection};
use tercetd_host::keys::{CLIENT_CA, files, write_private};
use tokio::time::{Instant, sleep};

/// How long devices that are alive get to follow, which takes two heartbeats.
const DEVICES_WAIT: Duration = Duration::from_secs(20);
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The most devices that a message names.
const MAX_NAMED: usize = 100;
/// How many clouds must have no objection to a device, if so many answer.
const WITNESSES: usize = 2;

/// The devices that have not followed, each with whether it is alive.
type Behind = BTreeMap<String, bool>;

pub(super) struct Clients<'a> {
    pub args: &'a Rotate,
    pub file: &'a ClusterFile,
    pub nodes: &'a [(&'a CloudId, &'a NodeSection)],
}

impl Clients<'_> {
    /// Signs the authorities in ca/client.pem, and gives the statement to the nodes. The caller has made sure that the folder is
    /// not an old copy.
    pub async fn announce(&self) -> Result<()> {
        let mut offered = MemberLists::default();
        offered.client_authorities = self.statement()?;
        if offered.client_authorities.is_none() {
            return Ok(());
        }
        let (access, tokens) = (Access::open(self.file)?, self.args.tokens(self.file.root())?);
        let told = self.asked().map(async |(cloud, node)| {
            let Ok(answer) = ask(&access, cloud, node, &tokens).await else { return false };
            let request = access.client.put(format!("https://{}/v1/trust/roots", node.client_addr.get_ref()));
            send(cloud, request.bearer_auth(&answer.bearer).json(&offered)).await.is_ok_and(|it| it.status.is_success())
        });
        if !join_all(told).await.contains(&true) {
            say!(
                "Warning: no node has accepted the signed authorities, so every client needs a copy of ca/client.pem."
            );
        }
        Ok(())
    }

    /// The statement for ca/client.pem. It is stored before any node gets it, so that no serial is used twice.
    fn statement(&self) -> Result<Option<ClientAuthorities>> {
        let (root, roots, mut lists) = (self.file.root(), self.file.roots()?, self.file.member_lists()?);
        let (pem, held) = (files::read(&root.join(CLIENT_CA))?, lists.client_authorities.take());
        let listed = fingerprints(&pem);
        let is_current = |it: &ClientAuthorities| fingerprints(it.pem.as_bytes()) == listed && it.is_signed(&roots);
        if held.as_ref().map_or(listed.len() == 1, is_current) {
            return Ok(held);
        }
        let mut next = ClientAuthorities::after(held.as_ref(), String::from_utf8(pem)?);
        root_keys::sign_with_folder(root, &roots, &mut next, |next, cloud, key| next.sign(roots.fed_id(), cloud, key));
        if !next.is_signed(&roots) {
            say!("Warning: the keys in roots/ are no quorum, so every client needs a copy of ca/client.pem.");
            return Ok(None);
        }
        lists.client_authorities = Some(next);
        write_private(&root.join(LISTS_FILE), &lists.to_file())?;
        Ok(lists.client_authorities)
    }

    /// Fails if `switch` would shut out a device, unless --ignore-devices allows that.
    pub async fn await_devices(&self) -> Result<()> {
        let deadline = Instant::now() + DEVICES_WAIT;
        let behind = loop {
            let behind = not_followed(self.ask_nodes().await?);
            if Instant::now() >= deadline || !behind.iter().flatten().any(|(_, is_alive)| *is_alive) {
                break behind;
            }
            sleep(ASK_EVERY).await;
        };
        let why = match behind {
            None => "no node can tell which devices trust the new authority".to_owned(),
            Some(behind) if behind.is_empty() => return Ok(()),
            Some(behind) => {
                format!("these devices have not shown that they trust the new authority: {}", named(&behind))
            }
        };
        let copy = format!(
            "A device follows by itself if it can write to the folder of its context.toml. For any other, \
             copy {} over the file that `ca` names in that context.toml, usually ca.pem",
            self.file.root().join(CLIENT_CA).display()
        );
        ensure!(
            self.args.ignore_devices,
            "the rotation is paused, and all clients still work, but {why}. {copy}. Then repeat this command. To go on, and \
             shut out every device that lacks the file:\n\n  {}",
            self.args.repeated().words("--ignore-devices")
        );
        say!("Warning: {why}. {copy}.");
        Ok(())
    }

    fn asked(&self) -> impl Iterator<Item = (&CloudId, &NodeSection)> {
        self.nodes.iter().copied().filter(|(_, node)| !self.args.skip.contains(node.id.get_ref()))
    }

    async fn ask_nodes(&self) -> Result<Vec<(CloudId, Behind)>> {
        let (access, tokens) = (Access::open(self.file)?, self.args.tokens(self.file.root())?);
        let answers = self.asked().map(async |(cloud, node)| {
            Some((cloud.clone(), ask(&access, cloud, node, &tokens).await.ok()?.loaded.devices_behind?))
        });
        Ok(join_all(answers).await.into_iter().flatten().collect())
    }
}

/// Combines the nodes' answers; `None` if there are none. A device reports to one node of each cloud, so that node speaks for its
/// cloud. Among three clouds, one can neither hide a device nor hold up the rotation.
fn not_followed(answers: Vec<(CloudId, Behind)>) -> Option<Behind> {
    let clouds = BTreeSet::from_iter(answers.iter().map(|(cloud, _)| cloud));
    let mut all = Behind::new();
    for (device, is_alive) in answers.iter().flat_map(|(_, behind)| behind) {
        let content = answers.iter().filter(|(_, behind)| !behind.contains_key(device)).map(|(cloud, _)| cloud);
        if BTreeSet::from_iter(content).len() < WITNESSES.min(clouds.len()) {
            *all.entry(device.clone()).or_default() |= *is_alive;
        }
    }
    (!clouds.is_empty()).then_some(all)
}

fn named(behind: &Behind) -> String {
    let one = |(device, is_alive): (&String, &bool)| {
        format!("{}{}", inert(&abridge(device.clone())), if *is_alive { "" } else { " (not running)" })
    };
    let more = (behind.len() > MAX_NAMED).then(|| format!("and {} more", behind.len() - MAX_NAMED));
    Vec::from_iter(behind.iter().take(MAX_NAMED).map(one).chain(more)).join(", ")
}

#[cfg(test)]
#[test]
fn one_cloud_neither_hides_a_device_nor_holds_up_the_rotation() {
    let behind = |nodes: &[(&str, &str)]| {
        let answer = |(cloud, devices): &(&str, &str)| {
            (CloudId::new(*cloud).unwrap(), Behind::from_iter(devices.chars().map(|it| (it.to_string(), true))))
        };
        not_followed(nodes.iter().map(answer).collect()).map(|all| all.into_keys().collect::<String>())
    };
    assert_eq!(behind(&[("aws", "a"), ("azure", "a"), ("gcp", "x"), ("gcp", "x")]).unwrap(), "a");
    assert_eq!(behind(&[("aws", "a"), ("aws", ""), ("azure", ""), ("gcp", "a")]).unwrap(), "");
    assert_eq!(behind(&[("aws", "a"), ("gcp", ""), ("gcp", "")]).unwrap(), "a");
    assert_eq!(behind(&[("aws", "a"), ("aws", "")]).unwrap(), "");
    assert_eq!(behind(&[]), None);
}
