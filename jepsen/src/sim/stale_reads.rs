//! Seeded scenarios in which clients reach only nodes that lack the latest write of a value. Random faults rarely line up like this.
//!
//! gcp is cut off while aws and azure acknowledge a write. Clients then lose azure, so gcp and a stale node of aws would form a quorum.

use super::cluster::{CLOUDS, Cluster};
use super::entropy;
use super::lane::Seat;
use super::network::Network;
use super::port::SimPort;
use super::run::form;
use super::swarm::Swarm;
use super::trace::Trace;
use crate::history::run::Run;
use crate::history::{Recorder, What};
use crate::verdict::Verdict;
use crate::workload::values::{Client, Outcome, Request, check, declare, read_of};
use crate::world::{POLL, World};
use futures::FutureExt as _;
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_api::objects::Objects;
use tercet_core::values::VALUE;
use tokio::time::{sleep, timeout};

const NAME: &str = "sync";
const LIMIT: Duration = Duration::from_secs(180);

/// Why the node of aws lacks the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Case {
    IsolatedFollower,
    DeposedLeader,
    /// aws loses its state, and is renewed.
    Renewed,
    /// A planted bug: a client believes an isolated follower's list of all objects, which has no read barrier.
    WithoutBarrier,
}

/// Runs a seed on a thread of its own, and checks its history.
pub fn run(seed: u64, case: Case) -> Verdict {
    entropy::simulated(seed, move || async move {
        let swarm = Swarm::draw(seed, None);
        let cluster = Cluster::new(seed, swarm.timers, Trace::new(None, false));
        let (port, recorder) = (SimPort::new(cluster.clone()), Arc::new(Recorder::default()));
        let (clouds, nodes) = (CLOUDS.map(ToOwned::to_owned).to_vec(), cluster.seats());
        let world = World::new(port.clone(), recorder.clone(), swarm.mix, seed, clouds.clone());
        let version = env!("CARGO_PKG_VERSION").into();
        recorder.write(What::Run { layer: "sim".into(), seed, clouds, nodes, liars: Vec::new(), version });
        form(&cluster, &port).await.expect("nothing keeps the cluster from forming");
        let ended = timeout(LIMIT, read_at_stale_nodes(&cluster, &port, &world, case)).await;
        cluster.seats().iter().for_each(|seat| cluster.kill(seat));
        let history = recorder.finish();
        match ended {
            Ok(()) => check(&Run::of(&history).expect("it begins with the record of its run")),
            Err(_) => Verdict::Unknown(format!("the scenario did not end; its last record is {:?}", history.last())),
        }
    })
}

async fn read_at_stale_nodes(cluster: &Cluster, port: &SimPort, world: &World, case: Case) {
    let [aws, azure, gcp] = CLOUDS.map(|cloud| cluster.seats_of(cloud));
    let client = Client::new(world, 0);
    let write = async |name: &str, text: &str| while !client.force(name, text).await {};
    while !declare(world, "aws").await {
        sleep(POLL).await;
    }
    // A renewed cloud starts empty, so it can only agree with gcp that the value is absent.
    write(if case == Case::Renewed { "other" } else { NAME }, "old").await;
    sleep(4 * POLL).await;

    let leader = cluster.leader(&aws).expect("there was no fault yet");
    let stale = aws.iter().find(|seat| (**seat == leader) == (case == Case::DeposedLeader));
    let stale = Vec::from_iter(stale.filter(|_| case != Case::Renewed).cloned());
    let current = Vec::from_iter(aws.iter().filter(|seat| !stale.contains(seat)).cloned());
    links(cluster, &gcp, Network::cut);
    links(cluster, &stale, Network::cut);
    write(NAME, "new").await;

    port.keep_out(&azure);
    if case == Case::Renewed {
        sleep(4 * POLL).await;
        aws.iter().for_each(|seat| cluster.kill(seat));
        aws.iter().for_each(|seat| cluster.with(seat, |place| place.disk.wipe()));
        cluster.renew("aws");
        links(cluster, &azure, Network::cut);
        links(cluster, &gcp, Network::heal);
        for seat in &aws {
            cluster.start(seat).await.expect("its disk is sound");
        }
    } else {
        port.keep_out(&current);
    }
    // On stale state, the first write would change nothing, and the second would conflict.
    let put = |version| Request::Write { text: Some("old".into()), version, force: false };
    for request in [Request::Get, Request::List, put(None), put(Some(2)), Request::Get] {
        client.run(NAME, request).await;
    }
    if case == Case::WithoutBarrier {
        let read = world.port.call("aws", Call::get(&["v1", "objects"])).map(|listed| {
            let listed: Objects = serde_json::from_value(listed.ok()?).ok()?;
            Some(read_of(listed.objects.iter().find(|object| object.kind == VALUE)))
        });
        client.record(NAME, Request::Get, read.boxed()).await;
    }

    links(cluster, if case == Case::Renewed { &azure } else { &gcp }, Network::heal);
    links(cluster, &stale, Network::heal);
    while client.run(NAME, Request::Get).await == Outcome::Failed {}
}

/// Cuts or heals the links between these nodes and all others.
pub(super) fn links(cluster: &Cluster, inside: &[Seat], change: fn(&Network, &Seat, &Seat)) {
    for other in cluster.seats().iter().filter(|seat| !inside.contains(seat)) {
        for seat in inside {
            change(&cluster.network, seat, other);
            change(&cluster.network, other, seat);
        }
    }
}
