//! The Changes page: who changed what, the versions of one object, and rolling it back.

use crate::prelude::*;
use serde_json::Value;
use tercet_api::changes::ChangeLog;
use tercet_api::kinds;
use tercet_api::objects::{MAX_OBJECTS, Objects};
use tercet_core::register::motion;

/// The most changed fields in one row of the list.
const MAX_FIELDS: usize = 3;
/// The most characters of a value in the list.
const MAX_VALUE_CHARS: usize = 60;
/// The versions of one object on one page.
const VERSIONS: usize = 20;
const ALL_KINDS: &str = "all";

pub async fn page(view: &View) -> Result<Page, Failure> {
    if let Some(name) = view.param("name") {
        return one(view, ObjectId::new(view.required("kind")?, name)).await;
    }
    let kind = view.param("kind").filter(|kind| *kind != ALL_KINDS);
    let by_clouds = view.param("by") == Some("clouds");
    let log = log(view, kind, Some(by_clouds)).await?;
    let rows = html! {
        @for change in &log.changes {
            @let object = &change.object;
            tr id={ "v" (object.version) "-" (object.kind) "-" (object.name) } {
                td {
                    (link(href(&object.kind, &object.name), &object.name))
                    p.muted.small.nowrap { (text(&object.kind)) ", version " (object.version) }
                }
                td.prose {
                    (summary(object, change.previous.as_ref()))
                    @if let Some(why) = &object.why { p.muted.small { (text(why)) } }
                }
                (time_and_author(view, object))
            }
        }
    };
    let list = html! {
        @if !log.changes.is_empty() { (table("Changes", &["Object", "Change", "Time", "By"], rows)) }
        @else if log.next.is_some() { (none("Nothing in this part of the change log matches.")) }
        @else if by_clouds || kind.is_some() || view.param("after").is_some() { (none("No change matches.")) }
        @else { (empty("No changes that you may see.", "tercet apply -f FILE")) }
        (view.pager(log.next.as_deref()))
    };
    let mut kinds: Vec<_> = kinds::all().map(|kind| kind.name).collect();
    kinds.sort_unstable();
    let here = view.here().without("after");
    let filter = html! {
        form.form.inline {
            (here.clone().without("kind").hidden_fields())
            (select("Kind", "kind", [ALL_KINDS].into_iter().chain(kinds), kind.unwrap_or(ALL_KINDS)))
            button.button { "Filter" }
        }
    };
    let body = html! {
        (tabs([("By people", here.clone().without("by"), !by_clouds), ("By the clouds", here.with("by", "clouds"), by_clouds)]))
        (card_with("Latest changes", filter, list))
    };
    Ok(Page::new("Changes", body).lead("Who changed which object, when and why."))
}

/// The page of the change log that `?after=` selects.
pub async fn log(view: &View, kind: Option<&str>, by_clouds: Option<bool>) -> Result<ChangeLog, Failure> {
    let call = Call::get(&["v1", "changes"])
        .query("limit", ROWS)
        .query_unless_empty("kind", kind.unwrap_or_default())
        .query_unless_empty("byClouds", &by_clouds.map(|by| by.to_string()).unwrap_or_default())
        .query_unless_empty("after", view.param("after").unwrap_or_default());
    view.agreed("the change log", call, ChangeLog::clone).await
}

fn href(kind: &str, name: &str) -> Href {
    Href::to("changes").with("kind", kind).with("name", name)
}

fn author(object: &Object) -> &str {
    match object.by.as_ref().map(tercet_core::accounts::AccountId::as_str) {
        None => "root keys",
        Some(motion::BY) => "the clouds",
        Some(account) => account,
    }
}

/// Two cells of a table.
pub fn time_and_author(view: &View, object: &Object) -> Html {
    html! { td { (view.ago(object.time)) } td.nowrap { (text(author(object))) } }
}

/// The first fields that a version changed.
fn summary(object: &Object, previous: Option<&Value>) -> Html {
    let short = |value: &str| match value.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => text(format!("{}…", &value[..end])),
        None => text(value),
    };
    match (previous, &object.spec) {
        (_, None) => badge(Tone::Bad, "deleted"),
        (None, _) => badge(Tone::Ok, "created"),
        (before, after) => {
            let fields = changed_fields(kinds::find(&object.kind), before, after.as_ref());
            html! {
                @for (field, before, after) in fields.iter().take(MAX_FIELDS) {
                    p.mono.edit {
                        (short(field)) " "
                        @if let Some(value) = before { del { (short(value)) } }
                        @if before.is_some() && after.is_some() { " → " }
                        @if let Some(value) = after { ins { (short(value)) } } @else { " removed" }
                    }
                }
                @if fields.len() > MAX_FIELDS { p.muted.small { "and " (plural((fields.len() - MAX_FIELDS) as u64, "more field")) } }
                @if fields.is_empty() { p.muted { "No field differs." } }
            }
        }
    }
}

async fn one(view: &View, id: ObjectId) -> Result<Page, Failure> {
    let page = view.parsed::<usize>("page")?.unwrap_or(1).clamp(1, MAX_OBJECTS / VERSIONS - 1);
    let latest = view.get::<Objects>(Call::get(&["v1", "objects", &id.kind, &id.name, "history"]).query("limit", 1));
    // One version more than is shown tells what the oldest shown one changed.
    let (reads, versions) = futures::join!(latest, view.history(&id.kind, &id.name, page * VERSIONS + 1));
    let latest = |versions: &[Object]| versions.first().map_or(0, |object| object.version);
    view.compare(&id.to_string(), &reads, |history| format!("version {}", latest(&history.objects)));
    let versions = versions?;
    let newer = (page > 1).then(|| ("Newer", view.here().with("page", page - 1)));
    let has_older = versions.len() > page * VERSIONS && (page + 1) * VERSIONS < MAX_OBJECTS;
    let older = has_older.then(|| ("Older", view.here().with("page", page + 1)));
    let body = html! {
        @for (index, object) in versions.iter().enumerate().skip((page - 1) * VERSIONS).take(VERSIONS) {
            @let previous = versions.get(index + 1).and_then(|before| before.spec.as_ref());
            @let aside = html! {
                span.muted { (view.ago(object.time)) " by " (text(author(object))) }
                @if index == 0 { (badge(Tone::Info, "current")) }
                @else if object.spec != versions[0].spec && why_not(&id).is_none() {
                    @let to = object.version.to_string();
                    (view.action("roll-back", &[("kind", &id.kind), ("name", &id.name), ("to", &to)], &format!("Roll back to version {to}")))
                }
            };
            (card_with(format!("Version {}", object.version), aside, html! {
                @if let Some(why) = &object.why { p { (text(why)) } }
                @if object.spec.is_none() { p { (badge(Tone::Bad, "deleted")) } }
                (difference_of(&id.kind, previous, object.spec.as_ref()))
            }))
        }
        (page_links("", newer, older))
    };
    let lead = format!("{}. {}", plural(latest(&versions), "version"), why_not(&id).unwrap_or_default());
    Ok(Page::new(id.to_string(), body).parent("Changes", "changes").lead(lead))
}

/// Why the dashboard does not roll this object back.
fn why_not(id: &ObjectId) -> Option<&'static str> {
    match kinds::find(&id.kind) {
        Some(kind) if kind.is_by_clouds => Some("Only the clouds change it."),
        // The command keeps revoked tokens and removed keys from coming back, and waits for new administrators to take effect.
        Some(kind) if ["account", "administrators"].contains(&kind.name) => {
            Some("To roll it back, use `tercet rollback`.")
        }
        _ => None,
    }
}

pub async fn plan_roll_back(view: &View) -> Result<Plan, Failure> {
    let id = ObjectId::new(view.required("kind")?, view.required("name")?);
    let to = view.parsed::<u64>("to")?.ok_or_else(|| Failure::invalid("`to` is missing."))?;
    if let Some(why) = why_not(&id) {
        return Err(Failure::invalid(why));
    }
    let versions = view.client().agreed_history(&id, MAX_OBJECTS).await?;
    let wanted = versions.iter().find(|object| object.version == to);
    let wanted = wanted.ok_or_else(|| Failure::not_found(format!("{id} has no version {to}.")))?;
    if wanted.spec == versions[0].spec {
        return Err(Failure::invalid(format!("{id} is already as it was in version {to}.")));
    }
    let mut note =
        format!("The spec of version {to} becomes version {}, so the history is kept.", versions[0].version + 1);
    let (title, back) = (format!("Roll back {id} to version {to}"), href(&id.kind, &id.name));
    let (after, kept) = tercet::plan::rolled_back(wanted, &versions)?;
    note.extend(kept.iter().map(|kept| format!(" Note that {kept}.")));
    let edit = Edit::new(id, versions.each().next(), after);
    Ok(Plan::change(view, title, "Roll back", vec![edit]).await?.note(note).back(back))
}
