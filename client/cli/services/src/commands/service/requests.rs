//! `tercet service report`.

use clap::Args;
use serde_json::json;
use tercet::terminal::grouped;
use tercet_api::compliance::RequestReport;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::everywhere;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, parse_duration};
use tercet_core::ids::{CloudId, HolderId};
use tercet_core::services::kind::SERVICE;
use tercet_core::services::measured::MINUTE_MS;
use tercet_core::services::measured::reported::Requests;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service report shop/web --requests 1200 --errors 3 --latency 50ms=1100,250ms=97
  tercet service report shop/web --source web-2 --at 2026-12-01T09:30:00Z --requests 800

Report once a minute. A report for the same source and minute replaces the earlier one unless it counts fewer requests. \
Reported figures raise alerts, but do not decide SLA credits.")]
pub struct Report {
    /// The service, as TENANT/NAME
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The number of requests in that minute, including failed ones
    #[arg(long, value_name = "COUNT")]
    requests: u64,
    /// The number of failed requests
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    errors: u64,
    /// A latency bucket's upper bound and the requests in it, not cumulative; can be repeated
    #[arg(long, value_name = "TIME=COUNT", value_delimiter = ',', value_parser = parse_bucket)]
    latency: Vec<(u32, u64)>,
    /// The replica or proxy that counted them; different sources are added up
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = parse_source)]
    source: HolderId,
    /// Any time in the minute that was counted, up to six hours ago [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<WallMillis>,
}

pub async fn run(globals: &Globals, command: &Report) -> Result<(), Failure> {
    let requests = Requests::new(command.requests, command.errors, command.latency.iter().copied());
    requests.check().map_err(Failure::usage)?;
    let cluster = Cluster::of(globals)?;
    let service = cluster.id(SERVICE, Some(&command.service))?.name;
    let at = WallMillis(command.at.unwrap_or_else(tercet::clock::now).0 / MINUTE_MS * MINUTE_MS);
    let mut report = RequestReport::new(command.source.clone(), at, requests.total);
    report.errors = requests.errors;
    report.latency_ms = requests.latency_ms.iter().map(|(bound, count)| (u32::from(*bound), *count)).collect();
    let client = &cluster.client;
    let told =
        everywhere::tell(client, async |cloud| client.only(cloud).report_requests(&service, &report).await).await;
    if globals.is_json() {
        output::json(&json!({ "service": service, "report": report, "clouds": told.done }))?;
    } else if !told.done.is_empty() {
        let clouds = Vec::from_iter(told.done.iter().map(CloudId::as_str)).join(", ");
        output::print(&format!(
            "{service}: {} requests at {}, recorded on {clouds}",
            grouped(report.requests),
            at.to_rfc3339()
        ))?;
    }
    if !told.failed.is_empty() && command.at.is_none() {
        tercet::tell!("to repeat this report without counting it twice, add --at {}", at.to_rfc3339());
    }
    told.sum_up()
}

fn parse_bucket(text: &str) -> Result<(u32, u64), String> {
    let form = || "write an upper bound and a count, such as 250ms=97".to_owned();
    let (bound, count) = text.split_once('=').ok_or_else(form)?;
    let bound = parse_duration(bound.trim())?.as_micros().div_ceil(1_000);
    Ok((bound.try_into().unwrap_or(u32::MAX), count.trim().parse().map_err(|_| form())?))
}

fn parse_source(text: &str) -> Result<HolderId, String> {
    HolderId::new(text.trim().to_lowercase().replace(['.', '_'], "-")).map_err(|error| error.to_string())
}

fn parse_time(text: &str) -> Result<WallMillis, String> {
    WallMillis::from_rfc3339(text.trim()).ok_or_else(|| "write a time such as 2026-12-01T09:30:00Z".into())
}
