//! The auditor verifies the providers' signed answers, and combines those for one request into a finding. Findings are returned to
//! the caller, and never sent over the network.

use crate::provider::{PublicKey, Signal};
use crate::relay::Notice;
use crate::{PROVIDERS, http};
use serde::{Deserialize, Serialize};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// How long the auditor waits for the other providers after the first signal on a request.
pub const SIGNAL_LIMIT: Duration = Duration::from_secs(5);
/// The maximum number of requests that wait for a signal. Beyond it, the oldest is judged by the signals it has.
pub const MAX_OPEN_REQUESTS: usize = 1024;
/// The most judged requests that are remembered, so that late and repeated signals make no second finding.
const MAX_REMEMBERED_REQUESTS: usize = 8192;
/// The capacity of the queue of unverified signals. Providers wait while it is full.
const MAX_QUEUED_SIGNALS: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub notice: Notice,
    /// Each provider's answer, if it gave one in time.
    pub initiated: [Option<bool>; PROVIDERS],
    /// Whether a quorum of providers answered yes.
    pub success: bool,
}

pub struct Auditor {
    keys: [PublicKey; PROVIDERS],
    quorum: usize,
    /// The requests that still wait for signals, oldest first.
    open: VecDeque<Open>,
    judged: HashSet<[u8; 32]>,
    judged_in_order: VecDeque<[u8; 32]>,
    refused: u64,
}

struct Open {
    notice: Notice,
    initiated: [Option<bool>; PROVIDERS],
    due: Instant,
}

/// The signals that arrive at a listener, not yet checked.
pub fn signals(listener: TcpListener) -> mpsc::Receiver<Signal> {
    let (queue, signals) = mpsc::channel(MAX_QUEUED_SIGNALS);
    tokio::spawn(http::serve(listener, Arc::new(queue), |queue, request| async move {
        if let Some(signal) = http::message(request).await.and_then(|text| serde_json::from_str(&text).ok()) {
            let _ = queue.send(signal).await;
        }
    }));
    signals
}

impl Auditor {
    pub fn new(keys: [PublicKey; PROVIDERS], quorum: usize) -> Self {
        Self {
            keys,
            quorum,
            open: VecDeque::new(),
            judged: HashSet::new(),
            judged_in_order: VecDeque::new(),
            refused: 0,
        }
    }

    /// Waits for the next finding. Nothing is lost if this is cancelled.
    pub async fn next(&mut self, signals: &mut mpsc::Receiver<Signal>) -> Option<Finding> {
        loop {
            let signal = match self.open.front() {
                Some(oldest) => timeout_at(oldest.due, signals.recv()).await.ok().flatten(),
                None => signals.recv().await,
            };
            let Some(signal) = signal else { return self.judge(0) };
            if let Some(finding) = self.hear(signal) {
                return Some(finding);
            }
        }
    }

    /// Records a signal, and returns a finding if that completes one. Only each provider's first answer counts.
    pub fn hear(&mut self, signal: Signal) -> Option<Finding> {
        let provider = signal.provider.wrapping_sub(1);
        if !self.keys.get(provider).is_some_and(|key| key.has_signed(&signal)) {
            self.refused += 1;
            return None;
        }
        let Signal { notice, initiated, .. } = signal;
        if self.judged.contains(&notice.digest()) {
            return None;
        }
        let at = self.open.iter().rposition(|open| open.notice == notice).unwrap_or(self.open.len());
        if at == self.open.len() {
            self.open.push_back(Open { notice, initiated: [None; PROVIDERS], due: Instant::now() + SIGNAL_LIMIT });
        }
        self.open[at].initiated[provider].get_or_insert(initiated);
        if !self.open[at].initiated.contains(&None) {
            return self.judge(at);
        }
        if self.open.len() > MAX_OPEN_REQUESTS { self.judge(0) } else { None }
    }

    /// How many signals were not signed by the provider that they name.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn judge(&mut self, at: usize) -> Option<Finding> {
        let Open { notice, initiated, .. } = self.open.remove(at)?;
        if self.judged_in_order.len() == MAX_REMEMBERED_REQUESTS
            && let Some(oldest) = self.judged_in_order.pop_front()
        {
            self.judged.remove(&oldest);
        }
        let digest = notice.digest();
        self.judged.insert(digest);
        self.judged_in_order.push_back(digest);
        let success = initiated.iter().filter(|answer| **answer == Some(true)).count() >= self.quorum;
        Some(Finding { notice, initiated, success })
    }
}
