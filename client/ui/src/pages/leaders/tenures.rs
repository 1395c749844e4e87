//! Turns a role's history into a timeline of tenures, with the gaps between them and their causes.

use super::Role;
use crate::prelude::*;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tercet::leases::LeaseView;
use tercet_core::leases::{Because, Change, What};
use tercet_core::time::WallMillis;

const EVERY: Duration = Duration::from_secs(1);
const MAX_CHANGES: u64 = 200;
const MAX_GAPS: usize = 5;
/// The label of a gap begins with this, and ends with its cause.
const GAP: &str = "no holder: ";
const EXPIRED: &str = "the holder was silent for a whole lease";
const RELEASED: &str = "the holder released the role";
const HOUR_MS: u64 = 3_600_000;
/// The value of `?window=`, its label and its length.
const WINDOWS: [(&str, &str, u64); 4] = [
    ("15m", "15 min", HOUR_MS / 4),
    ("1h", "1 hour", HOUR_MS),
    ("24h", "24 hours", 24 * HOUR_MS),
    ("30d", "30 days", 720 * HOUR_MS),
];
const DEFAULT_WINDOW: usize = 2;

/// One cloud's record of a role.
pub struct Record {
    pub lease: LeaseView,
    /// The newest first.
    pub changes: Vec<Change>,
}

pub async fn read(view: &View, role: &Role<'_>) -> Reads<Record> {
    let (tenant, lease) = (role.listed.summary.tenant.clone(), role.listed.summary.lease.clone());
    let read = move |cloud: OneCloud| {
        let (tenant, lease) = (tenant.clone(), lease.clone());
        async move {
            let changes = cloud.lease_history(&tenant, &lease, MAX_CHANGES).await?;
            let lease = cloud.lease(&tenant, &lease, None, cloud.client().patience()).await?;
            Ok(changes.zip(lease).map(|(changes, lease)| Record { changes, lease }))
        }
    };
    view.read(format!("role {}", role.id), EVERY, read).await
}

/// A cloud that was away has missed tenures, so one that voted for the holder is used, or else one that another cloud agrees with.
pub fn fullest(reads: &Reads<Record>, role: &Role<'_>) -> Result<Arc<Record>, Failure> {
    let token = |record: &Record| record.lease.vote.as_ref().map(|vote| vote.token);
    let held = role.holder().map(|(_, token)| token);
    reads.best_by(|record| (token(record).is_some(), token(record) == held, reads.support(record, token)))
}

pub async fn card_of(view: &View, roles: &[Role<'_>]) -> Html {
    let (now, mut reading) = (view.now().0, Vec::new());
    for role in roles {
        reading.push(read(view, role));
    }
    let mut lanes = Vec::new();
    for (role, reads) in roles.iter().zip(join_all(reading).await) {
        let Ok(record) = fullest(&reads, role) else { continue };
        let lease_ms = record.lease.lease_duration_ms.into();
        let renewed = record.lease.vote.as_ref().and_then(|vote| WallMillis::from_rfc3339(&vote.voted_at));
        // Without a holder now, the last tenure ended one lease after its last renewal.
        let end = renewed
            .filter(|_| role.holder().is_none())
            .map_or(now, |renewed| now.min(renewed.0.saturating_add(lease_ms)));
        let mut spans = spans(&record.changes, lease_ms, end, now);
        // The time between a job's runs is no outage.
        spans.retain(|span| role.job.is_none() || span.tone != Tone::Bad);
        lanes.push(Lane { name: role.id.into(), spans });
    }
    let chosen = WINDOWS.iter().find(|(key, ..)| view.param("window") == Some(key)).unwrap_or(&WINDOWS[DEFAULT_WINDOW]);
    let Some(first) = lanes.iter().flat_map(|lane| &lane.spans).map(|span| span.from).min() else {
        return card("Tenures", none("Nobody has held these roles yet."));
    };
    let from = first.max(now.saturating_sub(chosen.2));
    lanes.iter_mut().for_each(|lane| lane.spans.retain(|span| span.to >= from));
    let windows = tabs(WINDOWS.map(|(key, label, _)| (label, view.here().with("window", key), key == chosen.0)));
    card_with(
        "Tenures",
        windows,
        html! {
            (timeline("Tenures of each role over time", from, now, &lanes))
            p.row.small.muted { span.dot.ok { "held" } span.dot.warn { "holder silent" } span.dot.bad { "no holder" } }
            (gaps(view, &lanes, now))
        },
    )
}

/// The latest times without a holder. Most are too short to read in the timeline.
fn gaps(view: &View, lanes: &[Lane], now: u64) -> Html {
    let spans = lanes.iter().flat_map(|lane| lane.spans.iter().map(move |span| (&lane.name, span)));
    let mut gaps = Vec::from_iter(spans.filter_map(|(role, span)| Some((role, span, span.label.strip_prefix(GAP)?))));
    if gaps.is_empty() {
        return html! {};
    }
    gaps.sort_by_key(|(_, gap, _)| std::cmp::Reverse(gap.to));
    table(
        "The latest gaps",
        &["Latest gaps", "Began", ">Without a holder", "Cause"],
        html! {
            @for (role, gap, cause) in gaps.into_iter().take(MAX_GAPS) {
                tr {
                    td { (name(role)) }
                    td { (view.ago(WallMillis(gap.from))) }
                    td.num.bad[gap.to == now] { (span(gap.to.saturating_sub(gap.from))) @if gap.to == now { " so far" } }
                    td.prose { (cause) }
                }
            }
        },
    )
}

/// `changes` has the newest first. The last tenure lasts until `end`, unless it was released.
fn spans(changes: &[Change], lease_ms: u64, end: u64, now: u64) -> Vec<Span> {
    let mut spans = Vec::new();
    // The tenure that has not ended yet, and the time of the latest release.
    let (mut open, mut released): (Option<Span>, Option<u64>) = (None, None);
    let gap = |from: u64, to: u64, cause: &str| Span { from, to, tone: Tone::Bad, label: format!("{GAP}{cause}") };
    let expire = |spans: &mut Vec<Span>, tenure: Span, expired: u64, until: u64| {
        let expired = expired.max(tenure.from);
        let silent = expired.saturating_sub(lease_ms).max(tenure.from);
        spans.push(Span { to: silent, ..tenure });
        spans.push(Span { from: silent, to: expired, tone: Tone::Warn, label: "holder silent".into() });
        spans.push(gap(expired, until, EXPIRED));
    };
    for change in changes.iter().rev() {
        match &change.what {
            What::Acquired { holder, token, acquired_at: WallMillis(at), because, vacant_ms } => {
                let vacant_since = at.saturating_sub(vacant_ms.unwrap_or(0));
                match (open.take(), released.take()) {
                    (Some(tenure), _) if *because == Because::Expired => expire(&mut spans, tenure, vacant_since, *at),
                    (Some(tenure), _) => {
                        spans.extend([Span { to: vacant_since, ..tenure }, gap(vacant_since, *at, RELEASED)])
                    }
                    (None, since) => spans.extend(since.map(|since| gap(since, *at, RELEASED))),
                }
                open = Some(Span { from: *at, to: now, tone: Tone::Ok, label: format!("{holder}, token {token}") });
            }
            What::Released { .. } => {
                spans.extend(open.take().map(|tenure| Span { to: change.time.0, ..tenure }));
                released = Some(change.time.0);
            }
            _ => {}
        }
    }
    match open {
        Some(tenure) if end < now => expire(&mut spans, tenure, end, now),
        Some(tenure) => spans.push(tenure),
        None => spans.extend(released.map(|since| gap(since, now, RELEASED))),
    }
    // Clocks of different nodes can make a short span end before it begins.
    spans.retain(|span| span.from < span.to);
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::time::Millis;

    fn change(time: u64, what: What) -> Change {
        Change { number: 0, at: Millis(0), time: WallMillis(time), by: None, why: None, what }
    }

    fn acquired(time: u64, holder: &str, token: u64, because: Because, vacant_ms: u64) -> Change {
        let (holder, acquired_at) = (holder.parse().unwrap(), WallMillis(time));
        change(time, What::Acquired { holder, token, acquired_at, because, vacant_ms: Some(vacant_ms) })
    }

    #[test]
    fn each_gap_has_its_cause_and_a_dead_holder_does_not_lead_until_now() {
        let changes = [
            acquired(30_200, "ann", 3, Because::Released, 200),
            change(30_000, What::Released { holder: "bob".parse().unwrap(), token: 2, to: None }),
            acquired(20_000, "bob", 2, Because::Expired, 500),
            acquired(1_000, "ann", 1, Because::First, 0),
        ];
        let shown = |end| {
            Vec::from_iter(
                spans(&changes, 3_000, end, 50_000).iter().map(|it| format!("{}-{} {}", it.from, it.to, it.label)),
            )
        };
        let past = [
            "1000-16500 ann, token 1",
            "16500-19500 holder silent",
            "19500-20000 no holder: the holder was silent for a whole lease",
            "20000-30000 bob, token 2",
            "30000-30200 no holder: the holder released the role",
        ];
        assert_eq!(shown(50_000), [&past[..], &["30200-50000 ann, token 3"]].concat());
        let died = [
            "30200-37000 ann, token 3",
            "37000-40000 holder silent",
            "40000-50000 no holder: the holder was silent for a whole lease",
        ];
        assert_eq!(shown(40_000), [&past[..], &died].concat());
    }
}
