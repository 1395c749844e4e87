//! The proofs that a cloud lied, as the clouds list them, and their download.

use crate::prelude::*;
use crate::view::EVERY;
use std::collections::BTreeMap;
use tercet::evidence::EvidenceSummary;
use tercet::exports::Proof;

pub async fn list(view: &View) -> Result<Html, Failure> {
    let fetch = |cloud: OneCloud| async move { cloud.evidence_list().await };
    let reads = view.read("evidence", EVERY, fetch).await;
    let best = reads.best()?;
    // A cloud that describes evidence differently gets a row of its own.
    let key = |it: &EvidenceSummary| (it.id.clone(), it.cloud.clone(), it.kind.clone());
    let mut held = BTreeMap::<_, (&EvidenceSummary, Vec<&CloudId>)>::new();
    held.extend(best.iter().chain(reads.credible().flatten()).map(|it| (key(it), (it, Vec::new()))));
    for (cloud, list) in reads.each() {
        for evidence in list.into_iter().flatten() {
            held.entry(key(evidence)).and_modify(|(_, holders)| holders.push(cloud));
        }
    }
    let held: Vec<_> = held.into_values().collect();
    let (shown, pager) = view.paged(&held);
    let rows = html! {
        @for (evidence, holders) in shown {
            tr {
                td { (badge(Tone::Bad, text(&evidence.cloud))) }
                td.prose { (meaning(&evidence.kind)) " " span.muted.nowrap { "(" (text(&evidence.kind)) ")" } }
                td.nowrap { (holders.iter().map(|cloud| cloud.as_str()).collect::<Vec<_>>().join(", ")) }
                td { (hash(&evidence.id)) }
                td.num {
                    @let holder = holders.first().map(|cloud| cloud.as_str()).unwrap_or_default();
                    a.button.small href=(Href::to("events").with("evidence", &evidence.id).with("cloud", holder)) { "Download" }
                }
            }
        }
    };
    let list = html! {
        @if shown.is_empty() { (none("No cloud holds evidence of a lie.")) }
        @else {
            (table("Evidence", &["Cloud", "Lie", "Held by", "Id", ""], rows))
            (pager)
            p.muted { (prose("Evidence consists of the cloud's own signatures. Check it offline with `tercet verify FILE --trust trust.json --expect evidence`.")) }
            p.muted { "Evidence stays listed after its cloud is replaced. It does not accuse the successor, which has the same name." }
        }
    };
    Ok(card("Evidence of lies", list))
}

fn meaning(kind: &str) -> &'static str {
    match kind {
        "double-vote" => "It voted twice on one event.",
        "fork-at-size" | "diverging-notes" => "It signed two versions of its log that contradict each other.",
        "fork-at-index" => "It signed two different entries for one place in its log.",
        "double-lease-vote" => "It voted for two holders of one role at once.",
        "double-block" => "It signed two different blocks for one place in the register.",
        _ => "It signed statements that contradict each other.",
    }
}

pub async fn download(view: &View, id: &str) -> Result<Page, Failure> {
    let route = super::listing_cloud(view).map_or_else(|| view.route(), Route::Prefer);
    let bytes = view.proof(&route, Proof::Evidence(id)).await?;
    Ok(Page::download(&format!("{id:.12}.evidence"), "application/octet-stream", bytes))
}
