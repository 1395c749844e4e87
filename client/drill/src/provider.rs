//! A provider decides each request by itself, and sends its signed answer only to the auditor. It also sends a "no", because
//! otherwise a hub could infer the answer from the response time.

use crate::http::{self, Link};
use crate::plan::{below, derive, mac, request_index};
use crate::relay::Notice;
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The exclusive upper bound of a score.
const SCORES: u64 = 100;
/// The minimum score at which a provider answers yes, by domain. In any other domain it always answers no.
pub const THRESHOLDS: [(&str, u64); 3] = [("payments", 40), ("identity", 30), ("storage", 20)];

pub struct Provider {
    number: usize,
    scoring: [u8; 32],
    signing: SigningKey,
    /// The index of the first request on which this provider lies. The index is read from the request's context,
    /// because the order of arrival is not deterministic.
    flips_from: Option<u64>,
}

/// A provider's signed answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Signal {
    pub provider: usize,
    pub notice: Notice,
    pub initiated: bool,
    #[serde(with = "hex")]
    signature: [u8; 64],
}

/// A provider's public key, with which the auditor verifies its signals. It is written in hex.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(VerifyingKey);

impl Provider {
    pub fn new(seed: u64, number: usize, flips_from: Option<u64>) -> Self {
        let signing = SigningKey::from_bytes(&derive(seed, &format!("signing key {number}")));
        Self { number, scoring: derive(seed, &format!("scoring key {number}")), signing, flips_from }
    }

    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.signing.verifying_key())
    }

    /// Answers each notice with a signal to the auditor. It never returns.
    pub async fn serve(self, listener: TcpListener, auditor: SocketAddr) {
        http::serve(listener, Arc::new((self, Link::to(auditor))), |state, request| async move {
            let (provider, auditor) = &*state;
            if let Some(notice) = http::message(request).await.and_then(|text| serde_json::from_str(&text).ok()) {
                auditor.tell(serde_json::to_string(&provider.signal(notice)).expect("a signal is JSON")).await;
            }
        })
        .await;
    }

    pub fn signal(&self, notice: Notice) -> Signal {
        let lies = self.flips_from.zip(request_index(&notice)).is_some_and(|(from, index)| index >= from);
        let initiated = self.honest_answer(&notice) != lies;
        let signature = self.signing.sign(&signed(&notice, initiated)).to_bytes();
        Signal { provider: self.number, notice, initiated, signature }
    }

    pub(crate) fn honest_answer(&self, notice: &Notice) -> bool {
        let score = below(mac(&self.scoring, &notice.digest()), SCORES);
        THRESHOLDS.iter().any(|(domain, least)| *domain == notice.domain && score >= *least)
    }
}

impl PublicKey {
    pub(crate) fn has_signed(&self, signal: &Signal) -> bool {
        let signature = Signature::from_bytes(&signal.signature);
        self.0.verify_strict(&signed(&signal.notice, signal.initiated), &signature).is_ok()
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&hex::encode(self.0.as_bytes()))
    }
}

impl std::str::FromStr for PublicKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes: Option<[u8; 32]> = hex::FromHex::from_hex(text).ok();
        let key = bytes.and_then(|bytes| VerifyingKey::from_bytes(&bytes).ok());
        key.map(Self).ok_or("not a public key; give the 64 hex digits that a provider prints when it starts")
    }
}

fn signed(notice: &Notice, initiated: bool) -> Vec<u8> {
    [b"tercet drill signal".as_slice(), &notice.digest(), &[u8::from(initiated)]].concat()
}
