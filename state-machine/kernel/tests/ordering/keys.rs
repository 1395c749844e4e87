//! The clouds' keys. Signatures and verdicts on them are cached, because a search meets each statement many times.

use std::cell::RefCell;
use std::collections::BTreeMap;
use tercet_kernel::base::codec;
use tercet_kernel::base::genesis::{CLOUDS, Genesis, Voter};
use tercet_kernel::base::ids::{CloudId, FedId, Hash, NodeId};
use tercet_kernel::base::opening::Opening;
use tercet_kernel::base::roots::Roots;
use tercet_kernel::base::signature::SigningKey;
use tercet_kernel::base::signer_set::SignerSet;
use tercet_kernel::base::wire::sha256;
use tercet_kernel::ordering::{Signed, Statement};

pub const NAMES: [&str; CLOUDS] = ["aws", "azure", "gcp"];
/// A cache is emptied at this size, so that a long search does not fill the memory.
const MAX_CACHED: usize = 200_000;

// The quorum tells the two clusters of `genesis` apart.
thread_local! {
    static KEYS: RefCell<BTreeMap<(u32, Signer), (SigningKey, SignerSet)>> = const { RefCell::new(BTreeMap::new()) };
    static SIGNED: RefCell<BTreeMap<(u32, Signer, Statement), Signed>> = const { RefCell::new(BTreeMap::new()) };
    static VERDICTS: RefCell<BTreeMap<Hash, bool>> = const { RefCell::new(BTreeMap::new()) };
}

/// The keys of one epoch of a cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signer {
    pub cloud: usize,
    pub epoch: u32,
    /// Whether a successor's root key certifies them, and not the one in the genesis.
    pub is_successor: bool,
}

pub fn key(name: &str) -> SigningKey {
    SigningKey::from_seed(&sha256(name.as_bytes()).0)
}

pub fn cloud_id(cloud: usize) -> CloudId {
    CloudId::new(NAMES[cloud]).unwrap()
}

pub fn root_key(cloud: usize, is_successor: bool) -> SigningKey {
    key(&format!("root {cloud} {is_successor}"))
}

/// With weights, aws has 2 and the quorum is 3.
pub fn genesis(is_weighted: bool) -> Genesis {
    let weight = |cloud| 1 + u32::from(is_weighted && cloud == 0);
    let voter =
        |cloud| Voter { cloud: cloud_id(cloud), weight: weight(cloud), root_key: root_key(cloud, false).public() };
    Genesis { voters: (0..CLOUDS).map(voter).collect(), quorum: 2 + u32::from(is_weighted), nonce: [7; 32] }
}

/// The root keys after the other two clouds have approved a successor whose first epoch is 1.
pub fn replace(roots: &Roots, cloud: usize) -> Roots {
    let mut update = roots.draft(&cloud_id(cloud), root_key(cloud, true).public(), [], Some(1));
    for by in (0..CLOUDS).filter(|by| *by != cloud) {
        update.sign(roots.fed_id(), &cloud_id(by), &root_key(by, false));
    }

    let mut roots = roots.clone();
    roots.push(update).unwrap();
    roots
}

pub fn sign(roots: &Roots, signer: Signer, statement: Statement) -> Signed {
    let (fed, quorum) = (roots.fed_id(), roots.genesis().quorum);
    let sign = || {
        let (key, signers) = KEYS.with_borrow_mut(|cache| cached(cache, (quorum, signer), || certify(fed, signer)));
        let epoch = Opening::from(signers.clone()).id(fed);
        let signatures = vec![(signers.keys[0].0.clone(), key.sign(&statement.bytes(fed, &signers.cloud, &epoch)))];
        Signed { statement, cloud: signer.cloud, epoch, signers, signatures }
    };
    SIGNED.with_borrow_mut(|cache| cached(cache, (quorum, signer, statement), sign))
}

/// The key of an epoch's only node, and its signer set.
fn certify(fed: &FedId, signer: Signer) -> (SigningKey, SignerSet) {
    let key = key(&format!("{signer:?}"));
    let keys = vec![(NodeId::new("node-1").unwrap(), key.public())];
    let signers = SignerSet::unsigned(cloud_id(signer.cloud), signer.epoch, 0, keys);
    (key, signers.signed_by(fed, &root_key(signer.cloud, signer.is_successor)))
}

pub fn is_valid(roots: &Roots, signed: &Signed) -> bool {
    let question = sha256(&codec::encode(&(roots.latest(), signed)));
    VERDICTS.with_borrow_mut(|cache| cached(cache, question, || signed.is_valid(roots)))
}

fn cached<K: Ord, V: Clone>(cache: &mut BTreeMap<K, V>, key: K, compute: impl FnOnce() -> V) -> V {
    if cache.len() == MAX_CACHED {
        cache.clear();
    }
    cache.entry(key).or_insert_with(compute).clone()
}
