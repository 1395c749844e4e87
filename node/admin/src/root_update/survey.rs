//! Asks the clouds whether they are ready for a root update, and publishes it. A cloud that is being replaced is never asked.
//!
//! A replacement leaves two clouds, so it needs both, unless one is adopted (`adoption.rs`).
//! A new key alone shuts out no cloud, so what one other cloud says against it is a warning.

use super::Request;
use crate::access::{Access, answer, send};
use crate::renewing;
use crate::reports::{Report, Reports};
use anyhow::{Result, bail};
use futures::future::join_all;
use reqwest::{Method, RequestBuilder};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_api::credentials::TokenStatus;
use tercet_api::members::MemberLists;
use tercet_api::roots::RootStatus;
use tercet_api::unverified::{Unverified, agreed, is_quorum};
use tercet_core::ids::CloudId;
use tercet_core::mutant;
use tercet_core::quote::Command;
use tercet_core::register::tokens::SecretToken;
use tercet_core::roots::{RootUpdate, Roots};
use tercetd_host::config::{Address, ClusterFile};
use tercetd_host::keys::{ADMIN_TOKEN, load_token};
use tokio::time::{Instant, sleep};

const ROUTE: &str = "trust/roots";
const PAUSE: Duration = Duration::from_millis(200);
/// How long a request waits for a node that has already failed to answer this command.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a cloud may take to elect a leader, or to fetch the bodies that are on their way.
const SETTLING: Duration = Duration::from_secs(5);
/// How long two clouds may take to commit an update.
const COMMITTING: Duration = Duration::from_secs(30);
/// How long the command then waits for the register, under which changes that root keys sign are executed.
const REGISTERING: Duration = Duration::from_secs(10);

pub(super) struct Survey<'a> {
    pub request: &'a Request<'a>,
    /// The folder's root keys, with the new update once it is being published.
    pub roots: Roots,
    access: Access,
    token: String,
    /// The clouds to ask, with their nodes' addresses.
    pub clouds: BTreeMap<CloudId, Vec<Address>>,
    /// The nodes that get only [`SILENT_NODE_TIMEOUT`].
    silent: Vec<Address>,
    /// The answer of each cloud's leader.
    pub answers: Vec<Unverified<RootStatus>>,
    /// The clouds against which evidence verifies.
    pub convicted: BTreeSet<CloudId>,
    /// The cloud whose answer alone counts, because the operator adopts its history.
    pub adopted: Option<CloudId>,
}

/// One cloud's reason against an update. Its text is this program's own.
struct Obstacle {
    by: CloudId,
    why: String,
    /// Whether the cluster would stop or lose data if a cloud were replaced.
    is_fatal: bool,
}

/// The reasons against an update.
#[derive(Default)]
pub(super) struct Objections {
    /// Those that --force overrides.
    pub risks: Vec<String>,
    /// Those that one cloud alone gives, and that do not stop the update.
    pub warnings: Vec<String>,
}

impl<'a> Survey<'a> {
    pub async fn take(file: &ClusterFile, request: &'a Request<'a>, reports: &Reports) -> Result<Self> {
        let asked = file.clouds.iter().filter(|cloud| !request.replace || cloud.name != *request.cloud);
        let clouds =
            asked.map(|it| (it.name.clone(), it.nodes.iter().map(|it| it.client_addr.get_ref().clone()).collect()));
        let (access, token) = (Access::open(file)?, load_token(&file.root().join(ADMIN_TOKEN))?);
        let roots = file.roots()?;
        // A replacement shuts out a cloud, so it never rests on a short wait.
        let silent = file.clouds.iter().filter(|_| !request.replace).flat_map(|cloud| reports.of(&cloud.name));
        let silent =
            Vec::from_iter(silent.filter(|(_, report)| matches!(report, Report::Silent)).map(|(node, _)| node));
        let nodes = file.clouds.iter().flat_map(|cloud| &cloud.nodes);
        let silent =
            nodes.filter(|it| silent.contains(&it.id.get_ref())).map(|it| it.client_addr.get_ref().clone()).collect();
        let (clouds, answers, convicted) = (clouds.collect(), Vec::new(), BTreeSet::new());
        let mut survey = Self { request, roots, access, token, clouds, silent, answers, convicted, adopted: None };
        survey.ask(survey.clouds.keys().cloned().collect()).await;
        survey.prove_convictions().await;
        Ok(survey)
    }

    /// Asks the clouds that are not ready again for a while, because most obstacles pass by themselves.
    pub async fn settle(&mut self) {
        let begun = Instant::now();
        while begun.elapsed() < SETTLING {
            let unready = BTreeSet::from_iter(self.obstacles().into_iter().map(|it| it.by));
            if !self.can_object(&unready) {
                return;
            }
            sleep(PAUSE).await;
            self.ask(Vec::from_iter(unready)).await;
        }
    }

    /// Whether these clouds are enough to stop the update. The key's own cloud is, because only it knows all that must stay valid.
    fn can_object<'c>(&self, clouds: impl IntoIterator<Item = &'c CloudId>) -> bool {
        let clouds = Vec::from_iter(clouds);
        clouds.iter().any(|it| self.request.replace || *it == self.request.cloud) || is_quorum(None, clouds)
    }

    /// Whether the cloud has been replaced, and its successor has not been admitted. `None` unless two clouds agree.
    pub fn awaits_successor(&self) -> Option<bool> {
        self.confirmed(|it| it.awaited.contains(self.request.cloud))
    }

    /// Whether both other clouds are connected to the cloud, and count its votes.
    pub fn is_counted(&self) -> bool {
        let cloud = self.request.cloud;
        let counts = |it: &RootStatus| {
            it.connected.contains(cloud) && !it.convicted.contains(cloud) && !it.awaited.contains(cloud)
        };
        self.confirmed(counts) == Some(true)
    }

    /// What two clouds agree on, or what the adopted one says.
    fn confirmed(&self, fact: impl Fn(&RootStatus) -> bool) -> Option<bool> {
        match &self.adopted {
            Some(cloud) => Some(fact(self.answer_of(cloud)?.as_ref().believe("the operator adopts its history"))),
            None => agreed(None, self.answers.iter().map(|answer| answer.as_ref().map(&fact))),
        }
    }

    /// The reasons against the update. The error is one that --force does not override.
    pub fn objections(&self) -> Result<Objections, String> {
        let (obstacles, mut found) = (self.obstacles(), Objections::default());
        let is_strict = self.request.replace || !is_quorum(None, self.answers.iter().map(Unverified::cloud));
        let (mut fatal, mut risks) = (BTreeSet::from_iter(self.split()), BTreeSet::new());
        let counts = self.can_object(obstacles.iter().map(|it| &it.by));
        for Obstacle { by, why, is_fatal } in obstacles {
            match counts {
                true if is_fatal && is_strict => drop(fatal.insert(why)),
                true => drop(risks.insert(why)),
                false if self.answer_of(&by).is_none() => found.warnings.push(why),
                false => found.warnings.push(Unverified::new(&by, why).to_string()),
            }
        }

        if !fatal.is_empty() {
            return Err(Vec::from_iter(fatal).join(";\n"));
        }
        found.risks.extend(risks);
        found.risks.extend(self.needless_adoption());
        Ok(found)
    }

    /// Says what to do if a cloud has accepted another update than this folder. A quorum must have signed it, so no cloud can invent one.
    pub fn split(&self) -> Option<String> {
        let rivals = Vec::from_iter(self.answers.iter().filter_map(|answer| {
            let serial = answer.as_ref().verify_with(|it| {
                let mut theirs = Roots::new(self.roots.genesis());
                theirs.follow(it.updates.iter().cloned());
                self.roots.first_difference(&theirs).ok_or(())
            });
            Some((answer.cloud(), serial.ok()?))
        }));
        let advice = match rivals.len() {
            1 => "repair it as docs/alerts.md#rootssplit says",
            _ => "that one is in force, so use the cluster folder in which it was made",
        };
        rivals
            .first()
            .map(|(cloud, serial)| format!("{cloud} accepted another root update {serial} than this folder; {advice}"))
    }

    pub fn answer_of(&self, cloud: &CloudId) -> Option<&Unverified<RootStatus>> {
        self.answers.iter().find(|it| it.cloud() == cloud)
    }

    fn obstacles(&self) -> Vec<Obstacle> {
        let at = |by: &CloudId| {
            let (by, (fatal, risks)) = (by.clone(), self.obstacles_at(by));
            let all = fatal.into_iter().map(|why| (why, true)).chain(risks.into_iter().map(|why| (why, false)));
            all.map(move |(why, is_fatal)| Obstacle { by: by.clone(), why, is_fatal })
        };
        self.clouds.keys().filter(|by| self.adopted.as_ref().is_none_or(|it| it == *by)).flat_map(at).collect()
    }

    /// A cloud's fatal and other reasons against the update.
    fn obstacles_at(&self, by: &CloudId) -> (Vec<String>, Vec<String>) {
        let Request { cloud, replace, .. } = *self.request;
        let Some(answer) = self.answer_of(by) else {
            // If the cloud that is down is not the one to be replaced, the wrong one may have been named.
            let check = if replace || by == cloud { "Check --cloud, and start" } else { "Start" };
            let why = format!(
                "no leader of {by} answers. {check} it; if it has lost its state, first run `{}`",
                renewing(self.request.config, by)
            );
            return (vec![why], Vec::new());
        };
        let answer =
            answer.as_ref().believe("it only chooses among fixed objections, and `can_object` counts the clouds");
        let (mut fatal, mut risks) = (Vec::new(), Vec::new());
        if self.adopted.is_some() {
            if answer.is_recovering || self.convicted.contains(by) {
                fatal.push(format!(
                    "{by} is convicted or does not vote, so its history cannot be adopted; check --adopt"
                ));
            }
            // A successor counts as convicted until it is admitted.
            let convicted =
                self.clouds.keys().filter(|it| answer.convicted.contains(it) && !answer.awaited.contains(it));
            let running = convicted.filter(|it| answer.connected.contains(it));
            risks.extend(running.map(|other| {
                format!(
                    "{other} is convicted and still runs, so the successor could take its history too; stop its nodes"
                )
            }));
            return (fatal, risks);
        }
        for other in self.clouds.keys().filter(|other| *other != by) {
            if answer.awaited.contains(other) {
                fatal.push(format!(
                    "the successor of {other} does not vote yet, and may lack data; start it, and wait for it"
                ));
            } else if answer.convicted.contains(other) && !self.convicted.contains(other) {
                fatal.push(format!(
                    "{by} does not count the votes of {other}, and shows no valid evidence against it; see `tercet status`"
                ));
            } else if answer.convicted.contains(other) {
                let replace = Command::new("tercetd renew --replace").option("--cloud", other);
                fatal.push(format!("{other} is convicted; replace it first, with `{replace}`"));
            } else if replace && self.answer_of(other).is_some() && !answer.connected.contains(other) {
                fatal.push(format!(
                    "{by} has no connection to {other}, so nothing would become FINAL; see `tercet status`"
                ));
            }
        }
        if answer.is_recovering {
            fatal.push(format!(
                "{by} is still recovering, and may lack data; `tercet status` says what it waits for. It cannot finish unless \
                 {cloud} answers it"
            ));
        } else if lacks_data_beside(answer, cloud) {
            risks.push(format!(
                "{by} lacks a part of its history, which could be lost; let it catch up. If `tercet status` shows no progress, \
                 only {cloud} can have that part, and waiting will not help"
            ));
        }
        let unshared = self.clouds.keys().filter(|other| *other != cloud && answer.awaits_reshare.contains(other));
        risks.extend(unshared.map(|other| {
            format!(
                "secrets were not reshared since the root key of {other} was replaced, and a second update would leave them one \
                 share; run `tercet secret reshare` first"
            )
        }));
        (fatal, risks)
    }

    /// Whether a replaced cloud knew the cluster token itself: it is unbound, or nodes have it on their disks.
    pub async fn is_token_exposed(&self) -> bool {
        let answers = self.get_from_answering::<TokenStatus>("credentials").await.into_iter();
        let mut tokens =
            answers.filter_map(|it| it.believe("a lie only adds the advice to rotate the token")?.cluster_token);
        SecretToken::read(&self.token).is_none() || tokens.any(|token| token.unbound || token.on_disk)
    }

    /// Sends the update to all nodes, and waits until two clouds have committed it, or the adopted one has.
    pub async fn publish(&mut self, lists: &MemberLists, update: &RootUpdate) -> Result<()> {
        self.roots.follow(lists.root_updates.iter().cloned());
        // A node refuses client authorities whose signers this update retires.
        let mut lists = lists.clone();
        lists.client_authorities.take_if(|it| !it.is_signed(&self.roots));
        let lists = &lists;
        let (begun, fed, mut committed_at) = (Instant::now(), *self.roots.fed_id(), None);
        let has_committed = |answer: &RootStatus| answer.updates.iter().any(|it| it.hash(&fed) == update.hash(&fed));
        loop {
            let puts = self.clouds.keys().flat_map(|cloud| {
                self.to(cloud, &Method::PUT, ROUTE).map(move |request| refusal(cloud, request.json(lists)))
            });
            let sent = join_all(puts).await;
            self.ask(self.clouds.keys().cloned().collect()).await;
            if self.confirmed(has_committed) == Some(true) {
                let is_complete = |answer: &Unverified<RootStatus>| {
                    answer.as_ref().believe("a lie only shortens or lengthens a bounded wait").registered
                        >= update.serial
                };
                // The register does not advance while only one cloud votes.
                if self.adopted.is_some() || self.answers.iter().all(is_complete) {
                    return Ok(());
                }
                if committed_at.get_or_insert_with(Instant::now).elapsed() > REGISTERING {
                    say!("Not every cloud has the update in its register yet; they enter it by themselves.");
                    return Ok(());
                }
            } else if begun.elapsed() > COMMITTING {
                let refusals = BTreeSet::from_iter(sent.into_iter().flatten().chain(self.split()));
                bail!(
                    "{} not committed it within {} s{}",
                    self.adopted.as_ref().map_or("two clouds have".into(), |cloud| format!("{cloud} has")),
                    COMMITTING.as_secs(),
                    String::from_iter(refusals.iter().map(|why| format!("\n  {why}")))
                );
            }
            sleep(PAUSE).await;
        }
    }

    async fn ask(&mut self, clouds: Vec<CloudId>) {
        let answers = join_all(clouds.iter().map(|cloud| self.get::<RootStatus>(cloud, ROUTE))).await;
        self.answers.retain(|it| !clouds.contains(it.cloud()));
        for answers in answers {
            let leaders =
                answers.into_iter().filter_map(|it| it.try_map(|it| it.filter(|it| it.is_leader).ok_or(())).ok());
            // A former leader that is cut off may not know it yet.
            self.answers.extend(
                leaders
                    .max_by_key(|it| it.as_ref().believe("it chooses among the answers of one cloud").connected.len()),
            );
        }
    }

    pub async fn get<T: DeserializeOwned>(&self, cloud: &CloudId, route: &str) -> Vec<Unverified<Option<T>>> {
        join_all(self.to(cloud, &Method::GET, route).map(|request| answer(cloud, request))).await
    }

    /// Asks the nodes of the clouds whose leader has answered.
    async fn get_from_answering<T: DeserializeOwned>(&self, route: &str) -> Vec<Unverified<Option<T>>> {
        join_all(self.answers.iter().map(|it| self.get(it.cloud(), route))).await.into_iter().flatten().collect()
    }

    /// One request for each node of a cloud.
    pub fn to(&self, cloud: &CloudId, method: &Method, route: &str) -> impl Iterator<Item = RequestBuilder> {
        let bearer = self.access.bearer(&self.token, cloud);
        let url = move |address| format!("https://{address}/v1/{route}");
        self.clouds[cloud].iter().map(move |it| {
            let request = self.access.client.request(method.clone(), url(it)).bearer_auth(&bearer);
            if self.silent.contains(it) { request.timeout(SILENT_NODE_TIMEOUT) } else { request }
        })
    }
}

/// Whether a cloud lacks logs or bodies of another cloud than `cloud`, which may have named some that do not exist.
fn lacks_data_beside(answer: &RootStatus, cloud: &CloudId) -> bool {
    let names_another = |clouds: &Vec<CloudId>| clouds.iter().any(|it| it != cloud);
    let is_planted = mutant!(ReplacedCloudsHistoryAwaited) && !answer.lacks_history_of.is_empty();
    is_planted || names_another(&answer.lacks_history_of) || names_another(&answer.lacks_bodies_of)
}

/// Sends a request, and returns the node's reason if it refuses.
async fn refusal(cloud: &CloudId, request: RequestBuilder) -> Option<String> {
    let response = send(cloud, request).await;
    let detail = response.try_map(|it| it.ok().filter(|it| !it.status.is_success()).map(|it| it.detail()).ok_or(()));
    Some(detail.ok()?.to_string())
}

#[cfg(test)]
impl<'a> Survey<'a> {
    /// A survey with these answers, which asks no node.
    pub fn of(file: &ClusterFile, request: &'a Request<'a>, answers: Vec<Unverified<RootStatus>>) -> Self {
        let clouds = answers.iter().map(|it| (it.cloud().clone(), Vec::new())).collect();
        let (roots, access) = (file.roots().unwrap(), Access::open(file).unwrap());
        Self {
            request,
            roots,
            access,
            token: String::new(),
            clouds,
            silent: Vec::new(),
            answers,
            convicted: BTreeSet::new(),
            adopted: None,
        }
    }
}
