//! The root keys of a quorum of clouds act as an administrator when there is none, or the last one is lost. They can
//! sign a change, and a short-lived pass that authenticates API requests.

use crate::base::declared::{Declared, Needs, ObjectId, Writers, parse_spec};
use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, FedId};
use crate::base::records::{Fatal, Records};
use crate::base::roots::{RootSignature, RootUpdate, Roots};
use crate::base::signature::{Signature, SigningKey};
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain};
use hex::FromHex;

/// The maximum difference between the time in a pass (a bearer token signed by root keys) and the clock of the node
/// that checks it.
pub const PASS_WINDOW_MS: u64 = 300_000;
/// The prefix that distinguishes a pass, which root keys sign, from other bearer tokens.
const BEGINNING: &str = "root.";

/// A pass: a short-lived bearer token that the clouds' root keys sign. It belongs to no account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pass {
    pub at: WallMillis,
    pub roots: Vec<RootSignature>,
}

/// The object kind of a root update, named by its serial. The clouds propose it, so that a change is executed under the
/// same root keys whenever it is replayed.
pub const ROOT_UPDATE: &str = "root-update";

impl Declared for RootUpdate {
    const KIND: &'static str = ROOT_UPDATE;
    const SINCE: u32 = crate::base::rules::ROOT_UPDATES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if id.name != self.serial.to_string() {
            return Err("its name is its serial".into());
        }
        Ok(Needs { cloud: Some(self.cloud.clone()), writers: Writers::Clouds, ..Needs::default() })
    }

    fn may_become(&self, _: Option<&Self>) -> Result<(), String> {
        Err("a root update never changes".into())
    }
}

/// The root keys in force at the register's current height.
pub fn in_force(records: &dyn Records, genesis: &Genesis) -> Result<Roots, Fatal> {
    let mut roots = Roots::new(genesis);
    let objects = super::objects(records, Some(ROOT_UPDATE), None, usize::MAX)?;
    roots.follow(objects.into_iter().filter_map(|(_, object)| parse_spec(&object.spec?).ok()));
    Ok(roots)
}

impl Pass {
    /// Creates a pass (a bearer token signed by root keys) that is valid only at `cloud`, after that cloud has been
    /// replaced so many times.
    pub fn sign_for<'a>(
        fed: &FedId,
        cloud: &CloudId,
        replacements: u32,
        at: WallMillis,
        keys: impl IntoIterator<Item = &'a (CloudId, SigningKey)>,
    ) -> Self {
        let message = Self::message_for(fed, cloud, replacements, at);
        let sign = |(cloud, key): &(CloudId, SigningKey)| RootSignature {
            cloud: cloud.clone(),
            signature: key.sign(&message),
        };
        Self { at, roots: keys.into_iter().map(sign).collect() }
    }

    /// The message that root keys sign for a pass (a short-lived bearer token) that is valid at one cloud only.
    pub fn message_for(fed: &FedId, cloud: &CloudId, replacements: u32, at: WallMillis) -> Vec<u8> {
        let name = if mutant!(PassNotBound) { "" } else { cloud.as_str() };
        Writer::new(domain::BOUND_PASS).raw(&fed.0).lp(name.as_bytes()).u32(replacements).u64(at.0).finish()
    }

    /// The text of this root-signed bearer token: `root.TIME`, then `.CLOUD.SIGNATURE` for each root key.
    pub fn to_text(&self) -> String {
        let signed = self.roots.iter().map(|root| format!(".{}.{}", root.cloud, hex::encode(root.signature.0)));
        format!("{BEGINNING}{}{}", self.at.0, signed.collect::<String>())
    }

    /// Parses a bearer token as a pass signed by root keys, without verifying it. Returns `None` for any other token.
    pub fn read(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(BEGINNING)?.split('.');
        let at = WallMillis(parts.next()?.parse().ok()?);
        let mut roots = Vec::new();
        while let Some(cloud) = parts.next() {
            let signature = FromHex::from_hex(parts.next()?).ok()?;
            roots.push(RootSignature { cloud: CloudId::new(cloud).ok()?, signature: Signature(signature) });
        }
        Some(Self { at, roots })
    }

    /// Whether this bearer token was signed for `cloud` alone by a quorum of root keys, and is valid at `now`.
    pub fn opens_at(&self, cloud: &CloudId, replacements: u32, roots: &Roots, now: WallMillis) -> bool {
        self.at.0.abs_diff(now.0) <= PASS_WINDOW_MS
            && roots.is_quorum(&self.roots, &Self::message_for(roots.fed_id(), cloud, replacements, self.at))
    }
}
