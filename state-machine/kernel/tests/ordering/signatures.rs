//! Which signed statements a cloud refuses.

use super::keys::{self, Signer, cloud_id, key, root_key};
use super::world::legacy_block;
use tercet_kernel::base::ids::{EpochId, Hash, NodeId};
use tercet_kernel::base::roots::Roots;
use tercet_kernel::base::signer_set::SignerSet;
use tercet_kernel::ordering::{BlockId, Era, Rank, Signed, Statement, Term};

const AWS: Signer = Signer { cloud: 0, epoch: 0, is_successor: false };

fn roots() -> Roots {
    Roots::new(&keys::genesis(false))
}

fn block(number: u64) -> BlockId {
    BlockId { rank: Rank::Term { term: Term { era: Era::default(), number }, height: 1 }, hash: Hash([1; 32]) }
}

/// A complaint of aws under a rotated set with these nodes' keys, signed by the nodes at these positions.
fn complaint(node_keys: [&str; 3], signed_by: &[usize]) -> Signed {
    let (fed, statement, epoch) = (*roots().fed_id(), Statement::Complain(Term::default()), EpochId([1; 16]));
    let node = |at: usize| NodeId::new(format!("aws-{at}")).unwrap();
    let keys = (0..3).map(|at| (node(at), key(node_keys[at]).public())).collect();
    let signers = SignerSet::unsigned(cloud_id(0), 0, 1, keys).signed_by(&fed, &root_key(0, false));
    let message = statement.bytes(&fed, &cloud_id(0), &epoch);
    let signatures = signed_by.iter().map(|at| (node(*at), key(node_keys[*at]).sign(&message))).collect();
    Signed { statement, cloud: 0, epoch, signers, signatures }
}

#[test]
fn a_statement_needs_a_majority_of_nodes_with_distinct_keys() {
    assert!(complaint(["a", "b", "c"], &[0, 2]).is_valid(&roots()));
    assert!(!complaint(["a", "b", "c"], &[0]).is_valid(&roots()));
    assert!(!complaint(["a", "b", "c"], &[0, 0]).is_valid(&roots()));
    assert!(!complaint(["a", "a", "c"], &[0, 1]).is_valid(&roots()));
}

#[test]
fn a_signature_holds_for_one_statement_cloud_epoch_and_cluster() {
    let signed = keys::sign(&roots(), AWS, Statement::Offer(block(0)));
    assert!(signed.is_valid(&roots()));

    assert!(!Signed { statement: Statement::Accept(block(0)), ..signed.clone() }.is_valid(&roots()));
    assert!(!Signed { statement: Statement::Offer(block(3)), ..signed.clone() }.is_valid(&roots()));
    assert!(!Signed { epoch: EpochId([1; 16]), ..signed.clone() }.is_valid(&roots()));
    assert!(!signed.is_valid(&Roots::new(&keys::genesis(true))));
    for cloud in [1, 3, usize::MAX] {
        assert!(!Signed { cloud, ..keys::sign(&roots(), AWS, Statement::Accept(block(0))) }.is_valid(&roots()));
    }
}

#[test]
fn only_a_terms_leader_offers_and_nobody_accepts_a_legacy_block() {
    assert!(!keys::sign(&roots(), AWS, Statement::Offer(block(1))).is_valid(&roots()));
    assert!(!keys::sign(&roots(), AWS, Statement::Accept(legacy_block(1))).is_valid(&roots()));
}

#[test]
fn a_predecessor_and_its_successor_each_sign_only_in_their_own_era() {
    let (before, after) = (Era::default(), Era { root_serial: 1, epochs: [1, 0, 0] });
    let replaced = keys::replace(&roots(), 0);
    let complain = |signer, era| keys::sign(&replaced, signer, Statement::Complain(Term { era, number: 0 }));
    let successor = Signer { epoch: 1, is_successor: true, ..AWS };

    assert!(complain(AWS, before).is_valid(&replaced));
    assert!(complain(successor, after).is_valid(&replaced));

    assert!(!complain(successor, before).is_valid(&replaced));
    assert!(!complain(AWS, after).is_valid(&replaced));
    assert!(!complain(Signer { epoch: 1, ..AWS }, after).is_valid(&replaced), "the old root key certifies a new epoch");
    assert!(!complain(successor, after).is_valid(&roots()), "the root update is unknown");
}
