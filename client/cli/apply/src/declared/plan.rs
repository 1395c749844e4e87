//! Computes the plan of a file or command: the current and the desired spec of each object. This module writes nothing.

use super::file::{Entry, Wrong};
use super::kinds;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use tercet::Agreed;
use tercet::plan::spec_of;
use tercet::plan::{Action, Difference, Edit, Losses};
use tercet::terminal::grouped;
use tercet_api::kinds::Spec;
use tercet_api::objects::Object;
use tercet_cli_kit::exit::REFUSED;
use tercet_cli_kit::output::{Colour, paint};
use tercet_core::accounts::ADMINISTRATORS;
use tercet_core::declared::ObjectId;
use tercet_core::sets::SET;

/// How many objects of one kind the text output shows for each action: created, changed and deleted.
const MAX_SHOWN: u64 = 50;

/// An edit, with its source line and the fields that the CLI must generate.
#[derive(Debug, Clone)]
pub struct Step {
    edit: Edit,
    /// The line of the file that asks for this edit.
    pub line: usize,
    /// Fields that are missing in `after`: keys and secrets, which are made when this is applied.
    pub makes: Vec<&'static str>,
    /// Empty until [`Cluster::find_losses`](super::Cluster::find_losses).
    pub losses: Losses,
    /// The fields that pruning unsets, and whose removal counts as a loss.
    pub unset: Vec<String>,
}

impl From<Edit> for Step {
    fn from(edit: Edit) -> Self {
        Self { edit, line: 0, makes: Vec::new(), losses: Losses::default(), unset: Vec::new() }
    }
}

impl Deref for Step {
    type Target = Edit;

    fn deref(&self) -> &Edit {
        &self.edit
    }
}

impl DerefMut for Step {
    fn deref_mut(&mut self) -> &mut Edit {
        &mut self.edit
    }
}

fn counted_as(action: Action) -> &'static str {
    match action {
        Action::Create => "to create",
        Action::Change => "to change",
        Action::Delete => "to delete",
    }
}

/// A step in the JSON output.
#[derive(Debug, Serialize)]
pub struct Shown<'a> {
    kind: &'a str,
    name: &'a str,
    what: Action,
    /// The version that it replaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    replaces: Option<u64>,
    fields: Vec<Difference>,
    /// The keys and secrets that are generated for this step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    makes: Vec<&'static str>,
    causes: Vec<String>,
    /// Those of the causes that lose data or money.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    losses: Vec<String>,
}

impl Step {
    /// Returns the step that an entry of a file asks for, or `None` if nothing changes. An omitted field keeps its
    /// value, or gets its default in a new object.
    pub fn put(entry: &Entry, before: Option<Agreed<Object>>) -> Result<Option<Self>, Wrong> {
        let wrong = |why: String| Wrong::new(entry.line, format!("{}: {why}", entry.id));
        if let (Some(wanted), Some(there)) = (entry.version, &before)
            && wanted != there.version
        {
            return Err(Wrong { code: REFUSED, ..wrong(overtaken(wanted, there) + ", or pass --restore") });
        }
        // Check the name's form here. The clouds check rights first, and would only tell a tenant's administrator that
        // it is forbidden.
        if kinds::is_in_tenant(&entry.id.kind) && !entry.id.name.contains('/') {
            entry.id.in_tenant().map_err(|why| Wrong { code: REFUSED, ..wrong(why) })?;
        }
        // The clouds may have kinds and fields that this program lacks. They have accepted a saved spec once, and judge it again.
        let is_known = tercet_api::kinds::find(&entry.id.kind).is_some();
        let (after, makes) = match (kinds::merged(entry, spec_of(before.as_deref())), &entry.saved) {
            (merged, Some(saved)) if merged.is_err() || !is_known => (saved.spec.clone(), Vec::new()),
            (merged, _) => merged?,
        };
        let step = Self { line: entry.line, makes, ..Edit::new(entry.id.clone(), before, Some(after)).into() };
        Ok(step.changes().then_some(step))
    }

    /// Returns the step from `before` to the spec `after`, or `None` if nothing changes.
    pub fn to(before: Agreed<Object>, after: Option<Spec>) -> Option<Self> {
        let edit = Edit::new(ObjectId::new(&before.kind, &before.name), Some(before), after);
        edit.changes().then(|| edit.into())
    }

    /// Whether this step adds a cluster administrator.
    pub fn names_administrators(&self) -> bool {
        let accounts = |spec: Option<&Spec>| spec.and_then(|spec| spec.get("accounts")?.as_array().cloned());
        let before = accounts(self.held().as_ref()).unwrap_or_default();
        let after = accounts(self.after.as_ref()).unwrap_or_default();
        self.id.kind == ADMINISTRATORS && after.iter().any(|account| !before.contains(account))
    }

    pub fn shown(&self) -> Shown<'_> {
        Shown {
            kind: &self.id.kind,
            name: &self.id.name,
            what: self.action(),
            replaces: self.before.as_ref().map(|before| before.version),
            fields: self.differences(),
            makes: self.makes.clone(),
            causes: self.causes(),
            losses: self.losses.all.clone(),
        }
    }

    fn causes(&self) -> Vec<String> {
        [self.effects(), self.losses.observed.clone()].concat()
    }

    /// Formats the number of a set's members before and after. The plan lists the members themselves separately.
    fn members_text(&self) -> String {
        let count = |spec: &Spec| {
            let by_kind = spec.get("members").and_then(Value::as_object).into_iter().flat_map(Spec::values);
            grouped(by_kind.filter_map(Value::as_array).map(|names| names.len() as u64).sum())
        };
        self.held().iter().chain(&self.after).map(count).collect::<Vec<_>>().join(" -> ")
    }

    /// Formats a step as text: a heading, and a line for each difference and each consequence.
    pub fn text(&self) -> String {
        let (sign, colour) = match self.action() {
            Action::Create => ("+", Colour::Green),
            Action::Change => ("~", Colour::Yellow),
            Action::Delete => ("-", Colour::Red),
        };
        let mut out = paint(colour, &format!("{sign} {}", self.id));
        let mut rows: Vec<(String, String)> = Vec::new();
        if self.id.kind == SET && self.after.is_some() {
            rows.push(("objects".into(), self.members_text()));
        } else if self.after.is_some() {
            rows.extend(self.differences().iter().flat_map(|difference| rows_of(difference, &self.id.kind)));
            rows.extend(self.makes.iter().map(|name| ((*name).to_owned(), "will be generated".to_owned())));
        }
        let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        for (name, value) in rows {
            out += &format!("\n    {name:width$}  {value}");
        }
        for cause in self.causes() {
            let (colour, mark) =
                if self.losses.all.contains(&cause) { (Colour::Red, "  ! ") } else { (Colour::Dim, "    ") };
            out += &format!("\n{mark}{}", paint(colour, &format!("so {cause}")));
        }
        out
    }
}

/// For a list of tables, such as a zone's records, one row for each item that is removed or added.
fn rows_of(difference: &Difference, kind: &str) -> Vec<(String, String)> {
    let tables = |list: &Option<Value>| list.as_ref()?.as_array().filter(|it| it.iter().all(Value::is_object)).cloned();
    let mut rows = Vec::new();
    if let Some((before, after)) = tables(&difference.before).zip(tables(&difference.after)) {
        for (sign, list, other) in [('-', &before, &after), ('+', &after, &before)] {
            let other: std::collections::BTreeSet<String> = other.iter().map(Value::to_string).collect();
            for item in list.iter().filter(|item| !other.contains(&item.to_string())) {
                let (name, value) = kinds::written(kind, &difference.field, &Value::Array(vec![item.clone()]));
                rows.push((name, format!("{sign} {value}")));
            }
        }
    }
    if rows.is_empty() { vec![row_of(difference, kind)] } else { rows }
}

/// Formats a difference as the field's name and its change, in the notation of configuration files.
pub fn row_of(Difference { field, before, after }: &Difference, kind: &str) -> (String, String) {
    let text = |value: &Option<Value>| value.as_ref().map(|value| kinds::written(kind, field, value).1);
    let (name, _) = kinds::written(kind, field, &Value::Null);
    let change = match (text(before), text(after)) {
        (None, Some(after)) => after,
        (Some(before), None) => format!("{before} -> gone"),
        (before, after) => format!("{} -> {}", before.unwrap_or_default(), after.unwrap_or_default()),
    };
    (name, change)
}

/// The error for a file that expects a version which another change has replaced.
fn overtaken(wanted: u64, there: &Object) -> String {
    let who = there.by.as_ref().map_or("root keys", |account| account.as_str());
    let why = there.why.as_ref().map_or_else(String::new, |why| format!(" ({why})"));
    format!(
        "the file expects version {wanted}, but {who} made version {} of it{why}; see `{}`, then update `version`",
        there.version,
        super::command_for("tercet history", &there.kind, &there.name)
    )
}

/// Formats a plan as text, with a summary. Each kind is truncated separately, so that thousands of devices cannot hide
/// a change to an account.
pub fn text(steps: &[Step], unchanged: usize) -> String {
    let (mut out, mut counts) = (Vec::new(), BTreeMap::new());
    for step in steps {
        let count = counts.entry((&step.id.kind, step.action())).or_insert(0);
        *count += 1;
        if *count <= MAX_SHOWN {
            out.push(step.text());
        }
    }
    for ((kind, what), count) in counts.into_iter().filter(|(_, count)| *count > MAX_SHOWN) {
        let more = grouped(count - MAX_SHOWN);
        out.push(format!("... and {more} more of kind {kind} {}; -o json lists all", counted_as(what)));
    }
    out.push(sum(steps, unchanged));
    out.join("\n")
}

/// Formats a plan's summary, such as `2 created, 1 changed` or `nothing to change`.
fn sum(steps: &[Step], unchanged: usize) -> String {
    if steps.is_empty() {
        return match unchanged {
            0 => "nothing to change".into(),
            1 => "nothing to change: the object is up to date".into(),
            _ => format!("nothing to change: all {} objects are up to date", grouped(unchanged as u64)),
        };
    }
    let count = |what| steps.iter().filter(|step| step.action() == what).count();
    let all = [Action::Create, Action::Change, Action::Delete];
    let counted = all.map(|what| (count(what), counted_as(what))).into_iter().chain([(unchanged, "unchanged")]);
    let parts: Vec<String> = counted
        .filter(|(count, _)| *count > 0)
        .map(|(count, text)| format!("{} {text}", grouped(count as u64)))
        .collect();
    parts.join(", ")
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::declared::file::parse;
    use serde_json::json;
    use tercet_core::certificate::TrustBundle;
    use tercet_core::ids::Hash;
    use tercet_core::time::WallMillis;

    #[test]
    fn a_changed_list_of_records_shows_only_the_removed_and_the_added_ones() {
        let records = |names: &[&str]| Some(names.iter().map(|name| json!({ "name": name })).collect());
        let (before, after) = (records(&["kept", "old"]), records(&["new", "kept"]));
        let rows = rows_of(&Difference { field: "records".into(), before, after }, "zone");
        let shown: Vec<_> = rows.iter().map(|(name, text)| (name.as_str(), &text[..1], text.contains("old"))).collect();
        assert_eq!(shown, [("records", "-", true), ("records", "+", false)]);
        assert!(rows[1].1.contains("new") && !rows.iter().any(|(_, text)| text.contains("kept")), "{rows:?}");
    }

    fn object(kind: &str, name: &str, version: u64, spec: Option<Value>) -> Agreed<Object> {
        let (hash, change) = (Hash([1; 32]), Hash([2; 32]));
        let (kind, name) = (kind.into(), name.into());
        let by = Some("bob".parse().unwrap());
        let why = Some("moved".into());
        agreed(Object { kind, name, version, hash, spec, change, height: 7, time: WallMillis(0), by, why })
    }

    pub fn agreed(object: Object) -> Agreed<Object> {
        let trust: TrustBundle = serde_json::from_str(include_str!("../../../../../docs/vectors/trust.json")).unwrap();
        Agreed::among(&trust.genesis, trust.genesis.clouds().map(|cloud| (cloud, object.clone()))).unwrap()
    }

    fn put(text: &str, before: Option<Agreed<Object>>) -> Result<Option<Step>, Wrong> {
        Step::put(&parse(text).unwrap()[0], before)
    }

    const ANN: &str = "[[account]]\nname = \"ann\"\nrights = { shop = \"operator\" }\n";

    #[test]
    fn a_new_object_gets_defaults_and_what_is_made_for_it() {
        let step = put("[[tenant]]\nname = \"shop\"\nmax_pending = 5\n", None).unwrap().unwrap();
        assert_eq!((step.action(), &step.makes[..]), (Action::Create, &["keys", "secret"][..]));
        assert_eq!(
            Value::Object(step.after.clone().unwrap()),
            json!({"confirm": "auto", "maxPending": 5, "unsigned": false})
        );
        let unsigned = put("[[tenant]]\nname = \"shop\"\nunsigned = true\n", None).unwrap().unwrap();
        assert_eq!((&unsigned.makes[..], &unsigned.after.as_ref().unwrap()["keys"]), (&["secret"][..], &json!([])));
        let text = step.text();
        assert!(text.contains("+ tenant shop") && text.contains("max_pending  5"), "{text}");
        assert!(text.contains("clouds begin to accept events"), "{text}");
    }

    #[test]
    fn what_a_file_leaves_out_stays_and_the_same_again_changes_nothing() {
        let there = object("account", "ann", 3, Some(json!({"keys": [], "rights": {"shop": "viewer"}})));
        let step = put(ANN, Some(there)).unwrap().unwrap();
        let only =
            Difference { field: "rights.shop".into(), before: Some(json!("viewer")), after: Some(json!("operator")) };
        assert_eq!((step.action(), step.differences()), (Action::Change, vec![only]));
        assert!(step.text().contains("rights.shop  viewer -> operator"), "{}", step.text());
        let now = object("account", "ann", 4, Some(Value::Object(step.after.clone().unwrap())));
        assert!(put(ANN, Some(now.clone())).unwrap().is_none());
        assert!(put("[[account]]\nname = \"ann\"\n", Some(now)).unwrap().is_none());
    }

    #[test]
    fn who_wrote_for_an_older_version_is_told_who_was_first() {
        let there = object("account", "ann", 3, Some(json!({})));
        let wrong = put(&format!("{ANN}version = 2\n"), Some(there.clone())).unwrap_err();
        assert!(wrong.line == 1 && wrong.why.contains("bob made version 3 of it (moved)"), "{wrong:?}");
        assert!(put(&format!("{ANN}version = 3\n"), Some(there)).unwrap().is_some());
    }

    #[test]
    fn what_the_clouds_could_not_read_is_refused_with_its_line() {
        for (text, why) in [
            ("[[tenant]]\nname = \"shop\"\ncolour = 1\n", "unknown field `colour`"),
            ("[[account]]\nname = \"ann\"\nrights = { shop = \"king\" }\n", "unknown variant `king`"),
            ("[[role]]\nname = \"a/b\"\nscope = \"local\"\n", "role a/b"),
        ] {
            let wrong = put(text, None).expect_err(text);
            assert!(wrong.line == 3 && wrong.why.contains(why), "{wrong:?}");
        }
    }

    #[test]
    fn an_unedited_export_applies_although_it_has_a_later_kind_or_field() {
        for (kind, name, saved, since) in [
            ("later-things", "a", json!({ "size": 1 }), json!({ "size": 2, "more": true })),
            (
                "audit",
                "cluster",
                json!({ "later": 1, "snapshotEveryMs": 60_000 }),
                json!({ "snapshotEveryMs": 60_000 }),
            ),
            (
                "audit",
                "cluster",
                json!({ "snapshotEveryMs": 60_000 }),
                json!({ "later": 1, "snapshotEveryMs": 60_000 }),
            ),
        ] {
            let there = object(kind, name, 3, Some(saved.clone()));
            let mut export = json!(*there);
            export["hash"] = json!(tercet::plan::replaces(&ObjectId::new(kind, name), &there).unwrap());
            assert!(put(&export.to_string(), Some(there)).unwrap().is_none(), "{export}");

            let step = put(&export.to_string(), Some(object(kind, name, 3, Some(since)))).unwrap().unwrap();
            assert_eq!((step.id.kind.as_str(), json!(step.after)), (kind, saved));

            // A typo in an edited export is still found.
            export["spec"]["typo"] = json!(1);
            assert_eq!(put(&export.to_string(), None).is_err(), kind == "audit");
        }
    }

    #[test]
    fn a_long_plan_is_cut_short_and_hides_no_other_kind() {
        let roles = (0..80).map(|at| format!("[[role]]\nname = \"shop/r{at}\"\n"));
        let steps: Vec<Step> = roles.chain([ANN.into()]).filter_map(|one| put(&one, None).unwrap()).collect();
        let text = text(&steps, 0);
        assert_eq!((text.matches("+ role").count(), text.matches("+ account ann").count()), (50, 1));
        assert!(text.ends_with("30 more of kind role to create; -o json lists all\n81 to create"), "{text}");
    }

    #[test]
    fn a_deletion_and_a_return_are_steps_too() {
        let there = object("account", "ann", 3, Some(json!({"rights": {"*": "viewer"}})));
        assert_eq!(Step::to(there, None).unwrap().action(), Action::Delete);
        let gone = object("account", "ann", 4, None);
        assert!(Step::to(gone.clone(), None).is_none());
        assert_eq!(put(ANN, Some(gone)).unwrap().unwrap().action(), Action::Create);
    }
}
