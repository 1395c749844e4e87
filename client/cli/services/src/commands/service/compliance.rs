//! `tercet service compliance`.

use super::picture;
use clap::Args;
use serde::Serialize;
use tercet::OneCloud;
use tercet::terminal::grouped;
use tercet_api::compliance::ReportedWindow;
use tercet_api::services::{self, ComplianceWindow};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, Colour, paint, percent};
use tercet_cli_kit::session::Globals;
use tercet_core::services::Promise;
use tercet_core::services::kind::SERVICE;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service compliance shop/checkout
  tercet service compliance shop/checkout -o json | jq .compliant

The figures come from the devices' probes and from `tercet service report`, as one cloud received them. Only the probes decide \
the verdict and the SLA credits, which `tercet get credits` lists.")]
pub struct Compliance {
    /// The service, as TENANT/NAME
    #[arg(value_name = "SERVICE")]
    service: String,
}

#[derive(Serialize)]
struct Figures {
    #[serde(flatten)]
    probed: services::Compliance,
    reported: Vec<ReportedWindow>,
}

pub async fn run(globals: &Globals, command: &Compliance) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let name = &cluster.id(SERVICE, Some(&command.service))?.name;
    let read = |cloud: OneCloud| async move {
        let probed = cloud.compliance(name).await?;
        let reported = cloud.only(probed.cloud()).reported_requests(name).await?;
        Ok(probed.zip(reported).map(|(probed, reported)| Figures { probed, reported: reported.windows }))
    };
    globals.show(globals.one_cloud(&cluster.client).or_another(read).await?, |figures| page(name, figures))
}

fn page(name: &str, Figures { probed: found, reported }: &Figures) -> String {
    let verdict = match (found.compliant, found.windows.iter().any(|window| window.uptime_ppm.is_some())) {
        (true, true) => paint(Colour::Green, "keeps its tier"),
        (_, false) if found.compliant || found.judgement.severity.is_none() => paint(
            Colour::Yellow,
            "is placed as its tier asks, and no replica has answered yet; see `tercet service show`",
        ),
        _ => paint(Colour::Red, "does not keep its tier"),
    };
    let tier = found.guarantees;
    let promised = vec![
        "promised".into(),
        format!("{} ms", tier.p95_ms),
        percent(tier.uptime_ppm.into()),
        percent(tier.errors_ppm.into()),
    ];
    let row = |it: &ComplianceWindow| {
        let figures = [it.p95_ms.map(|ms| format!("{ms} ms")), it.uptime_ppm.map(percent), it.errors_ppm.map(percent)];
        let [p95, uptime, errors] = figures.map(|figure| figure.unwrap_or_else(|| "-".into()));
        vec![format!("last {}", it.window), p95, uptime, errors, grouped(it.probes), names(&it.broken)]
    };
    let rows = [promised].into_iter().chain(found.windows.iter().map(row));
    let mut table = output::table(&["window", "p95", "uptime", "errors", "probes", "broken"], rows);
    if !reported.is_empty() {
        let rows = reported.iter().map(reported_row);
        table = format!("{table}\n{}", output::table(&["reported", "p95", "errors", "requests", "broken"], rows));
    }
    let bars: String =
        found.diversity.iter().filter_map(|it| "▁▂▃▄▅▆▇█".chars().nth(it.score as usize * 7 / 1000)).collect();
    let trend = format!("diversity over time {bars}, {:+.2} in 30 days", found.trend as f64 / 1000.0);
    format!("{name} {verdict}\n{table}\n{trend}\n{}", picture::verdict(&found.judgement, found.test_root))
}

fn reported_row(it: &ReportedWindow) -> Vec<String> {
    let figures = [it.p95_ms.map(|ms| format!("{ms} ms")), it.errors_ppm.map(percent)];
    let [p95, errors] = figures.map(|figure| figure.unwrap_or_else(|| "-".into()));
    vec![format!("last {}", it.window), p95, errors, grouped(it.requests), names(&it.broken)]
}

fn names(promises: &[Promise]) -> String {
    Vec::from_iter(promises.iter().map(|promise| promise.as_str())).join(", ")
}
