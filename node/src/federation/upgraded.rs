//! While a cloud is upgraded node by node, those with the older program could not read the commands of the newer one. So these wait.

use super::Shared;
use super::board::lock;
use crate::peer::{Handler, Method};
use bytes::Bytes;
use futures::future::join_all;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::register::RULES;
use tokio::time::{Instant, timeout};

const LIMIT: Duration = Duration::from_millis(500);
/// For so long the others' answers hold.
const KNOWN: Duration = Duration::from_secs(30);

/// When all were found last to know which rules.
#[derive(Default)]
pub(super) struct Upgraded(Mutex<Option<(Instant, u32)>>);

pub(super) fn method() -> (Method, Handler) {
    (Method::Rules, Arc::new(|_, _| Box::pin(async { Ok(Bytes::copy_from_slice(&RULES.to_be_bytes())) })))
}

pub(super) async fn is_upgraded(shared: &Shared) -> bool {
    all_know(shared, RULES).await
}

/// Whether every node of this cloud that answers knows these rules. One that is down holds up nothing.
pub(super) async fn all_know(shared: &Shared, wanted: u32) -> bool {
    if lock(&shared.upgraded.0).is_some_and(|(since, rules)| rules >= wanted && since.elapsed() < KNOWN) {
        return true;
    }
    let mates = shared.directory.cloud_of(&shared.node).into_iter().flat_map(|cloud| &cloud.nodes);
    let mut asked = Vec::new();
    for mate in mates.filter(|mate| mate.node != shared.node) {
        asked.push(timeout(LIMIT, shared.peers.call(&mate.node, Method::Rules, Bytes::new())));
    }
    let is_older = join_all(asked).await.into_iter().flatten().any(|answer| match answer {
        Ok(rules) => rules[..] < wanted.to_be_bytes()[..],
        // So programs refuse it that are older than this question.
        Err(error) => error.kind() == ErrorKind::Other && error.to_string().contains("does not know that method"),
    });
    *lock(&shared.upgraded.0) = (!is_older).then(|| (Instant::now(), wanted));
    !is_older
}
