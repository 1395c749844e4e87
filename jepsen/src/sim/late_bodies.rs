//! Seeded runs in which gcp votes on an event, keeps its body back for a random time, and then gives it to one cloud
//! alone. The other has asked in vain so often that its next request is far off. It must get the body from the new voter.

use super::cluster::Cluster;
use super::entropy;
use super::lane::Lane;
use super::liar::tamper::{Hands, Lying, Message, Tamperer, now};
use super::port::SimPort;
use super::run::form;
use super::swarm::Swarm;
use super::trace::Trace;
use crate::port::{Event, Port};
use crate::random::Random;
use crate::world::POLL;
use anyhow::{Context, Result};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::mirrors::PeerLimits;
use tercet_core::tenants::Confirm;
use tercetd::federation::frames::{Answer, Reply};
use tokio::time::{Instant, sleep, timeout};

const LIAR: &str = "gcp";
const WITHHELD: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(90));
/// The favoured cloud asks the liar with every second request, and its requests are at most a minute apart.
const FAVOURED_LIMIT: Duration = Duration::from_secs(240);
/// How much later than the favoured cloud the other may get the body.
const LIMIT: Duration = Duration::from_secs(3);

struct LateBodies {
    favoured: &'static str,
    from: Instant,
}

impl Lying for LateBodies {
    fn sends(&mut self, _: &mut Hands, lane: &Lane, mut message: Message) -> Vec<(Duration, Message)> {
        let is_given = lane.to.starts_with(self.favoured) && Instant::now() >= self.from;
        match &mut message {
            Message::Reply(Reply::Chunk { chunk, .. }) if !is_given => chunk.bodies.clear(),
            Message::Reply(Reply::Answer { answer: Answer::Bodies(bodies), .. }) if !is_given => bodies.clear(),
            _ => {}
        }
        vec![now(message)]
    }
}

/// Runs a seed on a thread of its own. The error says what went wrong.
pub fn run(seed: u64) -> Result<()> {
    entropy::simulated(seed, move || async move {
        let timers = Swarm::draw(seed, None).timers;
        let cluster = Cluster::sized(seed, timers, Trace::new(None, false), 1, PeerLimits::default());
        let port = SimPort::new(cluster.clone());
        form(&cluster, &port).await.expect("nothing keeps the cluster from forming");

        let ended = play(&cluster, &port, Random::new(seed, 32)).await;
        cluster.seats().iter().for_each(|seat| cluster.kill(seat));
        ended
    })
}

async fn play(cluster: &Cluster, port: &SimPort, mut random: Random) -> Result<()> {
    let [favoured, other] = *random.choose(&[["aws", "azure"], ["azure", "aws"]]);
    let lying = Box::new(LateBodies { favoured, from: Instant::now() + random.between(WITHHELD.0, WITHHELD.1) });
    let hands = Hands::new(cluster, LIAR, &Arc::default());
    cluster.network.tamper(&cluster.seats_of(LIAR)[0], Arc::new(Mutex::new(Tamperer { hands, lying })));

    let event = Event { confirm: Confirm::Auto, id: "c-late".into(), payload: "late".into() };
    port.submit(LIAR, &event).await;
    let until_known = async |cloud| {
        while port.look(cloud, &event).await.is_none() {
            sleep(POLL).await;
        }
    };

    timeout(FAVOURED_LIMIT, until_known(favoured)).await.with_context(|| format!("{favoured} never got the body"))?;
    timeout(LIMIT, until_known(other))
        .await
        .with_context(|| format!("{other} lacks a body that {favoured} has voted on"))
}
