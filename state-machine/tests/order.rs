//! The register's ordering rules: given the known votes, which links count, and which a cloud may vote for.

use crate::clouds::Clouds;
use tercet_core::genesis::CloudSet;
use tercet_core::ids::Hash;
use tercet_core::register::link::Place;
use tercet_core::register::order::{Known, in_force, votable};

fn place(number: u64) -> Place {
    Place { number, link: Hash([number as u8; 32]) }
}

/// A link that these clouds voted for; all votes are audited by everybody.
fn link(number: u64, parent: Place, voters: &[usize]) -> Known {
    let mut votes = [None; 3];
    voters.iter().for_each(|cloud| votes[*cloud] = Some((0..3).collect()));
    Known { place: place(number), parent: Some(parent), votes }
}

#[test]
fn a_link_that_a_cloud_passed_over_is_not_in_force_through_it_whatever_it_votes_for_later() {
    let genesis = Clouds::default().genesis;
    let beginning = Place::default();
    let mut known = vec![link(1, beginning, &[0, 1])];
    assert_eq!(in_force(&genesis, &known, CloudSet::default()).0, Some(place(1)));
    known.extend([link(2, beginning, &[0]), link(3, place(1), &[0])]);
    assert_eq!(in_force(&genesis, &known, CloudSet::default()).0, None);
}

#[test]
fn a_cloud_votes_for_no_lower_number_than_it_has_voted_for() {
    let genesis = Clouds::default().genesis;
    let beginning = Place::default();
    let known = [link(2, beginning, &[1]), link(3, beginning, &[0])];
    assert!(votable(&genesis, &known, beginning, 0).is_empty());
    let votable = votable(&genesis, &known, beginning, 2);
    assert_eq!(votable.iter().map(|link| link.place.number).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn a_cloud_votes_only_for_what_goes_on_from_the_highest_link_with_two_votes() {
    let genesis = Clouds::default().genesis;
    let mut known = vec![link(1, Place::default(), &[1, 2]), link(2, place(1), &[1, 2]), link(3, place(1), &[1])];
    assert!(votable(&genesis, &known, Place::default(), 0).is_empty());
    known.push(link(4, place(2), &[1]));
    assert_eq!(votable(&genesis, &known, Place::default(), 0), [&known[3]]);
}
