//! `tercet event list`.

use crate::exit::Failure;
use crate::output::{self, Growing};
use crate::session::{Globals, TenantArgs};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use tercet::OneCloud;
use tercet::events::{MAX_PAGE, Page};
use tercet_api::unverified::ANSWERED_BY;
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
  tercet event list --level pending --cloud azure
  tercet event list --cloud gcp --after 1000 --limit 500 -o json
  tercet event list --undecided --all
  tercet event list --all -o json")]
pub struct List {
    /// List only events at this level
    #[arg(long, value_enum, value_name = "LEVEL")]
    level: Option<LevelArg>,
    /// List only events in CONFLICT or REVIEW that have no decision
    #[arg(long, conflicts_with = "level")]
    undecided: bool,
    /// Start after this sequence number; needs --cloud, because each cloud numbers events separately
    #[arg(long, value_name = "SEQ")]
    after: Option<u64>,
    /// Maximum number of events, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// List all pages instead of only the first
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    #[command(flatten)]
    tenant: TenantArgs,
}

pub async fn run(globals: &Globals, command: List) -> Result<(), Failure> {
    if command.after.is_some() {
        globals.required_cloud("--after is a sequence number, and each cloud numbers events separately")?;
    }
    let (context, client) = globals.asking()?;
    let tenant = command.tenant.tenant(&context)?;
    let level = command.level.map(|level| match level {
        LevelArg::Pending => Level::Pending,
        LevelArg::Quarantined => Level::Quarantined,
        LevelArg::Final => Level::Final,
        LevelArg::Sealed => Level::Sealed,
    });
    let limit = if command.all { MAX_PAGE } else { command.limit };
    let (tenant, command, is_json) = (&tenant, &command, globals.is_json());
    let fetch = |cloud: OneCloud, after: Option<u64>| async move {
        let page = match command.undecided {
            true => cloud.list_undecided(tenant, after.or(command.after), limit).await?,
            false => cloud.list(tenant, after.or(command.after), limit, level).await?,
        };
        Ok(page.map(|(_, page)| Rows::of(&page, is_json)))
    };
    // A page is empty if it covers only erased events, or none that is undecided.
    let next = |page: &Rows| page.next.filter(|_| command.all || (page.rows.is_empty() && level.is_none()));
    let pages = globals.one_cloud(&client).pages(fetch, next).await?;
    let cloud = pages.cloud().clone();
    let more = pages.as_ref().map(|pages| match pages.last().and_then(|page| page.next) {
        Some(next) if !is_json => format!("more: add --cloud {cloud} --after {next}, or --all"),
        _ => String::new(),
    });
    output::part(&globals.showing(pages.map(|pages| if is_json { as_json(&cloud, pages) } else { as_table(pages) })))?;
    super::hint(globals, more);
    Ok(())
}

const COLUMNS: [&str; 4] = ["seq", "id", "source", "level"];

/// A page as it is printed, which takes far less memory than its parsed JSON.
struct Rows {
    /// The cells of each event in the table, or its JSON as a single cell.
    rows: Vec<Vec<String>>,
    next: Option<u64>,
}

impl Rows {
    fn of(page: &Page, is_json: bool) -> Self {
        let row = |event: &Value| {
            if is_json {
                // Indenting by replacing line breaks is safe, because JSON strings contain none.
                return vec![format!("\n{event:#}").replace('\n', "\n    ")];
            }
            let mut row = COLUMNS.map(|name| event.get(name).map_or_else(|| "-".into(), output::text));
            let marks = ["conflict", "review"].into_iter().filter(|mark| event["marks"][mark] == true);
            row[3].extend(marks.map(|mark| format!(" {}", mark.to_uppercase())));
            row.to_vec()
        };
        Self { rows: page.events.iter().map(row).collect(), next: page.next }
    }
}

fn as_json(cloud: &CloudId, pages: Vec<Rows>) -> String {
    let next = json!(pages.last().and_then(|page| page.next));
    let events = Vec::from_iter(pages.into_iter().flat_map(|page| page.rows).flatten()).join(",");
    let close = if events.is_empty() { "]" } else { "\n  ]" };
    let head = format!("{{\n  \"{ANSWERED_BY}\": \"{cloud}\",\n  \"cloud\": \"{cloud}\",");
    format!("{head}\n  \"events\": [{events}{close},\n  \"next\": {next}\n}}\n")
}

fn as_table(pages: Vec<Rows>) -> String {
    let mut table = Growing::default();
    pages.into_iter().map(|page| table.rows(&COLUMNS, page.rows.into_iter())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(seq: u64, id: &str) -> Value {
        json!({ "seq": seq, "id": id, "source": "/s", "level": "FINAL", "marks": { "review": false }, "none": [] })
    }

    fn rows(pages: &[Vec<Value>], next: Option<u64>, is_json: bool) -> Vec<Rows> {
        pages.iter().map(|events| Rows::of(&Page { events: events.clone(), next }, is_json)).collect()
    }

    #[test]
    fn json_in_pieces_is_the_json_of_the_whole() {
        let pages = [vec![event(1, "a\nb"), event(2, "b")], vec![], vec![event(3, "c")]];
        for (pages, next) in [(&pages[..], None), (&pages[..1], Some(2)), (&[][..], None)] {
            let whole = json!({ "answeredBy": "gcp", "cloud": "gcp", "events": pages.concat(), "next": next });
            assert_eq!(as_json(&CloudId::new("gcp").unwrap(), rows(pages, next, true)), format!("{whole:#}\n"));
        }
    }

    #[test]
    fn a_table_keeps_its_columns_over_pages() {
        assert_eq!(
            as_table(rows(&[vec![event(1, "long-enough")], vec![event(2, "b")], vec![]], None, false)),
            "SEQ  ID           SOURCE  LEVEL\n1    long-enough  /s      FINAL\n2    b            /s      FINAL\n"
        );
    }
}
