//! What one cloud keeps of a role's statuses, and how a reader merges the clouds' lists.

use tercet_core::ids::{FedId, LeaseId, TenantId};
use tercet_core::rejection::Code;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::statuses::{Entry, MAX_CANDIDATES, Stored, Update, last_holder, merge};
use tercet_core::time::Millis;

const START: Millis = Millis(0);
const LATER: Millis = Millis(1_000);

fn key() -> SigningKey {
    SigningKey::from_seed(&[1; 32])
}

/// A status that lasts from `START` to `LATER`.
fn status(name: &str, version: u64, fencing_token: Option<u64>) -> Entry {
    let (candidate, status) = (Some(name.into()), Some("{}".into()));
    let (key, signature) = (key().public(), Signature([0; 64]));
    Entry {
        update: Update { candidate, version, status, ttl_ms: 1_000, fencing_token, key, signature },
        expired: false,
    }
}

fn tombstone(name: Option<&str>, version: u64) -> Entry {
    let update =
        Update { candidate: name.map(Into::into), status: None, ttl_ms: 0, ..status("", version, None).update };
    Entry { update, expired: false }
}

fn cloud(entries: &[Entry]) -> Stored {
    let mut stored = Stored::default();
    for entry in entries {
        stored.accept(entry, START).unwrap();
    }
    stored
}

/// The versions of the live statuses, and that of the last holder's.
fn read(lists: &[&Vec<Entry>]) -> (Vec<u64>, Option<u64>) {
    let named = ["aws", "azure", "gcp"].iter().zip(lists).map(|(name, list)| (name.parse().unwrap(), list.to_vec()));
    let merged = merge(&Vec::from_iter(named), |clouds| clouds.len() >= 2);
    let live = merged.iter().filter(|it| !it.expired).map(|it| it.update.version).collect();
    (live, last_holder(merged.iter().map(|it| &it.update)).map(|it| it.version))
}

#[test]
fn one_cloud_neither_hides_nor_prolongs_a_status() {
    let (old, new) = (cloud(&[status("a", 1, None)]), cloud(&[status("a", 2, None)]));
    let lists = [Vec::new(), old.entries(START), old.entries(LATER), new.entries(START), new.entries(LATER)];
    let (live, expired) = (&lists[3], &lists[4]);
    for lie in &lists {
        for other in &lists[..4] {
            assert_eq!(read(&[lie, other, live]).0, [2]);
        }
        assert!(read(&[lie, expired, expired]).0.is_empty());
    }
    assert!(read(&[&Vec::new(), expired]).0.is_empty(), "one cloud is renewed, and one is down");
}

#[test]
fn the_last_holders_status_remains_until_it_is_removed_in_any_order_of_arrival() {
    let mut entries = [status("new", 1, Some(8)), status("deposed", 2, Some(7)), tombstone(Some("new"), 3)];
    let mut stored = cloud(&entries);
    let before = stored.entries(START);
    entries.reverse();
    assert_eq!(cloud(&entries).entries(START), before);
    assert_eq!(read(&[&before, &before]), (vec![2], Some(1)));
    assert_eq!(read(&[&stored.entries(LATER), &Vec::new()]), (vec![], Some(1)));

    assert_eq!(stored.accept(&tombstone(None, 4), START), Ok(true));
    assert_eq!(stored.accept(&entries[2], START), Ok(false));
    assert_eq!(stored.accept(&status("new", 5, None), START), Ok(true));
    assert_eq!(read(&[&before, &stored.entries(START)]), (vec![5], None));
}

#[test]
fn a_replay_does_not_extend_a_status() {
    let mut stored = cloud(&[status("a", 1, Some(1))]);
    assert_eq!(stored.accept(&status("a", 1, Some(1)), LATER), Ok(false));
    assert!(stored.entries(LATER)[0].expired);
}

#[test]
fn a_full_role_refuses_new_candidates_until_one_expires_and_never_grows() {
    let named = |n: u64| status(&n.to_string(), n, None);
    let mut stored = cloud(&Vec::from_iter((0..MAX_CANDIDATES as u64).map(named)));
    let full = stored.clone();
    assert_eq!(stored.accept(&status("late", 99, Some(1)), START).unwrap_err().code(), Code::TooLarge);
    assert_eq!(stored, full);
    assert_eq!(stored.accept(&status("0", 99, None), START), Ok(true));
    for n in 100..300 {
        assert_eq!(stored.accept(&named(n), Millis(n * 100)), Ok(true));
    }
    assert_eq!(stored.entries(LATER).len(), MAX_CANDIDATES);
}

#[test]
fn a_candidate_that_writes_too_often_does_not_block_the_others() {
    let mut stored = cloud(&Vec::from_iter((0..100).map(|version| status("a", version, None))));
    let before = stored.clone();
    assert_eq!(stored.accept(&status("a", 100, None), START).unwrap_err().code(), Code::TooFrequent);
    assert_eq!(stored, before);
    assert_eq!(stored.accept(&status("b", 100, None), START), Ok(true));
    assert_eq!(stored.accept(&status("a", 100, None), Millis(100)), Ok(true));
}

#[test]
fn a_signature_covers_the_role_and_every_field() {
    let (fed, tenant, role) = (FedId([1; 32]), TenantId::new("shop").unwrap(), LeaseId::new("pg").unwrap());
    let mut update = status("a", 1, None).update;
    update.signature = key().sign(&update.message(&fed, &tenant, &role));
    assert!(update.is_signed(&fed, &tenant, &role));
    assert!(!update.is_signed(&FedId([2; 32]), &tenant, &role));
    assert!(!update.is_signed(&fed, &TenantId::new("other").unwrap(), &role));
    assert!(!update.is_signed(&fed, &tenant, &LeaseId::new("other").unwrap()));
    for changed in [
        Update { candidate: None, ..update.clone() },
        Update { version: 2, ..update.clone() },
        Update { status: None, ..update.clone() },
        Update { ttl_ms: 2_000, ..update.clone() },
        Update { fencing_token: Some(1), ..update.clone() },
    ] {
        assert!(!changed.is_signed(&fed, &tenant, &role), "{changed:?}");
    }
}
