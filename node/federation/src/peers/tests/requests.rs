//! Requests of domains.

use super::sim::{Sim, cloud};
use crate::domains::queues::ReadClock;
use crate::peers::Shared;
use crate::peers::frames::Extension;
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_core::ids::CloudId;

#[derive(Serialize, Deserialize)]
struct FromTheFuture;

impl CloudRequest for FromTheFuture {
    const TOPIC: &'static str = "future/request";
    type Answer = ();

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    fn admit_answer((): &mut ()) -> Result<(), Refused> {
        Ok(())
    }

    async fn answer(self, _: &Shared, _: &CloudId) {}
}

#[tokio::test(start_paused = true)]
async fn a_request_with_an_unknown_topic_fails_at_once_and_keeps_the_connection() {
    let sim = Sim::start(1).await;
    let (shared, gcp, limit) = (sim.federation("aws").await.shared.clone(), cloud("gcp"), Duration::from_secs(5));
    let (link, begun) = (shared.peer_status.link(&gcp).unwrap(), tokio::time::Instant::now());
    assert_eq!(shared.request(&gcp, FromTheFuture, limit).await, None);
    assert!(matches!(shared.request(&gcp, ReadClock, limit).await, Some(Ok(_))));
    assert!(begun.elapsed() < Duration::from_secs(1) && !link.wishes.is_closed());
    sim.stop().await;
}

#[test]
fn extension_frames_keep_their_bytes_and_a_short_one_is_not_read() {
    let request = Extension::Request { id: 7, topic: "a/b".into(), body: Bytes::from_static(b"x") };
    let frame = request.encode();
    assert_eq!(&frame[..], b"\xe0\x01\0\0\0\0\0\0\0\x07\x03a/bx");
    assert!((0..frame.len() - 1).all(|end| Extension::decode(&frame.slice(..end)).is_none()));
    let responses = [None, Some(Bytes::new())].map(|body| Extension::Response { id: 7, body });
    let waits = Extension::Waits { disk_ms: 1_500, commit_ms: u32::MAX, is_slow: true };
    for message in [request, waits].into_iter().chain(responses) {
        assert_eq!(Extension::decode(&message.encode()), Some(message));
    }
}

#[test]
fn no_two_requests_share_a_topic() {
    let topics = crate::domains::TOPICS;
    assert_eq!(topics.iter().map(|topic| topic.name).collect::<BTreeSet<_>>().len(), topics.len());
}
