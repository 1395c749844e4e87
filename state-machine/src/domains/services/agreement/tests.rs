use super::*;
use crate::base::genesis::Voter;
use crate::base::ids::Hash;
use crate::base::signature::SigningKey;
use crate::domains::services::{Peer, Revision, VolumeIdentity};

const WEB: &str = "shop/web";
const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];

/// A cloud at this height, on which the service last changed at `changed`. Version 0 stands for its removal.
fn offer(height: u64, changed: u64, version: u64) -> Offer {
    let definition = serde_json::json!({ "tier": "bronze", "image": format!("web:{version}") });
    let mut run = Revision::new(version, serde_json::from_value(definition).unwrap(), BTreeMap::new());
    run.value_ids.insert("db".into(), Hash([1; 32]));
    let assignments = (version > 0).then(|| (WEB.to_owned(), Assignment::new(run, None))).into_iter().collect();
    Offer { height, address: None, assignments, changed: [(WEB.to_owned(), changed)].into() }
}

fn agree(heights: &mut Heights, offers: &[Offer]) -> Agreement {
    let clouds = CLOUDS.map(|cloud| CloudId::new(cloud).unwrap());
    let voter = |cloud| Voter { cloud, weight: 1, root_key: SigningKey::from_seed(&[1; 32]).public() };
    let genesis = Genesis { voters: clouds.clone().map(voter).into(), quorum: 2, nonce: [0; 32] };
    let held = heights.assigned().cloned().collect();
    heights.agree(&genesis, &clouds.into_iter().zip(offers.iter().cloned()).collect::<Vec<_>>(), &held)
}

/// The version that the device runs after these answers; `None` if it keeps what it has.
fn version(heights: &mut Heights, offers: &[Offer]) -> Option<u64> {
    agree(heights, offers).decided.remove(WEB).map(|it| it.map_or(0, |it| it.assignment.run.version))
}

#[test]
fn one_cloud_starts_changes_and_stops_nothing() {
    let mut heights = Heights::default();
    assert_eq!(agree(&mut heights, &[offer(9, 9, 7), offer(4, 0, 0), offer(4, 0, 0)]), Agreement::default());
    assert_eq!(version(&mut heights, &[offer(5, 5, 1), offer(6, 5, 1)]), Some(1));
    let (mut moved, mut false_secret) = (offer(5, 5, 1), offer(5, 5, 1));
    moved.address = Some("192.0.2.1".into());
    false_secret.assignments.values_mut().for_each(|it| it.run.value_ids.values_mut().for_each(|id| id.0[0] = 9));
    for lie in [offer(u64::MAX, u64::MAX, 7), offer(u64::MAX, 6, 0), offer(u64::MAX, u64::MAX, 1), moved, false_secret]
    {
        assert_eq!(agree(&mut heights, &[lie.clone(), offer(5, 5, 1)]).disputed, [WEB.to_owned()].into());
        assert_eq!(version(&mut heights, &[lie, offer(5, 5, 1), offer(5, 5, 1)]), Some(1));
    }
}

#[test]
fn a_liar_and_a_lagging_cloud_undo_neither_an_update_nor_a_removal() {
    let mut heights = Heights::default();
    assert_eq!(version(&mut heights, &[offer(7, 7, 2), offer(7, 7, 2)]), Some(2));
    assert_eq!(version(&mut heights, &[offer(99, 5, 1), offer(6, 5, 1)]), None);
    assert_eq!(version(&mut heights, &[offer(99, 0, 0), offer(4, 0, 0)]), None);
    assert_eq!(version(&mut heights, &[offer(9, 9, 0), offer(9, 9, 0)]), Some(0));
    assert_eq!(version(&mut heights, &[offer(99, 8, 3), offer(8, 8, 3)]), None);
}

#[test]
fn a_device_follows_a_rollback_of_the_register_once_that_has_regained_its_height() {
    let mut heights = Heights::default();
    assert_eq!(version(&mut heights, &[offer(7, 7, 2), offer(7, 7, 2)]), Some(2));
    assert_eq!(version(&mut heights, &[offer(6, 5, 1), offer(6, 5, 1)]), None);
    assert_eq!(version(&mut heights, &[offer(7, 5, 1), offer(8, 5, 1)]), Some(1));
}

#[test]
fn an_answer_without_the_height_of_the_change_does_not_count() {
    let vague = Offer { changed: BTreeMap::new(), ..offer(7, 7, 2) };
    assert_eq!(version(&mut Heights::default(), &[vague.clone(), offer(7, 7, 2)]), None);
    assert_eq!(version(&mut Heights::default(), &[vague.clone(), vague]), None);
}

#[test]
fn no_cloud_can_withhold_a_part_of_an_assignment() {
    let mut whole = offer(5, 5, 1);
    let assignment = whole.assignments.get_mut(WEB).unwrap();
    assignment.peers.push(Peer { name: "a".parse().unwrap(), cloud: "aws".parse().unwrap(), address: None });
    assignment.volumes.insert("data".into(), VolumeIdentity::default());

    let agreed = |offers: &[Offer]| Some(agree(&mut Heights::default(), offers).decided.remove(WEB)??.assignment);
    let omissions: [fn(&mut Assignment); 3] =
        [|it| it.peers.clear(), |it| it.volumes.clear(), |it| it.run.value_ids.clear()];
    for omit in omissions {
        let mut partial = whole.clone();
        partial.assignments.values_mut().for_each(omit);
        assert_eq!(agreed(&[partial.clone(), whole.clone()]), None);
        assert_eq!(agreed(&[partial, whole.clone(), whole.clone()]).as_ref(), whole.assignments.get(WEB));
    }
}
