//! `tercet bench routing`: the effect of each load balancing policy on a simulated service, and the cost of one pick.

use super::rounded;
use super::traffic::{CLIENTS, Router, Served, simulate};
use clap::Args;
use serde_json::{Value, json};
use std::hint::black_box;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tercet::picker::{Chance, Endpoint, Picker, Policy};
use tercet::terminal::grouped;
use tercet_bench::plot::{self, Axis};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;

/// The simulated request rates per second. The last is 90 % of the endpoints' capacity while one of them is slow.
const RATES: [u32; 5] = [150, 225, 300, 360, 420];
const SLOWDOWN: u32 = 3;
const ROUTERS: [(&str, Router); 3] = [
    ("all-knowing", Router::AllKnowing),
    ("two-choices", Router::Picker(Policy::TwoChoices)),
    ("least-latency-plus-load", Router::Picker(Policy::LeastLatencyPlusLoad)),
];
/// The number of endpoints, and the number of picks, for timing the picker.
const ENDPOINTS: u32 = 100;
const PICKS: u32 = 500_000;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench routing
  tercet bench routing --plot routing.svg
  tercet bench routing --seed 7 -o json

No cluster is needed. 30 simulated clients, each with its own load balancer, send requests to three endpoints (PLACES) \
that can each serve 200 requests per second. One run measures two minutes with all endpoints healthy; another, the two \
minutes after the nearest becomes three times slower. Clients get health updates every 5 s. The baseline (the best) is \
a load balancer that sees every queue, but not the future. BUSIEST is the share of each second's requests that goes to \
the busiest endpoint: 33 % is even, 100 % is a thundering herd.")]
pub struct Routing {
    /// Random seed; the same seed gives the same latencies
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Write an SVG plot of the p99 latency during the slowdown to this file
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

struct Run {
    slowdown: u32,
    per_second: u32,
    policy: &'static str,
    served: Served,
    times_best: f64,
}

pub fn run(globals: &Globals, command: &Routing) -> Result<(), Failure> {
    let mut runs = Vec::new();
    for slowdown in [1, SLOWDOWN] {
        for per_second in RATES {
            let all = ROUTERS.map(|(policy, router)| (policy, simulate(router, per_second, slowdown, command.seed)));
            for (policy, served) in all {
                runs.push(Run { slowdown, per_second, policy, served, times_best: served.p99_ms / all[0].1.p99_ms });
            }
        }
    }
    let pick_ns = pick_ns(command.seed);
    if globals.is_json() {
        output::json(&json!({
            "seed": command.seed,
            "clients": CLIENTS,
            "runs": runs.iter().map(Run::json).collect::<Value>(),
            "pick": { "endpoints": ENDPOINTS, "nanoseconds": pick_ns },
        }))?;
    } else {
        let header = ["places", "requests/s", "policy", "p99", "times the best", "busiest"];
        let table = output::table(&header, runs.iter().map(Run::row));
        output::print(&format!(
            "{table}\n\none pick among {ENDPOINTS} endpoints, including recording its result: {} ns",
            grouped(pick_ns)
        ))?;
    }
    super::write_plot(command.plot.as_deref(), &draw(&runs))
}

impl Run {
    fn json(&self) -> Value {
        json!({
            "slowdown": self.slowdown,
            "requestsPerSecond": self.per_second,
            "policy": self.policy,
            "p99Ms": rounded(self.served.p99_ms),
            "timesBest": rounded(self.times_best),
            "busiestShare": rounded(self.served.busiest_share),
        })
    }

    fn row(&self) -> Vec<String> {
        vec![
            if self.slowdown == 1 { "all well" } else { "one slow" }.into(),
            self.per_second.to_string(),
            self.policy.into(),
            format!("{} ms", grouped(self.served.p99_ms.round() as u64)),
            format!("{:.2}", self.times_best),
            format!("{:.0} %", self.served.busiest_share * 100.0),
        ]
    }
}

fn pick_ns(seed: u64) -> u64 {
    let (mut picker, mut chance) = (Picker::new(Policy::TwoChoices, seed), Chance(!seed));
    picker.set_endpoints((0..ENDPOINTS).map(|at| Endpoint { weight: 1 + at % 4, ..Endpoint::new(format!("e-{at}")) }));
    let begun = Instant::now();
    let mut now = begun;
    for _ in 0..PICKS {
        let pick = black_box(picker.pick(now)).expect("there are endpoints");
        now += Duration::from_micros(500 + chance.below(1_000));
        picker.succeeded(pick, now);
    }
    (begun.elapsed() / PICKS).as_nanos() as u64
}

fn draw(runs: &[Run]) -> String {
    let lines = ROUTERS.map(|(policy, _)| {
        let own = runs.iter().filter(|run| run.policy == policy && run.slowdown == SLOWDOWN);
        (policy.to_owned(), own.map(|run| (f64::from(run.per_second), run.served.p99_ms)).collect())
    });
    let (x, y) = (("requests a second", Axis::Linear), ("p99, ms", Axis::Logarithmic));
    plot::draw("One of three places is three times slower", x, y, &lines)
}
