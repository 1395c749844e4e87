//! `tercet bench ui`: how fast the dashboard's pages load on a large cluster, and what open tabs cost the nodes.

use super::events::send_count;
use super::measured;
use super::rounded;
use clap::Args;
use futures::future::try_join_all;
use reqwest::header::{COOKIE, LOCATION, SET_COOKIE};
use reqwest::{Url, redirect};
use serde::Serialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet::http::Call;
use tercet::objects::Draft;
use tercet::terminal::grouped;
use tercet_api::objects::Standing;
use tercet_bench::load::Progress;
use tercet_cli_apply::declared::{AccountArgs, Cluster};
use tercet_cli_kit::exit::{Failure, NO_QUORUM, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::progress::bar;
use tercet_cli_kit::session::{Globals, SignArgs};
use tercet_core::register::MAX_OPERATIONS;
use tercet_core::register::change::Operation;
use tercet_core::services::kind::{DEVICE, SERVICE};
use tercet_ui::{Options, Server};
use tokio::time::{Instant, sleep, sleep_until};

const SERVICES_PER_DEVICE: u64 = 50;
const REPEATS: usize = 9;
/// A browser tab loads its page again after this long.
const TAB_EVERY: Duration = Duration::from_secs(1);
/// The dashboard has stopped polling for a page this long after its last tab closed.
const POLLERS_IDLE: Duration = Duration::from_secs(6);
/// How long a change may take, and how long placement may stand still.
const STALLED: Duration = Duration::from_secs(120);
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench ui
  tercet bench ui --services 500 --events 10000 -o json

It fills the cluster up to these sizes, starts a dashboard, and loads every page. A first load finds nothing in the dashboard's \
cache; the repeated time is the median of nine more. Then it counts the requests that reach the nodes while one tab, and then many, \
show the Services page. The services have no image, so no agent is needed.

Use a test cluster without other clients: the services and events stay, and their requests would be counted.")]
pub struct Ui {
    /// The number of placed services
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    services: u64,
    /// The number of events
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    events: u64,
    /// The number of tabs to compare with one
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    tabs: u32,
    /// How long the tabs stay open
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_time)]
    duration: Duration,
    #[command(flatten)]
    sign: SignArgs,
    #[command(flatten)]
    account: AccountArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PageTimes {
    page: String,
    first_ms: f64,
    repeated_ms: f64,
    bytes: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TabLoad {
    tabs: u32,
    page_loads_per_second: f64,
    /// The request rate, summed over all nodes.
    node_requests_per_second: f64,
}

/// A signed-in browser without a window.
struct Browser {
    http: reqwest::Client,
    home: Url,
    cookie: String,
}

fn parse_time(text: &str) -> Result<Duration, String> {
    tercet::duration::parse_at_least(text, TAB_EVERY)
}

pub async fn run(globals: &Globals, command: &Ui) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let tenant = command.sign.tenant.tenant(&cluster.context)?;
    let services = fill_services(&cluster, command, tenant.as_str()).await?;
    let events = fill_events(&cluster, command).await?;
    let service = measured(cluster.client.one_cloud(&Route::Any).service_rows("", 0..1).await)?
        .services
        .pop()
        .unwrap_or_default()
        .name;
    let lists = ["", "alerts", "events", "changes", "leaders", "services", "traffic", "queues", "billing", "audit"];
    let details = [
        "services?tab=devices".to_owned(),
        "services?q=7".to_owned(),
        format!("services?after={}", services - 1),
        format!("services?name={service}"),
        format!("events?tenant={tenant}"),
        "events?level=PENDING".to_owned(),
        "changes?by=clouds".to_owned(),
        "alerts?tab=history".to_owned(),
    ];
    let mut pages = Vec::new();
    for page in lists.map(String::from).into_iter().chain(details) {
        pages.push(with_dashboard(&cluster, async |browser| browser.time(&page).await).await?);
    }
    sleep(POLLERS_IDLE).await;
    let tabs = with_dashboard(&cluster, async |browser| {
        tercet::tell!("counting requests with 1 tab, then with {}", command.tabs);
        Ok([
            browser.keep_open(&cluster, 1, command.duration).await?,
            browser.keep_open(&cluster, command.tabs, command.duration).await?,
        ])
    });
    report(globals, (services, events), &pages, &tabs.await?)
}

/// Creates services up to the requested number, and returns their count once all are placed.
async fn fill_services(cluster: &Cluster<'_>, command: &Ui, tenant: &str) -> Result<u64, Failure> {
    let existing = measured(cluster.client.one_cloud(&Route::Any).dashboard().await)?.diversity_metrics.placed_services;
    let (missing, run, clouds) =
        (command.services.saturating_sub(existing), super::run_name()?, cluster.client.clouds());
    let devices = (0..missing.div_ceil(SERVICES_PER_DEVICE) as usize).map(|at| {
        let (tee, state) = (["amd", "intel", "arm"][at % 3], ["NY", "MN", "WA", "TX"][at % 4]);
        let declared = json!({ "asn": 64_512 + at % 20, "tee": tee, "country": "US", "state": state });
        operation(
            DEVICE,
            format!("bench-{run}-{at}"),
            &json!({ "cloud": clouds[at % clouds.len()].name, "declared": declared }),
        )
    });
    let services =
        (0..missing).map(|at| operation(SERVICE, format!("{tenant}/bench-{run}-{at}"), &json!({ "tier": "bronze" })));
    let operations = Vec::from_iter(devices.chain(services));
    let client = cluster.globals.client(&cluster.context, Patience::interactive(STALLED))?;
    let progress = bar(Some(command.services)).with_message("declaring and placing services");
    for chunk in operations.chunks(MAX_OPERATIONS) {
        let draft =
            Draft { after: cluster.height().await?, operations: chunk.into(), why: "bench".into(), ..Draft::default() };
        if client.change(&Route::Any, &command.account.author(&cluster.context)?, draft).await?.standing
            != Standing::InForce
        {
            return Err(Failure::new(NO_QUORUM, "the services were not declared in time; see `tercet status`"));
        }
    }
    let (mut best, mut since) = (0, Instant::now());
    loop {
        let counts = measured(client.one_cloud(&Route::Any).dashboard().await)?.services;
        let placed = counts.total.saturating_sub(counts.unplaced);
        progress.set_position(placed);
        if placed >= command.services {
            progress.finish_and_clear();
            return Ok(counts.total);
        }
        if placed > best {
            (best, since) = (placed, Instant::now());
        } else if since.elapsed() > STALLED {
            return Err(Failure::new(
                OTHER,
                format!("only {} services are placed; see `tercet alert list`", grouped(placed)),
            ));
        }
        sleep(PROGRESS_EVERY).await;
    }
}

fn operation(kind: &str, name: String, spec: &Value) -> Operation {
    Operation { kind: kind.into(), name, replaces: None, spec: serde_json::value::to_raw_value(spec).ok() }
}

/// Submits events up to the requested number, and returns their count.
async fn fill_events(cluster: &Cluster<'_>, command: &Ui) -> Result<u64, Failure> {
    let status: tercet_api::status::Status =
        measured(cluster.client.one_cloud(&Route::Any).json(&Call::get(&["v1", "status"])).await)?;
    let (existing, progress) = (status.counts.events, Arc::new(Progress::default()));
    let Some(missing) = command.events.checked_sub(existing).filter(|missing| *missing > 0) else {
        return Ok(existing);
    };
    let bar = bar(Some(missing)).with_message("sending events");
    let draw = async {
        loop {
            bar.set_position(progress.done.load(Relaxed));
            sleep(PROGRESS_EVERY).await;
        }
    };
    let sent = tokio::select! {
        sent = send_count(cluster.globals, &command.sign, missing, &progress) => sent,
        never = draw => never,
    };
    bar.finish_and_clear();
    Ok(existing + sent?.done)
}

/// Runs `visit` on a new dashboard, whose cache is empty.
async fn with_dashboard<T>(
    cluster: &Cluster<'_>,
    visit: impl AsyncFnOnce(&Browser) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let server = Server::bind(&cluster.context, Options::default()).await?;
    tokio::select! {
        () = server.run() => Err(Failure::new(OTHER, "the dashboard stopped")),
        result = async { visit(&Browser::sign_in(&server.link()).await?).await } => result,
    }
}

/// All requests that the nodes have answered, without those for this count.
async fn node_requests(cluster: &Cluster<'_>) -> Result<u64, Failure> {
    let (call, mut sum) = (Call::get(&["metrics"]), 0);
    for (cloud, node) in cluster.client.clouds().iter().flat_map(|cloud| cloud.nodes.iter().map(|it| (&cloud.name, it)))
    {
        let answer = cluster.client.transport().ask_node(cloud, node.id.as_str(), &node.url, &call, STALLED).await;
        let answer = measured(Ok(answer))?
            .map_err(|_| Failure::new(NO_QUORUM, format!("node {} does not answer; see `tercet status`", node.id)))?;
        let text = String::from_utf8_lossy(&answer.body);
        let series = text
            .lines()
            .filter(|line| line.starts_with("tercet_http_requests_total{") && !line.contains("\"/metrics\""));
        sum += series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum::<u64>();
    }
    Ok(sum)
}

impl Browser {
    async fn sign_in(link: &str) -> Result<Self, Failure> {
        let http = reqwest::Client::builder().tls_certs_only([]).no_proxy().redirect(redirect::Policy::none());
        let http = http.timeout(STALLED).build().map_err(failed)?;
        let answer = http.get(link).send().await.map_err(failed)?;
        let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok());
        let home = header(LOCATION).and_then(|path| answer.url().join(path).ok());
        let session = home.zip(header(SET_COOKIE).and_then(|cookie| cookie.split(';').next()));
        let (home, cookie) = session.ok_or_else(|| failed("it refused its own link"))?;
        Ok(Self { http, home, cookie: cookie.into() })
    }

    /// Loads a page, and returns the time taken and its size. An error page fails the benchmark.
    async fn load(&self, page: &str) -> Result<(Duration, u64), Failure> {
        let (url, begun) = (self.home.join(page).map_err(failed)?, Instant::now());
        let answer = self.http.get(url).header(COOKIE, &self.cookie).send().await.map_err(failed)?;
        if !answer.status().is_success() {
            return Err(failed(format!("page /{page} has the status {}", answer.status())));
        }
        let bytes = answer.bytes().await.map_err(failed)?.len();
        Ok((begun.elapsed(), bytes as u64))
    }

    async fn time(&self, page: &str) -> Result<PageTimes, Failure> {
        let ((first, bytes), mut repeated) = (self.load(page).await?, Vec::new());
        for _ in 0..REPEATS {
            repeated.push(self.load(page).await?.0);
        }
        repeated.sort_unstable();
        let [first_ms, repeated_ms] = [first, repeated[REPEATS / 2]].map(|time| rounded(time.as_secs_f64() * 1000.0));
        Ok(PageTimes { page: format!("/{page}"), first_ms, repeated_ms, bytes })
    }

    async fn keep_open(&self, cluster: &Cluster<'_>, tabs: u32, duration: Duration) -> Result<TabLoad, Failure> {
        self.load("services").await?;
        // The first load starts all polls at once. A count that began right then would miss one round of them.
        sleep(TAB_EVERY / 2).await;
        let (before, begun) = (node_requests(cluster).await?, Instant::now());
        let tab = async |at: u32| {
            let (mut loads, mut next) = (0_u32, begun + TAB_EVERY * at / tabs);
            while next < begun + duration {
                sleep_until(next).await;
                self.load("services").await?;
                (loads, next) = (loads + 1, Instant::now() + TAB_EVERY);
            }
            Ok::<_, Failure>(loads)
        };
        let loads: u32 = try_join_all((0..tabs).map(tab)).await?.into_iter().sum();
        sleep_until(begun + duration).await;
        let requests = node_requests(cluster).await?.saturating_sub(before);
        let per_second = |count: f64| rounded(count / begun.elapsed().as_secs_f64());
        Ok(TabLoad {
            tabs,
            page_loads_per_second: per_second(loads.into()),
            node_requests_per_second: per_second(requests as f64),
        })
    }
}

fn failed(why: impl std::fmt::Display) -> Failure {
    Failure::new(OTHER, format!("cannot measure the dashboard: {why}"))
}

fn report(
    globals: &Globals,
    (services, events): (u64, u64),
    pages: &[PageTimes],
    tabs: &[TabLoad],
) -> Result<(), Failure> {
    if globals.is_json() {
        return output::json(&json!({ "services": services, "events": events, "pages": pages, "tabs": tabs }));
    }
    let page = |it: &PageTimes| {
        vec![it.page.clone(), format!("{:.0} ms", it.first_ms), format!("{:.1} ms", it.repeated_ms), grouped(it.bytes)]
    };
    let tab = |it: &TabLoad| {
        vec![
            it.tabs.to_string(),
            format!("{:.1}", it.page_loads_per_second),
            format!("{:.1}", it.node_requests_per_second),
        ]
    };
    output::print(&format!(
        "{} services, {} events\n{}\n\n{}",
        grouped(services),
        grouped(events),
        output::table(&["page", "first load", "repeated", "bytes"], pages.iter().map(page)).trim_end(),
        output::table(&["tabs", "page loads/s", "requests/s at the nodes"], tabs.iter().map(tab)),
    ))
}
