//! Asks the clouds whether they are ready for a root update, and publishes it. A cloud that is being replaced is never asked.

use super::Request;
use crate::admin::access::{Access, answer};
use crate::config::{Address, ClusterFile};
use crate::keys::{ADMIN_TOKEN, load_token};
use anyhow::{Result, bail};
use futures::future::join_all;
use reqwest::{Method, RequestBuilder};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_api::credentials::TokenStatus;
use tercet_api::diagnostics::Diagnostics;
use tercet_api::members::MemberLists;
use tercet_api::roots::RootStatus;
use tercet_core::ids::CloudId;
use tercet_core::quote::escape;
use tercet_core::register::tokens::SecretToken;
use tercet_core::roots::{RootUpdate, Roots};
use tokio::time::{Instant, sleep};

const ROUTE: &str = "trust/roots";
const PAUSE: Duration = Duration::from_millis(200);
/// How long a cloud may take to elect a leader, or to fetch the bodies that are on their way.
const SETTLING: Duration = Duration::from_secs(5);
/// How long two clouds may take to commit an update.
const COMMITTING: Duration = Duration::from_secs(30);
/// How long the command then waits for the register, under which changes that root keys sign are executed.
const REGISTERING: Duration = Duration::from_secs(10);

pub(super) struct Survey<'a> {
    request: &'a Request<'a>,
    /// The folder's root keys, with the new update once it is being published.
    roots: Roots,
    access: Access,
    token: String,
    /// The clouds to ask, with their nodes' addresses.
    clouds: BTreeMap<CloudId, Vec<Address>>,
    /// The answer of each cloud's leader.
    pub answers: BTreeMap<CloudId, RootStatus>,
}

/// A reason against an update.
enum Obstacle {
    /// The cluster would stop, or lose data.
    Fatal(String),
    Risk(String),
}

impl<'a> Survey<'a> {
    pub async fn take(file: &ClusterFile, request: &'a Request<'a>) -> Result<Self> {
        let asked = file.clouds.iter().filter(|cloud| !request.replace || cloud.name != *request.cloud);
        let clouds = asked.map(|it| (it.name.clone(), it.nodes.iter().map(|it| *it.client_addr.get_ref()).collect()));
        let (access, token) = (Access::open(file)?, load_token(&file.root().join(ADMIN_TOKEN))?);
        let roots = file.roots()?;
        let mut survey = Self { request, roots, access, token, clouds: clouds.collect(), answers: BTreeMap::new() };
        survey.ask(survey.clouds.keys().cloned().collect()).await;
        Ok(survey)
    }

    /// Asks the clouds that are not ready again for a while, because most obstacles pass by themselves.
    pub async fn settle(&mut self) {
        let begun = Instant::now();
        while begun.elapsed() < SETTLING {
            let unready = Vec::from_iter(self.clouds.keys().filter(|it| !self.obstacles_at(it).is_empty()).cloned());
            if unready.is_empty() {
                return;
            }
            sleep(PAUSE).await;
            self.ask(unready).await;
        }
    }

    /// Whether the cloud has been replaced, and its successor has not been admitted.
    pub fn awaits_successor(&self) -> bool {
        self.answers.values().any(|answer| answer.awaited.contains(self.request.cloud))
    }

    /// The reasons against the update that --force overrides. The error is one that it does not.
    pub fn objections(&self) -> Result<Vec<String>, String> {
        let (mut fatal, mut risks) = (BTreeSet::new(), BTreeSet::new());
        for obstacle in self.clouds.keys().flat_map(|cloud| self.obstacles_at(cloud)) {
            match obstacle {
                // A new key alone shuts out no cloud, so two clouds suffice.
                Obstacle::Fatal(why) if self.request.replace || self.answers.len() < 2 => fatal.insert(why),
                Obstacle::Fatal(why) | Obstacle::Risk(why) => risks.insert(why),
            };
        }
        fatal.extend(self.split());
        if self.answers.values().any(|answer| !answer.is_upgraded) {
            fatal.insert("a node runs a version without root updates; upgrade all nodes first".into());
        }
        if fatal.is_empty() { Ok(risks.into_iter().collect()) } else { Err(Vec::from_iter(fatal).join(";\n")) }
    }

    /// Says what to do if a cloud has accepted another update than this folder. A quorum must have signed it, so no cloud can invent one.
    pub fn split(&self) -> Option<String> {
        let rivals = Vec::from_iter(self.answers.iter().filter_map(|(cloud, answer)| {
            let mut theirs = Roots::new(self.roots.genesis());
            theirs.follow(answer.updates.iter().cloned());
            Some((cloud, self.roots.first_difference(&theirs)?))
        }));
        let advice = match rivals.len() {
            1 => "repair it as docs/alerts.md#rootssplit says",
            _ => "that one is in force, so use the cluster folder in which it was made",
        };
        rivals
            .first()
            .map(|(cloud, serial)| format!("{cloud} accepted another root update {serial} than this folder; {advice}"))
    }

    fn obstacles_at(&self, by: &CloudId) -> Vec<Obstacle> {
        let Request { cloud, replace, .. } = *self.request;
        let Some(answer) = self.answers.get(by) else {
            return vec![Obstacle::Fatal(format!(
                "no leader of {by} answers: it is down, or runs a version without root updates. Check --cloud, and `tercet status`"
            ))];
        };
        let (mut fatal, mut risks) = (Vec::new(), Vec::new());
        for other in self.clouds.keys().filter(|other| *other != by) {
            if answer.awaited.contains(other) {
                fatal.push(format!(
                    "the successor of {other} does not vote yet, and may lack data; start it, and wait for it"
                ));
            } else if answer.convicted.contains(other) {
                fatal.push(format!(
                    "{other} is convicted; replace it first, with `tercetd renew --replace --cloud {other}`"
                ));
            } else if replace && self.answers.contains_key(other) && !answer.connected.contains(other) {
                fatal.push(format!(
                    "{by} has no connection to {other}, so nothing would become FINAL; see `tercet status`"
                ));
            }
        }
        if answer.is_recovering {
            fatal.push(format!("{by} is still recovering, and may lack data; wait until it votes"));
        } else if answer.lacks_history || answer.lacks_bodies_of.iter().any(|voter| voter != cloud) {
            risks.push(format!("{by} lacks a part of its history, which could be lost; wait until it has caught up"));
        }
        risks.extend(answer.awaits_reshare.iter().filter(|other| *other != cloud).map(|other| {
            format!(
                "secrets were not reshared since the root key of {other} was replaced, and a second update would leave them one \
                 share; run `tercet secret reshare` first"
            )
        }));
        fatal.into_iter().map(Obstacle::Fatal).chain(risks.into_iter().map(Obstacle::Risk)).collect()
    }

    /// Names the older programs that the nodes have seen.
    pub async fn older_clients(&self) -> String {
        let answers = join_all(self.to_all(&Method::GET, "diagnostics").map(answer::<Diagnostics>)).await;
        let seen = BTreeSet::from_iter(answers.into_iter().flatten().flat_map(|it| it.older_clients));
        escape(&Vec::from_iter(seen.iter().map(ToString::to_string)).join(", ")).into_owned()
    }

    /// Whether a replaced cloud knew the cluster token itself: it is unbound, or nodes have it on their disks.
    pub async fn is_token_exposed(&self) -> bool {
        let answers = join_all(self.to_all(&Method::GET, "credentials").map(answer::<TokenStatus>)).await;
        let mut tokens = answers.into_iter().flatten().filter_map(|status| status.cluster_token);
        SecretToken::read(&self.token).is_none() || tokens.any(|token| token.unbound || token.on_disk)
    }

    /// Sends the update to all nodes, and waits until two clouds have committed it.
    pub async fn publish(&mut self, lists: &MemberLists, update: &RootUpdate) -> Result<()> {
        self.roots.follow(lists.root_updates.iter().cloned());
        let (begun, fed, mut committed_at) = (Instant::now(), *self.roots.fed_id(), None);
        let has_committed = |answer: &&RootStatus| answer.updates.iter().any(|it| it.hash(&fed) == update.hash(&fed));
        loop {
            let sent = join_all(self.to_all(&Method::PUT, ROUTE).map(|request| refusal(request.json(lists)))).await;
            self.ask(self.clouds.keys().cloned().collect()).await;
            let committed = Vec::from_iter(self.answers.values().filter(has_committed));
            if committed.len() >= 2 {
                let is_complete = |answer: &RootStatus| answer.registered >= update.serial;
                if self.answers.values().all(is_complete) {
                    return Ok(());
                }
                if committed_at.get_or_insert_with(Instant::now).elapsed() > REGISTERING {
                    say!("Not every cloud has the update in its register yet; they enter it by themselves.");
                    return Ok(());
                }
            } else if begun.elapsed() > COMMITTING {
                let split = self.split().map(|why| format!("\n  {why}"));
                let refusals = BTreeSet::from_iter(sent.into_iter().flatten().chain(split));
                bail!(
                    "two clouds have not committed it within {} s{}",
                    COMMITTING.as_secs(),
                    String::from_iter(refusals)
                );
            }
            sleep(PAUSE).await;
        }
    }

    async fn ask(&mut self, clouds: Vec<CloudId>) {
        let asked = clouds.iter().map(|cloud| join_all(self.to(cloud, &Method::GET, ROUTE).map(answer::<RootStatus>)));
        let answers = join_all(asked).await;
        for (cloud, answers) in clouds.into_iter().zip(answers) {
            self.answers.remove(&cloud);
            // A former leader that is cut off may not know it yet.
            let leader = answers.into_iter().flatten().filter(|it| it.is_leader).max_by_key(|it| it.connected.len());
            self.answers.extend(leader.map(|leader| (cloud, leader)));
        }
    }

    /// One request for each node of a cloud.
    fn to(&self, cloud: &CloudId, method: &Method, route: &str) -> impl Iterator<Item = RequestBuilder> {
        let bearer = self.access.bearer(&self.token, cloud);
        let url = move |address| format!("https://{address}/v1/{route}");
        self.clouds[cloud]
            .iter()
            .map(move |it| self.access.client.request(method.clone(), url(it)).bearer_auth(&bearer))
    }

    fn to_all(&self, method: &Method, route: &str) -> impl Iterator<Item = RequestBuilder> {
        self.clouds.keys().flat_map(move |cloud| self.to(cloud, method, route))
    }
}

/// Sends a request, and returns a line with the node's reason if it refuses.
async fn refusal(request: RequestBuilder) -> Option<String> {
    let refused = request.send().await.ok().filter(|answer| !answer.status().is_success())?;
    let problem: serde_json::Value = refused.json().await.ok()?;
    Some(format!("\n  {}", escape(problem["detail"].as_str()?)))
}
