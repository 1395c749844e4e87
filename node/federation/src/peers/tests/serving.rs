//! Serving a log to other clouds, and when a cloud stops serving it.

use super::sim::{Sim, cloud};
use crate::peers::frames::Request;
use crate::peers::replication::serve::{Subscription, next_chunk};
use bytes::Bytes;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::ids::NodeId;

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_acknowledges_nothing_is_given_up_while_events_come_in() {
    let sim = Sim::start(3).await;
    let (leader, busy) = (sim.leader("gcp").await, sim.leader("azure").await);
    let idle = if busy.as_str() == "azure-2" { "azure-3" } else { "azure-2" };
    let mut connection = sim.dial(idle, &leader).await;
    let fed = sim.federation("gcp").await.shared.fed;
    let epoch = sim.read("gcp", |view| view.state.head(&cloud("gcp")).unwrap().epoch);
    let node = NodeId::new(idle).unwrap();
    let hello = Request::Hello { fed, cloud: cloud("azure"), node, notes: Vec::new() };
    for request in [hello, Request::Subscribe { cloud: cloud("gcp"), epoch, from: 0, serial: 1 }] {
        connection.sink.send(Bytes::from(codec::encode(&request))).await.unwrap();
    }
    let submitting = async {
        for n in 0..60 {
            sim.submit("gcp", &format!("event-{n}")).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let mut chunks = 0;
    let reading = async {
        while let Ok(Some(_)) = connection.source.recv().await {
            chunks += 1;
        }
    };
    tokio::select! {
        () = submitting => panic!("it is still served after a minute"),
        () = reading => {}
    }
    assert!(chunks > 1, "it was served at first");
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn who_reads_a_log_slower_than_it_grows_still_arrives_at_notes() {
    let sim = Sim::start(1).await;
    let epoch = sim.read("gcp", |view| view.state.head(&cloud("gcp")).unwrap().epoch);
    let shared = sim.federation("gcp").await.shared.clone();
    let mut reader = Subscription::new(epoch, 0, 1);
    let mut arrived = Vec::new();
    for round in 0..2 {
        // More than fits into a chunk.
        let names: Vec<String> = (0..2_500).map(|n| format!("event-{round}-{n}")).collect();
        for batch in names.chunks(1_000) {
            sim.submit_all("gcp", batch, 100).await;
        }
        sim.until_heads_agree().await;
        let note = sim.signed("gcp").await.unwrap();
        let chunk = next_chunk(&shared, &cloud("gcp"), &reader, Some(&note)).unwrap().unwrap();
        reader.sends(&chunk);
        arrived.push(chunk.first_index + chunk.leaves.len() as u64 == chunk.note.body.size);
    }
    assert_eq!(arrived, [false, true], "it would be audited nowhere until the log stands still");
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn peers_that_hang_with_their_connections_open_count_as_cut_off() {
    let (sim, limit) = (Sim::start(1).await, Duration::from_secs(3));
    tokio::time::sleep(10 * limit).await;
    assert_eq!(sim.federation("gcp").await.is_cut_off(limit).await, Ok(false));
    sim.stall("gcp", "aws");
    sim.stall("gcp", "azure");
    tokio::time::sleep(limit).await;
    assert_eq!(sim.federation("gcp").await.is_cut_off(limit).await, Ok(true));
    sim.stop().await;
}
