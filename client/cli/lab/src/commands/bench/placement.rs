//! `tercet bench placement`: the time and memory needed to choose a Gold service's devices from a large fleet.

use super::rounded;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::hint::black_box;
use std::path::PathBuf;
use std::time::Instant;
use tercet::picker::Chance;
use tercet::terminal::grouped;
use tercet_bench::plot::{self, Axis};
use tercet_bench::usage::Usage;
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::ids::CloudId;
use tercet_core::services::{Device, DeviceId, Known, RegionTable, Request, STEPS, Standard, Vendor, choose};

const MIN_DEVICES: u32 = 1_000;
/// The largest fleet. All its devices are held in memory at once.
const MAX_DEVICES: u32 = 10_000_000;
const NETWORKS: u64 = 5_000;
const STATES: [&str; 9] = ["NY", "MN", "WA", "TX", "FL", "OH", "IL", "CA", "AK"];
const COUNTRIES: [&str; 16] =
    ["DE", "FR", "SE", "GB", "IE", "JP", "KR", "BR", "IN", "SG", "AU", "ZA", "NO", "PL", "ES", "IT"];
/// How many rounds are timed. The median is reported.
const ROUNDS: usize = 5;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench placement
  tercet bench placement --plot placement.svg
  tercet bench placement --devices 50000 -o json

No cluster is needed. The devices are synthetic and the same in every run: 5,000 networks, 17 countries, three vendors \
and random costs. ONE PASS is a baseline that only scans for the cheapest device. EXTRA MEMORY is the memory used \
beyond the devices themselves.")]
pub struct Placement {
    /// Size of the largest fleet; the smaller ones have 1,000 devices, 10,000 and so on
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(i64::from(MIN_DEVICES)..=i64::from(MAX_DEVICES)))]
    devices: u32,
    /// Write an SVG plot of the times to this file
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    devices: u64,
    choose_ms: f64,
    pass_ms: f64,
    ratio: f64,
    /// The extra memory that the run used, or `None` if the system does not report it.
    extra_bytes: Option<u64>,
    optimal: bool,
}

pub fn run(globals: &Globals, command: &Placement) -> Result<(), Failure> {
    let devices = fleet(command.devices);
    // The baseline is taken once. A larger run reuses the memory that a smaller one freed, so a fresh baseline would
    // hide it.
    let before = Usage::of(std::process::id());
    let smaller = (0..).map(|power| MIN_DEVICES * 10_u32.pow(power)).take_while(|size| *size < command.devices);
    let runs = smaller.chain([command.devices]).map(|size| measure(&devices[..size as usize], before));
    let runs: Vec<Run> = runs.collect::<Result<_, _>>()?;
    if globals.is_json() {
        output::json(&json!({ "tier": "gold", "runs": runs }))?;
    } else {
        let header = ["devices", "choosing", "one pass", "ratio", "extra memory", "optimal"];
        output::print(&output::table(&header, runs.iter().map(Run::row)))?;
    }
    super::write_plot(command.plot.as_deref(), &draw(&runs))
}

impl Run {
    fn row(&self) -> Vec<String> {
        vec![
            grouped(self.devices),
            format!("{:.3} ms", self.choose_ms),
            format!("{:.3} ms", self.pass_ms),
            format!("{:.1}", self.ratio),
            self.extra_bytes.map_or_else(|| "-".into(), |bytes| format!("{} KiB", grouped(bytes >> 10))),
            if self.optimal { "yes" } else { "no" }.into(),
        ]
    }
}

fn measure(devices: &[Device], before: Option<Usage>) -> Result<Run, Failure> {
    let (rule, nobody) = (Standard::Gold.tier().rule(BTreeSet::new()), BTreeSet::new());
    let request = Request { rule: &rule, running: &nobody, unusable: &nobody, steps: STEPS };
    let found = choose(devices, &request).map_err(|obstacle| Failure::new(OTHER, obstacle.to_string()))?;
    let choose_ms = median_ms(|| choose(black_box(devices), &request));
    let pass_ms = median_ms(|| black_box(devices).iter().map(|device| device.cost_milli).min());
    let usage = before.zip(Usage::of(std::process::id()));
    Ok(Run {
        devices: devices.len() as u64,
        choose_ms,
        pass_ms,
        ratio: rounded(choose_ms / pass_ms),
        extra_bytes: usage.map(|(before, after)| after.peak_rss_bytes.saturating_sub(before.rss_bytes)),
        optimal: found.optimal,
    })
}

fn median_ms<T>(work: impl Fn() -> T) -> f64 {
    let mut times = [(); ROUNDS].map(|()| {
        let begun = Instant::now();
        black_box(work());
        begun.elapsed()
    });
    times.sort_unstable();
    times[ROUNDS / 2].as_nanos().max(1) as f64 / 1e6
}

fn fleet(count: u32) -> Vec<Device> {
    let (table, mut chance) = (RegionTable::default(), Chance(7));
    let places = COUNTRIES.map(|country| (country, None)).into_iter().chain(STATES.map(|state| ("US", Some(state))));
    let places: Vec<_> = places.map(|(country, state)| table.locate(country, state).expect("it is known")).collect();
    let cloud = CloudId::new("aws").expect("it is a name");
    let device = |at| {
        let place = &places[chance.below(places.len() as u64) as usize];
        Device {
            network: Some(Known::verified(chance.below(NETWORKS) as u32)),
            vendor: Some(Known::verified(Vendor::ALL[chance.below(Vendor::ALL.len() as u64) as usize])),
            power_region: place.power.map(Known::verified),
            country: Some(Known::verified(place.country)),
            cost_milli: chance.below(100_000),
            ..Device::new(DeviceId::new(format!("d-{at:07}")).expect("it is a name"), cloud.clone())
        }
    };
    (0..count).map(device).collect()
}

fn draw(runs: &[Run]) -> String {
    // The plot uses microseconds, because a pass over the smallest fleet may be too short for an axis in milliseconds.
    let line = |name: &str, ms: fn(&Run) -> f64| {
        (name.to_owned(), runs.iter().map(|run| (run.devices as f64, ms(run) * 1e3)).collect())
    };
    let lines = [line("choosing", |run| run.choose_ms), line("one plain pass", |run| run.pass_ms)];
    plot::draw("Placing a Gold service", ("devices", Axis::Logarithmic), ("microseconds", Axis::Logarithmic), &lines)
}
