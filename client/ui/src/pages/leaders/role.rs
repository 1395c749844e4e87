//! One role: its candidates, each cloud's vote and its history; and the handover.

use super::tenures::{self, Record};
use super::{Role, agents, jobs};
use crate::pages::rights::expect_right;
use crate::prelude::*;
use tercet::leases::{AgentView, Handover, Holder};
use tercet_core::accounts::Right;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::{Asked, Because, Change, What};

pub async fn page(view: &View, role: &Role<'_>) -> Result<Page, Failure> {
    let summary = &role.listed.summary;
    let (reads, timeline, agents) = futures::join!(
        tenures::read(view, role),
        tenures::card_of(view, std::slice::from_ref(role)),
        agents(view, [summary.tenant.clone()].into()),
    );
    let record = tenures::fullest(&reads, role)?;
    let (holder, token) =
        role.holder().map_or(("–", "–".into()), |(holder, token)| (holder.as_str(), number(token)));
    let body = html! {
        @if role.holder == Holder::Unknown {
            (notice(Tone::Warn, "Too few of the clouds that vote on this role answer, or they disagree on its scope, so its holder is unknown."))
        } @else if summary.frozen {
            (notice(Tone::Warn, prose("This role is frozen: if its holder stops, nobody takes over. `tercet role thaw` resumes failover.")))
        } @else if role.lacks_holder() {
            (notice(Tone::Bad, "Nobody holds this role. Start a candidate, or see below why none is ready."))
        }
        (stats([
            stat("Holder", name(holder), summary.preferred_holder.as_ref().map_or("none is preferred".into(), |it| format!("{it} is preferred"))),
            stat("Fencing token", token, "rises with each tenure"),
            stat("Changes of holder", number(record.lease.lease_transitions), "since it was created"),
            stat("Lease", span(summary.lease_duration_ms.into()), format!("scope {}", role.listed.scope)),
        ]))
        (jobs::card_of(view, std::slice::from_ref(role)))
        (timeline)
        .grid {
            (card("Candidates", candidates(view, role, &agents)))
            (card("Votes", votes(&reads)))
        }
        (card("History", history(view, &record)))
    };
    Ok(Page::new(role.id, body).parent("Leaders", "leaders").actions(role.state()))
}

fn candidates(view: &View, role: &Role, agents: &[(TenantId, AgentView)]) -> Html {
    let summary = &role.listed.summary;
    if summary.candidates.is_empty() {
        return none(prose("No live agent is a candidate. A process under `tercet role run` is not listed here."));
    }
    let why = |id: &HolderId| agents.iter().find(|(_, it)| it.agent == *id)?.1.unready.get(&summary.lease);
    table(
        "Candidates in election order",
        &["Agent", "State", ">Epoch", ">Weight", ""],
        html! {
            @for candidate in &summary.candidates {
                @let leads = role.is_holder(&candidate.agent);
                tr {
                    td { (name(candidate.agent.as_str())) }
                    td {
                        @if leads { (badge(Tone::Ok, "leader")) }
                        @else if candidate.ready { (badge(Tone::Info, "ready")) }
                        @else { (badge(Tone::Warn, "not ready")) }
                        @if let Some(why) = why(&candidate.agent) { " " span.muted { (text(why)) } }
                    }
                    td.num { (number(candidate.epoch)) }
                    td.num { (candidate.weight) }
                    td { @if candidate.ready && !leads { (role.handover(view, &candidate.agent)) } }
                }
            }
        },
    )
}

fn votes(reads: &Reads<Record>) -> Html {
    table(
        "The latest vote of each cloud",
        &["Cloud", "State", "For", ">Token"],
        html! {
            @for (cloud, record) in reads.each() {
                @let vote = record.and_then(|record| record.lease.vote.as_ref());
                tr {
                    td { (name(cloud.as_str())) }
                    td {
                        @match (record, vote) {
                            (None, _) => (badge(Tone::Bad, "no answer")),
                            (_, None) => (badge(Tone::Muted, "never voted")),
                            (Some(record), _) if record.lease.holder_identity.is_some() => (badge(Tone::Ok, "valid")),
                            (_, Some(vote)) => (badge(Tone::Warn, if vote.released { "released" } else { "expired" })),
                        }
                    }
                    td { (name(vote.map_or("–", |vote| vote.holder.as_str()))) }
                    td.num { (vote.map_or("–".into(), |vote| number(vote.token))) }
                }
            }
        },
    )
}

fn history(view: &View, record: &Record) -> Html {
    let (changes, pager) = view.paged(&record.changes);
    let rows = html! {
        @for Change { time, by, why, what, .. } in changes {
            @let (tone, event, details) = describe(what, record.lease.lease_duration_ms.into());
            tr {
                td.nowrap { (view.ago(*time)) }
                td { (badge(tone, event)) }
                td.prose { (text(&details)) @if let Some(why) = why { div.muted { (text(why)) } } }
                td { (name(by.as_deref().unwrap_or("–"))) }
            }
        }
    };
    html! { (table("History of the role", &["When", "Event", "Details", "By"], rows)) (pager) }
}

fn describe(what: &What, lease_ms: u64) -> (Tone, &'static str, String) {
    match what {
        What::Created => (Tone::Muted, "created", String::new()),
        What::Changed { preferred, frozen } => {
            let (preferred, frozen) =
                (preferred.as_ref().map_or("nobody", HolderId::as_str), if *frozen { ", frozen" } else { "" });
            (Tone::Muted, "changed", format!("preferred holder: {preferred}{frozen}"))
        }
        What::Acquired { holder, token, because, vacant_ms, .. } => {
            let (vacant_ms, took) = (vacant_ms.unwrap_or(0), format!("{holder} leads with token {token}"));
            match because {
                Because::First => (Tone::Ok, "acquired", took),
                Because::Released => (Tone::Ok, "acquired", format!("{took}, {} after the release", span(vacant_ms))),
                Because::Expired => (
                    Tone::Warn,
                    "failover",
                    format!(
                        "{took}; the previous holder was silent for {}",
                        span(lease_ms.saturating_add(vacant_ms.to_owned()))
                    ),
                ),
            }
        }
        What::Released { holder, to, .. } => (
            Tone::Info,
            "released",
            format!("{holder} released it{}", to.as_ref().map_or(String::new(), |to| format!(" to {to}"))),
        ),
        What::SplitBrain { token, holder, other } => {
            (Tone::Bad, "split brain", format!("{holder} and {other} both showed a grant with token {token}"))
        }
    }
}

pub async fn plan_handover(view: &View) -> Result<Plan, Failure> {
    let id = view.required("name")?.to_owned();
    let parsed = id.split_once('/').and_then(|(tenant, role)| TenantId::new(tenant).ok().zip(LeaseId::new(role).ok()));
    let (tenant, role) = parsed.ok_or_else(|| Failure::invalid("name the role as TENANT/NAME"))?;
    let to = HolderId::new(view.required("to")?).map_err(|error| Failure::invalid(error.to_string()))?;
    expect_right(view, &tenant, Right::TenantAdmin).await?;
    let (client, back) = (view.client().clone(), Href::to("leaders").with("name", &id));
    let planned = Handover::plan(&client, &tenant, &role, &to, false).await?;
    let body = html! {
        (facts([
            ("Role", name(&id)),
            ("Holder now", name(planned.from.as_ref().map_or("nobody", HolderId::as_str))),
            ("Successor", html! { (name(to.as_str())) " " (badge(Tone::Ok, "ready and caught up")) }),
        ]))
        p {
            "The holder releases the role to the successor only, which then leads with a higher fencing token. "
            "If that takes more than a minute, the handover is cancelled."
            @if planned.role.preferred.is_some() { " The successor becomes the preferred holder." }
        }
    };
    let run = move |why: String| async move {
        let why = Some(if why.is_empty() { format!("handover to {to}") } else { why });
        let asked = Asked { by: Some("dashboard".into()), why, ..Asked::default() };
        asked.check().map_err(Failure::invalid)?;
        // The plan may be minutes old.
        let handover = Handover::plan(&client, &tenant, &role, &to, false).await?;
        if handover.from != planned.from {
            return Err(Failure::invalid(format!("role {id} has changed hands since this plan; nothing was changed")));
        }
        let report = handover.run(&client, &asked, Handover::TIMEOUT, std::future::pending()).await;
        let (token, took) = report.result?;
        let mut message =
            format!("{to} now holds {id} with fencing token {token}. It took {}.", span(took.as_millis() as u64));
        for (cloud, preferred, _) in report.not_restored {
            message +=
                &format!(" Cloud {cloud} did not answer and may still prefer {preferred}; see `tercet role prefer`.");
        }
        Ok(message)
    };
    Ok(Plan::new("Hand over a role", body, "Hand over", run).back(back))
}
