//! `tercet audit list`.

use clap::Args;
use tercet::terminal::grouped;
use tercet_api::snapshots::{MAX_SNAPSHOTS, SnapshotList, SnapshotView};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;

/// How many hexadecimal digits of a digest a table shows.
const SHORT_DIGEST: usize = 16;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet audit list
  tercet audit list --from 1 --limit 1000 -o json")]
pub struct List {
    /// Start at this snapshot [default: show the latest ones]
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
    /// The most snapshots to show
    #[arg(long, value_name = "N", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=MAX_SNAPSHOTS as i64))]
    limit: u16,
}

pub async fn run(globals: &Globals, command: &List) -> Result<(), Failure> {
    let (_, client) = globals.asking()?;
    let after = command.from.map(|from| from.saturating_sub(1));
    let list = globals.one_cloud(&client).snapshots(after, command.limit.into()).await?;
    let rest = list.as_ref().map(|list| match (list.snapshots.len() as u64, list.latest) {
        (count, all) if count < all => format!("showing {count} of {all} snapshots; --from and --limit show others"),
        _ => String::new(),
    });
    globals.show(list, table)?;
    let rest = globals.showing(rest);
    if !rest.is_empty() {
        globals.tell(&rest);
    }
    Ok(())
}

fn table(list: &SnapshotList) -> String {
    if list.latest == 0 {
        return "no snapshots yet; the first comes a minute after an event, or with `tercet audit snapshot`".into();
    }
    let row = |view: &SnapshotView| {
        vec![
            view.number.to_string(),
            view.snapshot.time.to_rfc3339(),
            grouped(view.snapshot.log_size),
            view.digest.to_string()[..SHORT_DIGEST].to_owned(),
            if view.provisional { "provisional" } else { "final" }.to_owned(),
            anchors(view),
        ]
    };
    let header = ["snapshot", "time", "events", "digest", "state", "anchors"];
    output::table(&header, list.snapshots.iter().map(row))
}

fn anchors(view: &SnapshotView) -> String {
    match view.anchored_by {
        _ if !view.anchors.is_empty() => view.anchors.join(", "),
        Some(later) => format!("through snapshot {later}"),
        None => "-".into(),
    }
}
