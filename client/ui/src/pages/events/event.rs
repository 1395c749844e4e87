//! One event: its level, each cloud's vote and decision, its contents, and its certificate and bundle as files.

use super::{href, level_badges, look_up, lookup, outcome_badges};
use crate::health::State;
use crate::prelude::*;
use crate::view::EVERY;
use serde_json::Value;
use std::collections::BTreeSet;
use tercet::confirmers::EventAnswer;
use tercet::exports::Proof;
use tercet::lookup::Term;
use tercet_api::events::{Envelope, Event, EventVote, is_final, level_name};
use tercet_api::reason::Reason;
use tercet_core::accounts::AccountId;
use tercet_core::confirmers::SignedDecision;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::time::WallMillis;
use tercet_core::transparency::Verdict;

pub async fn page(view: &View, tenant: &TenantId, id: &str) -> Result<Page, Failure> {
    let source = view.exact("source").unwrap_or_default();
    let key = EventKey::new(source, id).map_err(Failure::invalid)?;
    if let Some(what) = view.param("download") {
        return download(view, tenant, &key, what).await;
    }
    let owned = (tenant.clone(), key);
    let fetch = move |cloud: OneCloud| {
        let (tenant, key) = owned.clone();
        async move { cloud.event_with_confirmation(&tenant, &key).await }
    };
    let reads = view.read(format!("event {tenant} {source:?} {id:?}"), EVERY, fetch).await;
    let page = |body| Page::new(id, body).parent("Events", Href::to("events").with("tenant", tenant));
    if reads.is_refused("unknown_event") {
        if let Some(refusal) = reads.best().err().filter(|_| reads.refusal_reason() == Some(Reason::Erased)) {
            return Ok(page(notice(Tone::Muted, prose(refusal.message.trim_start_matches("unknown_event: ")))));
        }
        if source.is_empty()
            && let Some(found) = lookup::if_any(view, tenant, Term::Id(id.to_owned())).await
        {
            return Ok(page(html! { (look_up(&view.tenants().await, tenant, id, source)) (found) }));
        }
        let with = if source.is_empty() { "and no source" } else { "and source" };
        let missing = format!("No cloud has an event with this id {with}. It appears here as soon as one accepts it.");
        return Ok(page(html! { (look_up(&view.tenants().await, tenant, id, source)) (none(missing)) }));
    }
    let answer = reads.best_by(|answer| {
        let decided = reads.support(answer, |it| it.confirmation.clone());
        (reads.support(answer, |it| (it.event.level, it.event.content_hash)), decided)
    })?;
    let event = &answer.event;
    view.compare(&format!("event {id} of {tenant}"), &reads, |EventAnswer { event, .. }| {
        let content = event.content_hash.map(|hash| format!(" with content {:.12}", hash.to_string()));
        format!("{}{}", level_name(event.level), content.unwrap_or_default())
    });
    let file = |what: &str| href(tenant, id, source).with("download", what);
    let files = html! {
        @if is_final(event.level) {
            a.button href=(file("certificate")) { "Download certificate" }
            a.button href=(file("bundle")) { "Download audit bundle" }
        }
    };
    let body = html! {
        (warnings(tenant, &answer))
        (card_with("Level", html! { span #level { (outcome_badges(event.level, event.marks, answer.sequel.rejected)) } }, steps(event.level)))
        (card("Votes", votes(view, event, &reads)))
        @if let Some(decisions) = decisions(view, &answer, &reads) { (card("Decisions", decisions)) }
        @for (index, envelope) in event.contents.iter().enumerate() {
            @let title = if event.contents.len() == 1 { "Content".to_owned() } else { format!("Content {}", index + 1) };
            (card(title, content(view, envelope)))
        }
    };
    Ok(page(body).lead(format!("An event of the tenant {tenant}.")).actions(files))
}

fn rank(level: Level) -> usize {
    match level {
        Level::Pending | Level::Quarantined => 0,
        Level::Final => 1,
        Level::Sealed => 2,
    }
}

fn steps(level: Level) -> Html {
    let steps = [
        ("Accepted", "A cloud has stored it."),
        ("FINAL", "Two clouds have confirmed it."),
        ("SEALED", "The third has checked their votes."),
    ];
    html! {
        ol.steps {
            @for (index, (step, meaning)) in steps.into_iter().enumerate() {
                @if index <= rank(level) { li.ok { b { (step) } span.muted.small { (meaning) } } }
                @else { li.neutral { b { (step) } span.muted.small { "Not reached." } } }
            }
        }
    }
}

fn warnings(tenant: &TenantId, EventAnswer { event, sequel, .. }: &EventAnswer) -> Html {
    html! {
        @for key in &sequel.corrected_by {
            (notice(Tone::Info, html! { "Corrected by " (link(href(tenant, key.id(), key.source()), key.id())) "." }))
        }
        @if sequel.has_erased_correction { (notice(Tone::Info, "Corrected by an event that is erased.")) }
        @if sequel.withdrawn { (notice(Tone::Info, "Its submitter has withdrawn it.")) }
        @if event.marks.conflict {
            (notice(Tone::Bad, prose("Two different contents are FINAL, because a cloud lied. Choose one with `tercet event decide`.")))
        } @else if sequel.rejected {
            (notice(Tone::Muted, "It was rejected, and will never count."))
        } @else if event.level == Level::Quarantined {
            (notice(Tone::Bad, prose("The clouds voted for different contents; see `tercet event contents`.")))
        }
        @if event.marks.review {
            (notice(Tone::Warn, html! {
                "Its level rests on the vote of a cloud that is proven to lie. "
                (link(Href::to("events").with("tab", "evidence"), "See the evidence"))
            }))
        }
    }
}

/// One row for each vote, and one for each cloud that has none.
fn votes(view: &View, event: &Event, reads: &Reads<EventAnswer>) -> Html {
    let row = |cloud: &CloudId, vote: Option<&EventVote>, own: Option<&Event>| {
        html! {
            tr {
                th scope="row" {
                    (cloud.as_str())
                    @if view.state_of(cloud) == Some(State::Convicted) { " " (badge(Tone::Bad, "convicted")) }
                }
                @if let Some(vote) = vote {
                    td { (verdict(vote)) }
                    td { @if let Some(content) = vote.content_hash { (hash(content)) } }
                    td.nowrap {
                        @if vote.audited_by.is_empty() { span.muted { "nobody yet" } }
                        (vote.audited_by.iter().map(CloudId::as_str).collect::<Vec<_>>().join(", "))
                    }
                    td.num { (number(vote.index)) }
                } @else { td colspan="3" { span.dot.neutral { "no vote yet" } } td.num {} }
                td.nowrap {
                    @match own {
                        Some(own) => (level_badges(own.level, own.marks)),
                        None if reads.refusal_of(cloud).is_some() => span.muted { "does not have it" },
                        None => span.muted { "no answer" },
                    }
                }
            }
        }
    };
    let rows = html! {
        @for (cloud, own) in reads.each() {
            @let own = own.map(|own| &own.event);
            @let votes: Vec<_> = event.votes.iter().filter(|vote| vote.cloud == *cloud).collect();
            @if votes.is_empty() { (row(cloud, None, own)) }
            @for vote in votes { (row(cloud, Some(vote), own)) }
        }
    };
    table("Votes", &["Cloud", "Vote", "Content hash", "Audited by", ">Log index", "Level at this cloud"], rows)
}

/// Who has decided for each cloud, in a tenant with confirmers.
fn decisions(view: &View, answer: &EventAnswer, reads: &Reads<EventAnswer>) -> Option<Html> {
    let confirmation = answer.confirmation.as_ref()?;
    let confirmers = confirmation.confirmers.as_ref()?;
    let is_agreed = |signed: &SignedDecision| {
        let holds = |other: &EventAnswer| other.confirmation.iter().any(|it| it.decisions.contains(signed));
        view.app.reader.is_quorum(reads.credible_by_cloud().filter(|(_, other)| holds(other)).map(|(cloud, _)| cloud))
    };
    let backs = |SignedDecision { decision, .. }: &SignedDecision, vote: &EventVote| {
        (&decision.cloud, decision.verdict.into(), Some(decision.content_hash))
            == (&vote.cloud, vote.verdict, vote.content_hash)
    };
    let rows = html! {
        @for cloud in &view.app.clouds {
            @let vote = answer.event.votes.iter().find(|vote| vote.cloud == *cloud);
            tr {
                th scope="row" { (cloud.as_str()) }
                @match vote.map(|vote| (vote, confirmation.decisions.iter().find(|it| backs(it, vote)))) {
                    Some((vote, Some(signed))) => {
                        td { (verdict(vote)) @if !is_agreed(signed) { " " (badge(Tone::Warn, "only one cloud shows it")) } }
                        td { (text(&signed.decision.account)) }
                        td { (view.ago(signed.decision.at)) }
                        td.prose { (text(&signed.decision.reason)) }
                    }
                    Some((_, None)) => td colspan="4" { (badge(Tone::Bad, "voted without a known decision")) },
                    None => {
                        td { span.dot.neutral.nowrap { "none" } }
                        td.muted colspan="3" { (text(confirmers_of(confirmers.get(cloud)))) }
                    }
                }
            }
        }
    };
    Some(table("Decisions", &["Cloud", "Decision", "Confirmer", "When", "Reason"], rows))
}

fn confirmers_of(accounts: Option<&BTreeSet<AccountId>>) -> String {
    let names = Vec::from_iter(accounts.into_iter().flatten().map(AccountId::as_str));
    if names.is_empty() { "no confirmer".into() } else { names.join(" or ") }
}

fn verdict(vote: &EventVote) -> Html {
    html! { @if vote.verdict == Verdict::Confirm { span.dot.ok.nowrap { "confirmed" } } @else { span.dot.bad.nowrap { "rejected" } } }
}

fn content(view: &View, envelope: &Envelope) -> Html {
    let accepted = WallMillis::from_rfc3339(&envelope.created_at)
        .map_or_else(|| text(&envelope.created_at), |time| view.ago(time));
    let superseded =
        envelope.supersedes.iter().map(|key| link(href(&envelope.tenant_id, key.id(), key.source()), key.id()));
    let rows = [
        ("Accepted", html! { (accepted) " by " (envelope.origin_cloud.as_str()) }),
        ("Content type", name(&envelope.content_type)),
        ("Content hash", name(envelope.content_hash)),
        ("Signature", text(if envelope.signature.is_some() { "signed by the tenant" } else { "unsigned" })),
    ];
    let source = (!envelope.source.is_empty()).then(|| ("Source", name(&envelope.source)));
    let rows = source.into_iter().chain(rows).chain(superseded.map(|link| ("Supersedes", link)));
    let attributes = envelope.attributes.iter().map(|(attribute, value)| (name(attribute), text(value)));
    html! {
        (facts(rows.map(|(label, value)| (label.to_html(), value)).chain(attributes)))
        @if let Some(raw) = &envelope.payload {
            @match serde_json::from_str::<Value>(raw.get()) {
                Ok(payload) => (json(&payload)),
                Err(_) => (pre(raw.get())),
            }
        }
        @if let Some(encoded) = &envelope.payload_base64 {
            @match as_text(encoded) {
                Some(text) => (pre(text)),
                None => { p.muted { "A binary payload, in Base64:" } (pre(encoded)) }
            }
        }
    }
}

fn as_text(encoded: &str) -> Option<String> {
    use base64::Engine;
    String::from_utf8(base64::engine::general_purpose::STANDARD.decode(encoded).ok()?).ok()
}

async fn download(view: &View, tenant: &TenantId, key: &EventKey, what: &str) -> Result<Page, Failure> {
    let (extension, proof) = match what {
        "certificate" => ("cert", Proof::Certificate(tenant, key)),
        "bundle" => ("bundle", Proof::Bundle(tenant, key, None)),
        _ => return Err(Failure::not_found("An event has a `certificate` and a `bundle` to download.")),
    };
    let bytes = view.proof(&view.route(), proof).await?;
    Ok(Page::download(&format!("{}.{extension}", key.id()), "application/octet-stream", bytes))
}
