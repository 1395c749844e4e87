//! The options of `tercet usage import`.

use super::columns::{Columns, Mapping, Role, parse_pair};
use crate::sheet::{Spelling, fold};
use clap::Args;
use std::collections::HashSet;
use std::path::PathBuf;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::SignArgs;
use tercet_cli_kit::zone::Zone;
use tercet_core::quote::shown;

/// The most undeclared customers, unpriced items, rows or flags that a message names.
pub const MAX_NAMED: usize = 5;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet usage import usage-code.csv --customer code --type llm.request --time TIMESTAMP --set model=gpt-4o
  tercet usage import export.csv --customer-column Account --rename 'Prompt tokens=ContextTokens' --dry-run
  tercet usage import november.csv --decimal comma --date-order dmy --zone Europe/Berlin
  tercet usage import month-to-date.csv --replace
  tercet usage import march.csv --set model=gpt-4o --replace --was model=gpt4o
  tercet usage import events.ndjson

The command returns once the rows are counted. Running it again is safe: rows that were imported before count once, also if the file
was sorted, extended or saved in another spelling. If the file's customers have other counted usage of its source between its first and last
time, or a new row equals counted usage, nothing is imported until a flag decides. Two identical rows in one file count twice, unless they have the same ID.
Rejected rows are reported with their line, the others are imported, and the exit code is 3.")]
pub struct Import {
    /// CSV with a header, or CloudEvents in JSON (one per line, or an array); - means stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Show how the file is read and which rows are new, and import nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Rows that look like counted usage, or overlap an earlier import, are other usage: add them
    #[arg(long)]
    pub count_again: bool,
    /// Rows with the quantities of counted usage are that usage: import only the others, even with --count-again
    #[arg(long)]
    pub skip_counted: bool,
    /// The CSV file is a later version of an earlier import: take back the earlier rows that it collides with, and count its own.
    /// --count-again and --skip-counted then apply to the remaining rows
    #[arg(long)]
    pub replace: bool,
    /// Import usage from before the first invoiced month, which is charged on the open invoice
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub was: Was,
    #[command(flatten)]
    pub sign: SignArgs,
    #[command(flatten)]
    pub mapping: Mapping,
    #[command(flatten)]
    pub spelling: Spelling,
}

/// The name under which `--was` takes a source.
pub const SOURCE: &str = "source";

pub const BY_ZEROS: &str = "to take back a customer's usage, give it rows of 0 at the period's first and last time, \
                                   and import them with its --source and --replace --drop-missing";

/// How the import that `--replace` replaces differed from this one.
#[derive(Debug, Args)]
pub struct Was {
    /// With --replace: the earlier rows had this value of a dimension, or this source (source= for the default); may be repeated
    #[arg(long = "was", value_name = "FIELD=VALUE", value_parser = parse_pair, requires = "replace")]
    pub values: Vec<(String, String)>,
    /// With --replace: a release before 0.3.0 imported the rows with this --zone
    #[arg(id = "was_zone", long = "was-zone", value_name = "ZONE", value_parser = Zone::parse, allow_hyphen_values = true, requires = "replace")]
    pub zone: Option<Zone>,
    /// With --replace: also take back every earlier row of the file's source, customers, dimensions and period that it lacks
    #[arg(long, requires = "replace")]
    pub drop_missing: bool,
}

impl Was {
    /// Refuses a field that cannot name an earlier row. An account that may not read the meters does not know the dimensions.
    pub fn check(&self, columns: &Columns) -> Result<(), Failure> {
        let dimensions = columns.fields.iter().filter(|it| it.role == Role::Dimension || columns.meters.is_empty());
        let known: HashSet<_> = dimensions.map(|it| fold(&it.name)).chain([fold(SOURCE)]).collect();
        let Some((name, _)) = self.values.iter().find(|(name, _)| !known.contains(&fold(name))) else { return Ok(()) };
        Err(Failure::usage(format!(
            "--was takes a dimension or the source, and {} is neither\n{BY_ZEROS}",
            shown(name)
        )))
    }

    pub fn names(&self, name: &str, value: &str) -> bool {
        self.values.iter().any(|given| given.1 == value && fold(&given.0) == fold(name))
    }
}
