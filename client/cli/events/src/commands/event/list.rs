//! `tercet event list`.

use super::lookup::{self, SubjectArgs};
use clap::{Args, ValueEnum};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tercet::OneCloud;
use tercet::client::Route;
use tercet::events::{MAX_PAGE, Page, level_name};
use tercet::http::Call;
use tercet_api::events::EventDetails;
use tercet_api::unverified::ANSWERED_BY;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, Growing};
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_core::events::Level;
use tercet_core::ids::CloudId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LevelArg {
    Pending,
    Quarantined,
    Final,
    Sealed,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event list
  tercet event list --subject customer-7 --since 2027-01-01
  tercet event list --level pending --cloud azure
  tercet event list --cloud gcp --after 1000 --limit 500 -o json
  tercet event list --undecided --all
  tercet event list --all -o json")]
pub struct List {
    /// List only events at exactly this level; final leaves out the SEALED ones
    #[arg(long, value_enum, value_name = "LEVEL", conflicts_with = "subject")]
    level: Option<LevelArg>,
    /// List only events in CONFLICT or REVIEW that have no decision
    #[arg(long, conflicts_with_all = ["level", "subject"])]
    undecided: bool,
    /// Start after this sequence number; needs --cloud, because each cloud numbers events separately
    #[arg(long, value_name = "SEQ", conflicts_with = "subject")]
    after: Option<u64>,
    /// Maximum number of events, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// List all pages instead of only the first
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Also list the events that record confirmers' decisions, and withdrawals
    #[arg(long, conflicts_with = "subject")]
    decisions: bool,
    #[command(flatten)]
    of: SubjectArgs,
    #[command(flatten)]
    tenant: TenantArgs,
}

pub async fn run(globals: &Globals, command: List) -> Result<(), Failure> {
    if command.after.is_some() {
        globals.required_cloud("--after is a sequence number, and each cloud numbers events separately")?;
    }
    let (context, client) = globals.asking()?;
    let tenant = command.tenant.tenant(&context)?;
    if command.of.subject.is_some() {
        let most = if command.all { usize::MAX } else { command.limit as usize };
        let route = globals.cloud.clone().map_or(Route::Any, Route::Only);
        let (events, has_more) = command.of.find((&client, &route), &tenant, most).await?;
        globals.cloud.iter().for_each(|cloud| globals.name_source(cloud));
        return lookup::show(globals, &events, has_more);
    }

    let level = command.level.map(|level| match level {
        LevelArg::Pending => Level::Pending,
        LevelArg::Quarantined => Level::Quarantined,
        LevelArg::Final => Level::Final,
        LevelArg::Sealed => Level::Sealed,
    });
    if level == Some(Level::Final) {
        tercet::tell!(
            "note: this leaves out SEALED events, which most FINAL ones become at once; `tercet event feed` has both"
        );
    }
    let limit = if command.all { MAX_PAGE } else { command.limit };
    let (tenant, command) = (&tenant, &command);
    let fetch = |cloud: OneCloud, after: Option<u64>| async move {
        let call =
            Call::get(&["v1", "tenants", tenant.as_str(), "events"]).query("limit", limit).query("details", true);
        let call = call.query_if("after", after.or(command.after)).query_if("level", level.map(level_name));
        let call = call.query("undecided", command.undecided).query("decisions", command.decisions);
        Ok(cloud.json::<Listing>(&call).await?.map(Listing::joined))
    };
    // A page is empty if it covers only erased events, or none that was asked for.
    let goes_on = |page: &Page| page.next.filter(|_| command.all || page.events.is_empty());
    // Each page is printed as it arrives: a tenant may have more events than memory holds.
    let mut printer = if globals.is_json() { Printer::Json { any: false } } else { Printer::Table(Growing::default()) };
    let (mut pager, mut last) = (globals.one_cloud(&client).pager(), None);
    while let Some(page) = pager.next(fetch, goes_on).await {
        let page = page?;
        let cloud = page.cloud().clone();
        if last.is_none() {
            globals.name_source(&cloud);
            output::part(&printer.begin(&cloud))?;
        }
        let page = page.believe("it is printed as escaped text, after the cloud's name");
        output::part(&printer.events(&page.events))?;
        last = Some((cloud, page.next));
    }
    let (cloud, next) = last.expect("a list has a page");
    output::part(&printer.end(next))?;
    if let Some(next) = next {
        globals.tell(&format!("more: add --cloud {cloud} --after {next}, or --all"));
    }
    Ok(())
}

/// A page, with its events' details apart.
#[derive(Deserialize)]
struct Listing {
    #[serde(flatten)]
    page: Page,
    #[serde(default)]
    details: Vec<EventDetails>,
}

impl Listing {
    fn joined(mut self) -> Page {
        let details = BTreeMap::from_iter(self.details.iter().map(|it| (it.seq, it)));
        for event in self.page.events.iter_mut().filter_map(Value::as_object_mut) {
            let Some(it) = event.get("seq").and_then(Value::as_u64).and_then(|seq| details.get(&seq)) else { continue };
            event.extend(it.subject.as_ref().map(|subject| ("subject".to_owned(), json!(subject))));
            event.extend(it.rejected.then(|| ("rejected".to_owned(), json!(true))));
        }
        self.page
    }
}

/// Prints a list whose end is not known yet.
enum Printer {
    /// Prints one JSON object in parts, with the same text as if it were printed at once.
    Json {
        any: bool,
    },
    Table(Growing),
}

impl Printer {
    fn begin(&self, cloud: &CloudId) -> String {
        match self {
            Self::Json { .. } => {
                format!("{{\n  \"{ANSWERED_BY}\": \"{cloud}\",\n  \"cloud\": \"{cloud}\",\n  \"events\": [")
            }
            Self::Table(_) => String::new(),
        }
    }

    fn events(&mut self, events: &[Value]) -> String {
        match self {
            Self::Json { any } => {
                let mut out = String::new();
                for event in events {
                    out.push_str(if std::mem::replace(any, true) { ",\n    " } else { "\n    " });
                    // Indenting by replacing line breaks is safe, because JSON strings contain none.
                    out.push_str(&format!("{event:#}").replace('\n', "\n    "));
                }
                out
            }
            Self::Table(table) => {
                let text = |event: &Value, name: &str| event.get(name).map_or_else(|| "-".into(), output::text);
                let names = ["seq", "id", "source", "level", "subject"];
                let row = |event: &Value| {
                    let mut row = names.map(|name| text(event, name));
                    if event["rejected"] == true {
                        row[3] = "rejected".into();
                    }
                    let marks = ["conflict", "review"].into_iter().filter(|mark| event["marks"][mark] == true);
                    row[3].extend(marks.map(|mark| format!(" {}", mark.to_uppercase())));
                    row.to_vec()
                };
                table.rows(&names, events.iter().map(row))
            }
        }
    }

    fn end(&self, next: Option<u64>) -> String {
        match self {
            Self::Json { any } => {
                let close = if *any { "\n  ]" } else { "]" };
                format!("{close},\n  \"next\": {}\n}}\n", json!(next))
            }
            Self::Table(_) => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(seq: u64, id: &str) -> Value {
        json!({ "seq": seq, "id": id, "source": "/s", "level": "FINAL", "marks": { "review": false }, "none": [] })
    }

    #[test]
    fn json_in_pieces_is_the_json_of_the_whole() {
        let pages = [vec![event(1, "a\nb"), event(2, "b")], vec![], vec![event(3, "c")]];
        for (pages, next) in [(&pages[..], None), (&pages[..1], Some(2)), (&[][..], None)] {
            let mut printer = Printer::Json { any: false };
            let mut out = printer.begin(&CloudId::new("gcp").unwrap());
            pages.iter().for_each(|page| out.push_str(&printer.events(page)));
            out.push_str(&printer.end(next));
            let whole = json!({ "answeredBy": "gcp", "cloud": "gcp", "events": pages.concat(), "next": next });
            assert_eq!(out, format!("{whole:#}\n"));
        }
    }

    #[test]
    fn a_table_keeps_its_columns_over_pages() {
        let mut printer = Printer::Table(Growing::default());
        let out = printer.events(&[event(1, "long-enough")]) + &printer.events(&[event(2, "b")]) + &printer.events(&[]);
        assert_eq!(
            out,
            "SEQ  ID           SOURCE  LEVEL  SUBJECT\n1    long-enough  /s      FINAL  -\n2    b            /s      FINAL  -\n"
        );
    }
}
