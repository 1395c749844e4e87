//! The optimizer's price proposals, and their approval or rejection.

use super::EVERY;
use crate::prelude::*;
use tercet_api::pricing::{PricingOutcome, PricingProposal, PricingProposals};
use tercet_core::billing::Money;
use tercet_core::billing::economics::Outcome;
use tercet_core::billing::pricing::Verdict;
use tercet_economics::figures::{margin, money};

pub async fn section(view: &View) -> Result<Html, Failure> {
    let all = view.read("proposals", EVERY, read).await.best()?;
    if let Some(why) = &all.unavailable {
        return Ok(card("Proposals", none(reported(&format!("No proposals: {why}.")))));
    }
    let mut proposals = Vec::from_iter(
        all.customers.iter().flat_map(|it| it.proposals.iter().map(move |proposal| (&it.customer, proposal))),
    );
    proposals.sort_by_key(|(_, proposal)| outcome(&proposal.before).margin_ppm());
    let (shown, pager) = view.paged(&proposals);
    let rows = html! {
        @for (customer, proposal) in shown {
            tr {
                td { (name(customer)) }
                td.prose { strong { (text(&proposal.change)) } div.muted.small { (text(&proposal.reason)) } }
                td.num { (margins(proposal)) }
                td.num { (profits(proposal)) }
                td { .row.nowrap { (view.action("approve", &[("id", &proposal.id)], "Approve")) (view.action("reject", &[("id", &proposal.id)], "Reject")) } }
            }
        }
    };
    let quiet =
        Vec::from_iter(all.customers.iter().filter(|it| it.automatic.is_some() || it.proposals.is_empty()).take(ROWS));
    let source = html! {
        .row {
            span.muted.small { "from snapshot " (all.snapshot.unwrap_or(0)) ", in " (text(&all.currency)) }
            (badge(if all.auto_pricing { Tone::Info } else { Tone::Muted }, if all.auto_pricing { "automatic pricing is on" } else { "automatic pricing is off" }))
        }
    };
    Ok(html! {
        (card_with("Proposals", source, html! {
            @if proposals.is_empty() { (none("The optimizer proposes no change.")) }
            @else { (table("Proposals", &["Customer", "Proposal", ">Margin", ">Profit in 30 days", ""], rows)) (pager) }
        }))
        @if !quiet.is_empty() {
            (card("No decision needed", table("Customers without a proposal", &["Customer", "Why"], html! {
                @for it in quiet {
                    tr {
                        td { (name(&it.customer)) }
                        td {
                            @if let Some(step) = &it.automatic { div { "The clouds are about to apply: " (text(step)) } }
                            @for note in &it.notes { div.muted { (text(note)) } }
                        }
                    }
                }
            })))
        }
    })
}

async fn read(cloud: OneCloud) -> Reply<PricingProposals> {
    cloud.all_pricing_proposals(None).await
}

fn outcome(it: &PricingOutcome) -> Outcome {
    Outcome::new(it.cost, it.revenue, it.penalty)
}

fn margins(proposal: &PricingProposal) -> String {
    [&proposal.before, &proposal.after].map(|it| margin(&outcome(it))).join(" → ")
}

fn profits(proposal: &PricingProposal) -> String {
    [&proposal.before, &proposal.after].map(|it| money(outcome(it).profit().unwrap_or(Money::ZERO))).join(" → ")
}

pub async fn plan_approve(view: &View) -> Result<Plan, Failure> {
    plan(
        view,
        Verdict::Approved,
        "Approve",
        "A new price starts tomorrow, UTC, and the clouds leave it alone for 30 days.",
    )
    .await
}

pub async fn plan_reject(view: &View) -> Result<Plan, Failure> {
    plan(view, Verdict::Rejected, "Reject", "For 30 days, this customer gets no proposal on this topic.").await
}

async fn plan(view: &View, verdict: Verdict, verb: &'static str, effect: &str) -> Result<Plan, Failure> {
    let decision = view.client().plan_decision(&view.route(), view.required("id")?, verdict).await?;
    let proposal = &decision.proposal;
    let note = html! {
        (facts([
            ("Proposal", text(&proposal.change)),
            ("Reason", text(&proposal.reason)),
            ("Margin", text(margins(proposal))),
            ("Profit in 30 days", text(profits(proposal))),
            ("Assuming", text(&proposal.assuming)),
        ]))
        p { (effect) }
    };
    let mut edits = Vec::new();
    for update in decision.updates {
        edits.push(view.client().edit_of(update).await?);
    }
    let plan = Plan::change(view, format!("{verb} a proposal for {}", decision.customer), verb, edits).await?;
    Ok(plan.note(note).back(Href::to("billing").with("tab", "proposals")))
}
