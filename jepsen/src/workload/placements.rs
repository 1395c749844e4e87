//! The placement workload. A client at each cloud places one service, half of the time in violation of its tier. In one
//! run of four it also drains devices, so that the clouds move the service. Every placement in force must satisfy the
//! tier.

use super::objects::{Listed, key, until};
use crate::history::run::{Invariant, Run};
use crate::history::{Record, What};
use crate::random::Random;
use crate::verdict::Verdict;
use crate::world::{Actor, End, POLL, Workload, World, patiently, pause};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_core::register::change::{Operation, secret_content};
use tercet_core::register::motion;
use tokio::time::Instant;

const NAME: &str = "placements";
const SERVICE: &str = "fleet/web";
/// Who signs: secrets are taken from accounts alone.
pub(super) const ACCOUNT: &str = "mover";
pub(crate) const SECRET: [u8; 32] = [7; 32];
/// Between two moves at one cloud.
const PAUSE: Duration = Duration::from_secs(8);
/// Network, trusted hardware and state of each device. No two states share a power region.
const DEVICES: [(u32, &str, &str); 6] =
    [(1, "amd", "NY"), (1, "intel", "TX"), (2, "intel", "MN"), (3, "amd", "WA"), (4, "arm", "AK"), (5, "amd", "HI")];

/// A placement that was in force, as a cloud told it.
#[derive(Debug, Serialize, Deserialize)]
struct Placed {
    at: String,
    devices: BTreeSet<usize>,
    /// Its version, if the clouds moved the service there.
    #[serde(default)]
    rebalance: Option<u64>,
}

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Placements)
}

struct Placements;

impl Workload for Placements {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        let clouds = world.clouds.iter().cloned().enumerate();
        clouds.map(|(number, cloud)| work(world.clone(), cloud, number as u64).boxed()).collect()
    }

    /// The service can still move, and every version of its placement is written down.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let mut random = world.random(NAME, 100);
            let Some(first) = world.clouds.first() else { return Ok(()) };
            while !move_on(world, first, &mut random).await {
                if Instant::now() > end.deadline() {
                    return Err(format!("no placement comes into force at {first}"));
                }
                tokio::time::sleep(POLL).await;
            }
            until(end, "the service stays on a device that is drained", || rests(world, first)).await?;
            for cloud in &world.clouds {
                for placed in patiently(|| history(world, cloud)).await? {
                    world.note(NAME, &placed);
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[("every placement that was ever in force keeps its tier", check)]
    }
}

async fn work(world: Arc<World>, cloud: String, number: u64) {
    let mut random = world.random(NAME, number);
    while !world.is_over() {
        pause(&mut random, PAUSE).await;
        move_on(&world, &cloud, &mut random).await;
    }
}

/// Declares what is missing, or places the service anew. Whether a placement came into force.
async fn move_on(world: &World, cloud: &str, random: &mut Random) -> bool {
    let Some(listed) = Listed::at(world, cloud).await else { return false };
    let (mut devices, mut secrets) = (BTreeSet::new(), Vec::new());
    let operations = if listed.spec("account", ACCOUNT).is_none() {
        vec![listed.put("account", ACCOUNT, &json!({ "keys": [key().public()] }))]
    } else if listed.spec("service", SERVICE).is_none() {
        secrets.push(SECRET);
        let tenant = json!({ "confirm": "auto", "keys": [key().public()], "maxPending": 10, "unsigned": false,
            "secret": secret_content(&SECRET).key.id() });
        let service = listed.put("service", SERVICE, &json!({ "tier": "trusting" }));
        let tier = listed.put("tier", "trusting", &json!({ "like": "gold", "evidence": "declared" }));
        [listed.put("tenant", "fleet", &tenant), tier, service].into_iter().chain(drain(&listed, None)).collect()
    } else if let Some(placed) =
        listed.spec("placement", SERVICE).filter(|_| world.seed % 4 == 1 && random.below(2) == 0)
    {
        drain(&listed, placed["devices"][random.below(3)].as_str())
    } else {
        while devices.len() < 3 {
            devices.insert(random.below(DEVICES.len()));
        }
        let names: Vec<String> = devices.iter().map(|at| format!("d{at}")).collect();
        vec![listed.put("placement", SERVICE, &json!({ "devices": names }))]
    };
    let is_placed = listed.make(operations, &secrets).await && !devices.is_empty();
    if is_placed {
        world.note(NAME, &Placed { at: cloud.to_owned(), devices, rebalance: None });
    }
    is_placed
}

/// All devices, of which this one alone is drained. The others always keep the tier.
fn drain(listed: &Listed<'_>, drained: Option<&str>) -> Vec<Operation> {
    let device = |(at, (asn, tee, state)): (usize, &(u32, &str, &str))| {
        let (name, declared) = (format!("d{at}"), json!({ "asn": asn, "tee": tee, "country": "US", "state": state }));
        listed.put("device", &name, &json!({ "cloud": "aws", "declared": declared, "drained": drained == Some(&name) }))
    };
    DEVICES.iter().enumerate().map(device).collect()
}

/// Whether the clouds have nothing left to do for the service.
async fn rests(world: &World, cloud: &str) -> bool {
    let Some(listed) = Listed::at(world, cloud).await else { return false };
    let is_usable =
        |name: &Value| name.as_str().and_then(|it| listed.spec("device", it)).is_some_and(|it| it["drained"] == false);
    let placed = listed.spec("placement", SERVICE).and_then(|placed| placed["devices"].as_array());
    placed.is_some_and(|placed| placed.iter().all(is_usable)) && listed.spec("move", SERVICE).is_none()
}

/// How often the clouds moved the service.
pub fn rebalances(history: &[Record]) -> usize {
    let version = |record: &Record| match &record.what {
        What::Noted { workload, note } if workload == NAME => note["rebalance"].as_u64(),
        _ => None,
    };
    history.iter().filter_map(version).collect::<BTreeSet<_>>().len()
}

/// All placements that a cloud ever had.
async fn history(world: &World, cloud: &str) -> Result<Vec<Placed>, String> {
    let call = Call::get(&["v1", "objects", "placement", SERVICE, "history"]).query("limit", 1_000);
    let told = world.port.call(cloud, call).await?;
    let versions = told["objects"].as_array().cloned().unwrap_or_default();
    let devices = |version: &Value| {
        let names = version["spec"]["devices"].as_array().into_iter().flatten();
        names.filter_map(|name| name.as_str()?.strip_prefix('d')?.parse().ok()).collect()
    };
    let rebalance = |it: &Value| it["version"].as_u64().filter(|version| *version > 1 && it["by"] == motion::BY);
    Ok(versions.iter().map(|it| Placed { at: cloud.into(), devices: devices(it), rebalance: rebalance(it) }).collect())
}

/// Three networks and two vendors; the power regions differ anyway.
fn keeps_its_tier(devices: &BTreeSet<usize>) -> bool {
    let chosen = || devices.iter().map(|at| DEVICES[*at]);
    let networks: BTreeSet<u32> = chosen().map(|(asn, ..)| asn).collect();
    let vendors: BTreeSet<&str> = chosen().map(|(_, tee, _)| tee).collect();
    networks.len() == devices.len() && networks.len() >= 3 && vendors.len() >= 2
}

fn check(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Placed>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    match notes.iter().find(|(_, placed)| !keeps_its_tier(&placed.devices)) {
        Some((_, Placed { at, devices, .. })) => {
            Verdict::Broken(format!("{at} had the service on devices {devices:?}, which does not keep its tier"))
        }
        None => Verdict::Holds.if_exercised(!notes.is_empty(), "no placement came into force"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placement_is_judged_without_the_product() {
        let judged = |devices: &[usize]| keeps_its_tier(&devices.iter().copied().collect());
        assert!(judged(&[0, 2, 3]) && judged(&[2, 4, 5]));
        // One network twice, one vendor alone, one device too few.
        assert!(!judged(&[0, 1, 2]) && !judged(&[0, 3, 5]) && !judged(&[0, 2]));
    }
}
