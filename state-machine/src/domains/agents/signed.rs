//! Ed25519 signatures of agents. Every cloud knows an agent's HMAC secret, but only the agent has its signing key. A signed request
//! names the cloud that it is for, so the cloud that receives it cannot replay it at another.

use crate::base::ids::{CloudId, FedId};
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain, sha256};
use hex::FromHex;
use std::fmt;
use std::str::FromStr;

/// A POST request of an agent or a device to one cloud.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The federation in which the signature is valid.
    pub fed: &'a FedId,
    /// The receiving cloud. It is signed, so that this cloud cannot replay the request at another.
    pub cloud: &'a CloudId,
    /// The URL path, such as `/v1/devices/nyc-1/secrets`.
    pub path: &'a str,
    /// The request's body, exactly as it is sent.
    pub body: &'a [u8],
}

/// The signature of a [`Request`]. It travels in a header, as `SENT_AT.SIGNATURE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestSignature {
    /// The time of sending, by the agent's wall clock. The signature covers it.
    pub sent_at: WallMillis,
    /// The Ed25519 signature by the agent's key.
    pub signature: Signature,
}

impl Request<'_> {
    /// Signs the request together with its time of sending.
    pub fn sign(&self, key: &SigningKey, sent_at: WallMillis) -> RequestSignature {
        RequestSignature { sent_at, signature: key.sign(&self.message(sent_at)) }
    }

    /// Verifies the request's signature. The caller must also check `sent_at` against its clock, to limit replays.
    pub fn is_signed_by(&self, key: &PublicKey, signed: &RequestSignature) -> bool {
        key.verify(&self.message(signed.sent_at), &signed.signature).is_ok()
    }

    fn message(&self, sent_at: WallMillis) -> Vec<u8> {
        let cloud = if mutant!(AgentRequestNamesNoCloud) { "" } else { self.cloud.as_str() };
        let out = Writer::new(domain::AGENT_REQUEST).raw(&self.fed.0).lp(cloud.as_bytes());
        out.lp(self.path.as_bytes()).u64(sent_at.0).raw(&sha256(self.body).0).finish()
    }
}

impl RequestSignature {
    /// The name of the HTTP header that carries the signature.
    pub const HEADER: &str = "tercet-agent-signature";
}

impl fmt::Display for RequestSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.sent_at.0, hex::encode(self.signature.0))
    }
}

impl FromStr for RequestSignature {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "a request's signature is the time in milliseconds, a dot, and 128 hexadecimal digits";
        let (sent_at, digits) = text.split_once('.').ok_or(FORM)?;
        let signature = Signature(FromHex::from_hex(digits).map_err(|_| FORM)?);
        Ok(Self { sent_at: WallMillis(sent_at.parse().map_err(|_| FORM)?), signature })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_valid_for_one_cloud_path_body_and_time() {
        let (key, fed) = (SigningKey::from_seed(&[1; 32]), FedId([2; 32]));
        let [aws, gcp] = ["aws", "gcp"].map(|cloud| CloudId::new(cloud).unwrap());
        let request = Request { fed: &fed, cloud: &aws, path: "/v1/devices/a/secrets", body: b"{}" };
        let signed: RequestSignature = request.sign(&key, WallMillis(7)).to_string().parse().unwrap();
        assert!(request.is_signed_by(&key.public(), &signed));
        assert!(!request.is_signed_by(&key.public(), &RequestSignature { sent_at: WallMillis(8), ..signed }));
        for other in [
            Request { cloud: &gcp, ..request },
            Request { path: "/v1/devices/b/secrets", ..request },
            Request { body: b"[]", ..request },
        ] {
            assert!(!other.is_signed_by(&key.public(), &signed), "{other:?}");
        }
    }
}
