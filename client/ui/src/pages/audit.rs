//! The Audit page: the snapshots of the audit log, and the state of their anchors in each cloud.

use crate::prelude::*;
use std::collections::BTreeMap;
use tercet::exports::Proof;
use tercet_api::anchors::{AnchorStatus, Anchors};
use tercet_api::snapshots::{SnapshotList, SnapshotView};
use tercet_core::certificate::MEDIA_TYPE;

pub async fn page(view: &View) -> Result<Page, Failure> {
    if let Some(number) = view.parsed::<u64>("certificate")? {
        let certificate = view.proof(&view.route(), Proof::Snapshot(number)).await?;
        return Ok(Page::download(&format!("snapshot-{number}.cert"), MEDIA_TYPE, certificate));
    }
    let latest = Call::get(&["v1", "audit", "snapshots"]).query("limit", ROWS);
    // The cursor is the oldest snapshot of the previous page.
    let older = view.parsed::<u64>("after")?.map_or(latest.clone(), |before| {
        let after = before.saturating_sub(1 + ROWS as u64);
        Call::get(&["v1", "audit", "snapshots"])
            .query("after", after)
            .query("limit", (before.saturating_sub(1) - after).max(1))
    });
    // Each cloud learns of anchors at its own time.
    let decided = |list: &SnapshotList| {
        Vec::from_iter(list.snapshots.iter().map(|it| (it.number, it.digest, it.snapshot.digest(), it.provisional)))
    };
    let (each, list, shown, anchors) = futures::join!(
        view.get::<SnapshotList>(latest.clone()),
        view.agreed_in_part("the snapshots", latest, decided),
        view.agreed_in_part("the snapshots", older, decided),
        view.get::<Anchors>(Call::get(&["v1", "audit", "anchors"])),
    );
    view.compare("the latest snapshot", &each, |list| {
        list.snapshots.last().map_or("none".into(), |it| format!("{} ({:.12})", it.number, it.digest.to_string()))
    });
    let (list, shown) = (list?, shown?);
    let page = |body| {
        Page::new("Audit", body)
            .lead("Snapshots fix the order of all confirmed events. Anchors prove their age to outsiders.")
    };
    let Some(newest) = list.snapshots.last() else {
        return Ok(page(empty("No snapshots yet. The first comes a minute after an event.", "tercet audit snapshot")));
    };
    let anchored = list.snapshots.iter().rev().find(|it| it.anchored_by.is_some());
    let points = Vec::from_iter(list.snapshots.iter().map(|it| (it.snapshot.time.0, it.snapshot.log_size as f64)));
    let next = shown.snapshots.first().filter(|oldest| oldest.number > 1).map(|oldest| oldest.number.to_string());
    let header = ["Snapshot", "Made", ">Events", "Digest", "State", "Anchors", "Download"];
    Ok(page(html! {
        (anchor_problems(&anchors))
        (stats([
            stat("Latest snapshot", number(newest.number), if newest.provisional { "not seen by all clouds yet" } else { "seen by all three clouds" }),
            stat("Made", view.ago(newest.snapshot.time), "by two clouds or more"),
            stat("Events covered", number(newest.snapshot.log_size), "of all tenants"),
            stat("Anchored up to", anchored.map_or("–".into(), |it| number(it.number)), if anchored.is_some() { "and all earlier snapshots" } else { "no recent snapshot has an anchor" }),
        ]))
        .grid {
            @if !anchors.is_refused("forbidden") { (card("Anchors", anchor_table(view, &anchors, newest.number))) }
            @if points.len() > 1 {
                (card("Events in the audit log", line_chart("Events at each snapshot", &[Series { name: "Events".into(), points }], |y| number(y as u64))))
            }
        }
        (card("Snapshots", html! {
            (table("Snapshots", &header, html! { @for snapshot in shown.snapshots.iter().rev() { (row(view, snapshot)) } }))
            (view.pager(next.as_deref()))
        }))
    }))
}

fn row(view: &View, it: &SnapshotView) -> Html {
    html! {
        tr {
            td { (number(it.number)) }
            td.nowrap { (view.ago(it.snapshot.time)) }
            td.num { (number(it.snapshot.log_size)) }
            td { (hash(it.digest)) }
            td { @if it.provisional { (badge(Tone::Warn, "provisional")) } @else { (badge(Tone::Ok, "final")) } }
            td {
                @for method in &it.anchors { (badge(Tone::Info, method)) " " }
                @if it.anchors.is_empty() {
                    span.muted { @if let Some(later) = it.anchored_by { "through snapshot " (later) } @else { "none" } }
                }
            }
            td { a href=(Href::to("audit").with("certificate", it.number)) download { "Certificate" } }
        }
    }
}

/// Each cloud has its own anchors.toml and its own attempts.
fn anchor_problems(reads: &Reads<Anchors>) -> Html {
    html! {
        @for (cloud, anchors) in reads.each().filter_map(|(cloud, anchors)| Some((cloud, anchors?))) {
            @for error in &anchors.errors { (notice(Tone::Bad, text(format!("anchors.toml in {cloud}: {error}")))) }
            @for status in &anchors.anchors {
                @if let Some(why) = status.attempts.iter().find_map(|attempt| attempt.problem.as_ref()) {
                    (notice(Tone::Warn, text(format!("{cloud} cannot anchor with {} and keeps trying: {why}", status.method))))
                }
            }
        }
    }
}

fn anchor_table(view: &View, reads: &Reads<Anchors>, latest: u64) -> Html {
    let mut methods = BTreeMap::<(&str, &CloudId), &AnchorStatus>::new();
    for (cloud, anchors) in reads.credible_by_cloud() {
        methods.extend(anchors.anchors.iter().map(|status| ((status.method.as_str(), cloud), status)));
    }
    if methods.is_empty() {
        return none("No anchor is configured. Name a time-stamping authority or a chain in a cloud's anchors.toml.");
    }
    table(
        "Anchors",
        &["Method", "Cloud", "State", "Every", ">Snapshot", "Proven time"],
        html! {
            @for ((method, cloud), status) in methods {
                @let (receipt, attempts) = (status.receipt.as_ref(), &status.attempts);
                tr {
                    td { (name(method)) }
                    td { (name(cloud.as_str())) }
                    td {
                        @if attempts.iter().any(|attempt| attempt.problem.is_some()) { (badge(Tone::Bad, "failing")) }
                        @else if receipt.is_some_and(|receipt| receipt.snapshot >= latest) { (badge(Tone::Ok, "up to date")) }
                        @else if !attempts.is_empty() { (badge(Tone::Info, "in progress")) }
                        @else { (badge(Tone::Muted, "idle")) }
                    }
                    td { (text(status.every.as_deref().unwrap_or("–"))) }
                    td.num { (receipt.map_or("–".into(), |receipt| number(receipt.snapshot))) }
                    td.nowrap { @if let Some(receipt) = receipt { (view.ago(receipt.time)) } @else { "–" } }
                }
            }
        },
    )
}
