//! The Leaders page: who holds each role by the votes of all clouds, the recent tenures, and the agents' health.

mod jobs;
mod role;
mod tenures;

pub use role::plan_handover;

use crate::prelude::*;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet::leases::{AgentView, Holder};
use tercet_api::agents::{Agents, ListedLeader};
use tercet_api::jobs::Job;
use tercet_core::agents::{Candidate, Status};
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::time::WallMillis;

const EVERY: Duration = Duration::from_secs(1);
/// Each lane of the timeline and each tenant's agents take a request of their own.
const MAX_LANES: usize = 8;
const MAX_AGENT_TENANTS: usize = 16;
/// How many roles without a holder the notice at the top names.
const NAMED_ROLES: usize = 5;

/// Roles by `TENANT/NAME`, as one cloud lists them.
type Listed = BTreeMap<String, ListedLeader>;

/// One role, from the answers of all clouds.
struct Role<'a> {
    id: &'a str,
    /// The answer of a cloud that names the holder, if any does.
    listed: &'a ListedLeader,
    holder: Holder<'a>,
    /// The record of its periodic job. Such a role needs no holder between its runs.
    job: Option<Job>,
}

pub async fn page(view: &View) -> Result<Page, Failure> {
    let reads = view.read("leaders", EVERY, list).await;
    let best = reads.best()?;
    let mut roles = all_roles(view, &reads, &best);
    if let Some(id) = view.param("name") {
        roles.retain(|role| role.id == id);
        jobs::attach(view, &mut roles).await;
        let role = roles.first();
        return role::page(view, role.ok_or_else(|| Failure::not_found(format!("there is no role {id}")))?).await;
    }
    let page = |body| Page::new("Leaders", body).lead("Who holds each role, and who is ready to take over.");
    if roles.is_empty() {
        return Ok(page(empty(
            "No roles that you may see. A role elects one leader among your processes.",
            "tercet role create primary",
        )));
    }
    jobs::attach(view, &mut roles).await;
    let held = roles.iter().filter(|role| role.holder().is_some()).count();
    let total = held + roles.iter().filter(|role| role.lacks_holder()).count();
    let vacant = Vec::from_iter(roles.iter().filter(|role| role.lacks_holder()).map(|role| role.id).take(NAMED_ROLES));
    let covered = roles.iter().filter(|role| !role.standbys().is_empty()).count();
    roles.retain(|role| view.matches(role.id));
    roles.sort_by_key(|role| (!role.lacks_holder(), !role.listed.summary.frozen));
    let (shown, pager) = view.paged(&roles);
    let tenants = BTreeSet::from_iter(shown.iter().map(|role| role.listed.summary.tenant.clone()));
    let lanes = &shown[..shown.len().min(MAX_LANES)];
    let (agents, timeline) = futures::join!(agents(view, tenants), tenures::card_of(view, lanes));
    let alive = agents.iter().filter(|(_, agent)| agent.status == Status::Alive).count();
    Ok(page(html! {
        @if held < total {
            (notice(Tone::Bad, html! {
                "No holder is confirmed for "
                @for (at, id) in vacant.iter().enumerate() { @if at > 0 { ", " } (link(Href::to("leaders").with("name", id), id)) }
                @if total - held > vacant.len() { " and " (total - held - vacant.len()) " more" } "."
            }))
        }
        (stats([
            stat("Roles held", format!("{held} of {total}"), "by the votes of the clouds"),
            stat("Ready to fail over", format!("{covered} of {total}"), "roles with another ready agent"),
            stat("Agents alive", format!("{alive} of {}", agents.len()), "in the tenants of the roles below"),
        ]))
        (card_with("Roles", view.filter("Filter by role"), html! {
            (table("Roles", &["Role", "State", "Holder", ">Fencing token", "Scope", "Ready to take over", ""], html! {
                @for role in shown { (row(view, role)) }
            }))
            (pager)
        }))
        (jobs::card_of(view, shown))
        (timeline)
        (card("Agents", agent_table(view, &agents)))
    }))
}

/// How many roles have a holder, how many lack one, and how many there are with the jobs between their runs.
pub async fn held(view: &View) -> Result<[u64; 3], Failure> {
    let reads = view.read("leaders", EVERY, list).await;
    let best = reads.best()?;
    let (held, mut others): (Vec<_>, Vec<_>) =
        all_roles(view, &reads, &best).into_iter().partition(|role| role.holder().is_some());
    jobs::attach(view, &mut others).await;
    let lacking = others.iter().filter(|role| role.lacks_holder()).count();
    Ok([held.len(), lacking, held.len() + others.len()].map(|count| count as u64))
}

fn all_roles<'a>(view: &View, reads: &'a Reads<Listed>, best: &'a Listed) -> Vec<Role<'a>> {
    let ids: BTreeSet<&String> = reads.credible().chain([best]).flat_map(Listed::keys).collect();
    let clouds = view.clouds().len();
    ids.into_iter().filter_map(|id| Role::of(id, reads, best, clouds)).collect()
}

async fn list(cloud: OneCloud) -> Reply<Listed> {
    let named = |it: ListedLeader| (format!("{}/{}", it.summary.tenant, it.summary.lease), it);
    Ok(cloud.leaders().await?.map(|leaders| leaders.into_iter().map(named).collect()))
}

impl<'a> Role<'a> {
    /// `last` is used when no cloud has a current answer. It never makes a holder.
    fn of(id: &'a str, reads: &'a Reads<Listed>, last: &'a Listed, clouds: usize) -> Option<Self> {
        let answers = Vec::from_iter(reads.credible().filter_map(|listed| listed.get(id)));
        let support = |it: &ListedLeader| answers.iter().filter(|other| other.scope == it.scope).count();
        let known = answers.iter().rev().copied().max_by_key(|it| support(it)).or(last.get(id))?;
        let ballot = |it: &'a ListedLeader| (&it.scope, it.summary.leader.as_ref().zip(it.summary.fencing_token));
        let ballots = reads.credible_by_cloud().map(|(cloud, listed)| (cloud, listed.get(id).map(ballot)));
        let holder = Holder::among(clouds, &Vec::from_iter(ballots));
        let names_holder = |it: &&ListedLeader| {
            it.scope == known.scope
                && matches!(holder, Holder::Held(_, token) if it.summary.fencing_token == Some(token))
        };
        let listed = answers.iter().copied().find(names_holder).unwrap_or(known);
        reads.name_sources(|all| all.get(id).is_some_and(|own| std::ptr::eq(own, listed)));
        Some(Self { id, listed, holder, job: None })
    }

    fn holder(&self) -> Option<(&HolderId, u64)> {
        if let Holder::Held(holder, token) = self.holder { Some((holder, token)) } else { None }
    }

    fn lacks_holder(&self) -> bool {
        self.holder().is_none() && (self.job.is_none() || self.holder != Holder::Vacant)
    }

    fn is_holder(&self, agent: &HolderId) -> bool {
        self.holder().is_some_and(|(holder, _)| holder == agent)
    }

    /// The ready candidates other than the holder, the best first.
    fn standbys(&self) -> Vec<&Candidate> {
        self.listed.summary.candidates.iter().filter(|it| it.ready && !self.is_holder(&it.agent)).collect()
    }

    fn state(&self) -> Html {
        html! {
            @match self.holder {
                Holder::Held(..) => (badge(Tone::Ok, "held")),
                Holder::Vacant if self.job.is_some() => (badge(Tone::Muted, "between runs")),
                Holder::Vacant => (badge(Tone::Bad, "no holder")),
                _ => (badge(Tone::Warn, "unknown")),
            }
            @if self.listed.summary.frozen { " " (badge(Tone::Warn, "frozen")) }
        }
    }

    fn handover(&self, view: &View, to: &HolderId) -> Html {
        view.action("handover", &[("name", self.id), ("to", to.as_str())], "Hand over")
    }
}

fn row(view: &View, role: &Role) -> Html {
    let standbys = role.standbys();
    html! {
        tr {
            td { (link(Href::to("leaders").with("name", role.id), role.id)) }
            td { (role.state()) }
            @if let Some((holder, token)) = role.holder() {
                td { (name(holder.as_str())) }
                td.num { (number(token)) }
            } @else {
                td.muted { "–" }
                td.num.muted { "–" }
            }
            td.nowrap { (role.listed.scope.to_string()) span.muted { ", " (span(role.listed.summary.lease_duration_ms.into())) " lease" } }
            td {
                @if standbys.is_empty() { span.muted { "no agent" } }
                (name(Vec::from_iter(standbys.iter().map(|it| it.agent.as_str())).join(", ")))
            }
            td { @if let Some(best) = standbys.first() { (role.handover(view, &best.agent)) } }
        }
    }
}

/// The agents of these tenants, those that need attention first.
async fn agents(view: &View, tenants: BTreeSet<TenantId>) -> Vec<(TenantId, AgentView)> {
    let mut reading = Vec::new();
    for tenant in tenants.into_iter().take(MAX_AGENT_TENANTS) {
        reading.push(async move {
            let listed = view.get::<Agents>(Call::get(&["v1", "tenants", tenant.as_str(), "agents"])).await.best();
            Vec::from_iter(listed.iter().flat_map(|it| &it.agents).map(|agent| (tenant.clone(), agent.clone())))
        });
    }
    let mut agents = join_all(reading).await.concat();
    agents.sort_by_key(|(_, it)| {
        (it.status != Status::Stale, it.status == Status::Alive, it.standing.iter().all(|it| it.ready))
    });
    agents
}

fn agent_table(view: &View, agents: &[(TenantId, AgentView)]) -> Html {
    if agents.is_empty() {
        return none(prose("No agents. Only an agent can take part in a handover; `tercet agent create` adds one."));
    }
    let rows = html! {
        @for (tenant, agent) in agents.iter().take(ROWS) {
            tr {
                td { (name(format!("{tenant}/{}", agent.agent))) }
                td {
                    @match agent.status {
                        Status::Alive => (badge(Tone::Ok, "alive")),
                        Status::Stale => (badge(Tone::Bad, "dead")),
                        Status::Silent => (badge(Tone::Warn, "never reported")),
                    }
                }
                td.nowrap {
                    @if let Some(ms) = agent.heard_ms_ago { (view.ago(WallMillis(view.now().0.saturating_sub(ms)))) } @else { "–" }
                }
                td.num { @if agent.witness { "witness" } @else { (agent.weight) } }
                td {
                    @for standing in &agent.standing {
                        div {
                            (name(standing.lease.as_str()))
                            @if !standing.ready { " " (badge(Tone::Warn, "not ready")) }
                            @if let Some(why) = agent.unready.get(&standing.lease) { " " span.muted { (text(why)) } }
                        }
                    }
                }
            }
        }
    };
    html! {
        (table("Agents", &["Agent", "Health", "Last heartbeat", ">Weight", "Reports on"], rows))
        @if agents.len() > ROWS { (none(prose(&format!("{} more are listed by `tercet agent list`.", agents.len() - ROWS)))) }
    }
}
