//! Claims below the lease, moves to a new fencing token, resumed sessions and host names.

use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl World {
    /// Asks for a vote under the current rules, before the latest one has expired.
    fn claim(&mut self, cloud: &str, claim: &Claim) -> Result<SignedVote, &'static str> {
        let command = leases::Command::Claim { claim: claim.clone(), waited_out: None, voted_at: WallMillis(1) };
        match self.apply(cloud, command).0.map_err(|rejection| rejection.code().as_str())? {
            Reply::LeaseVote(vote) => Ok(self.sign(*vote)),
            other => panic!("unexpected {other:?}"),
        }
    }
}

#[test]
fn a_cloud_waits_for_the_claimed_duration_and_votes_once_per_renewal() {
    let (mut world, short) = (World::new("global"), |duration_ms| Claim { duration_ms, ..claim("ada", 1, 0) });
    assert_eq!(world.refused("aws", &short(400), None), "invalid_request", "an old entry keeps its result");
    for duration_ms in [199, LASTS_MS + 1] {
        assert_eq!(world.claim("aws", &short(duration_ms)), Err("invalid_request"));
    }
    world.claim("aws", &short(400)).unwrap();
    assert_eq!(world.lease("aws").left(ms(0)), wait_for(400));
    assert_eq!(world.claim("aws", &short(500)), Err("stale_token"));
    assert_eq!(world.refused("aws", &short(LASTS_MS), None), "stale_token");
}

#[test]
fn a_shorter_claim_covers_earlier_grants_also_after_a_restart() {
    let mut world = World::new("cloud:aws");
    let (mut first, mut second) = (world.campaign("cloud:aws", "ada"), world.campaign("cloud:aws", "ada"));
    let vote = world.claim("aws", &first.ask_for(ms(0), 900).claim).unwrap();
    first.hear(vote.clone()).unwrap();
    assert_eq!(first.until(), Some(ms(900)));
    second.resume(vote.vote.claim.ballot(), ms(900));
    assert!(second.hear(vote).is_err() && second.holds(ms(1)).is_none());
    for mut campaign in [first, second] {
        let asked = [100, 800].map(|now| campaign.ask_for(ms(now), 300).claim).map(|it| (it.renewal, it.duration_ms));
        assert_eq!(asked, [(1, 800), (2, 300)]);
    }
}

#[test]
fn only_the_holder_moves_to_the_token_of_a_new_epoch_without_waiting() {
    let (mut world, moved) = (World::new("global"), claim("ada", BLOCK + 1, 1));
    world.claim("aws", &claim("ada", 1, 0)).unwrap();
    assert_eq!(world.claim("aws", &moved), Err("invalid_request"));
    world.renew_gcp();
    world.show("aws", &claim("ada", 1, 0));
    assert_eq!(world.claim("aws", &Claim { session: key("twin").public(), ..moved.clone() }), Err("lease_held"));
    assert_eq!(world.refused("aws", &moved, None), "lease_held", "an old entry keeps its result");
    world.must("aws", leases::Command::Put(Spec { frozen: true, ..spec("global") }, Asked::default()));
    for cloud in ["aws", "gcp"] {
        world.claim(cloud, &moved).unwrap();
    }
    assert_eq!(world.claim("aws", &claim("ada", 1, 2)), Err("stale_token"));
    let grant = world.grant(&moved, "global", &["aws", "gcp"]);
    world.must("aws", leases::Command::ShowMove(grant, WallMillis(5)));
    assert!(matches!(world.history("aws")[0], What::Acquired { because: Because::Released, vacant_ms: Some(0), .. }));
}

#[test]
fn one_cloud_neither_causes_a_move_nor_chooses_its_token() {
    let mut campaign = World::new("global").campaign("global", "ada");
    let look = |cloud, least_token, wait| Look { cloud: id(cloud), least_token, free_in_ms: Some(wait) };
    let liar = look("gcp", BLOCK + 9, 0);
    assert!(!campaign.move_token(&[liar.clone(), look("aws", 2, 0), look("azure", 2, 0)]));
    assert!(!campaign.move_token(&[liar.clone(), look("aws", BLOCK + 1, 0), look("azure", BLOCK + 1, 5)]));
    assert!(campaign.move_token(&[liar, look("aws", BLOCK + 1, 0), look("azure", BLOCK + 1, 0)]));
    assert_eq!(campaign.ask(ms(0)).claim.token, BLOCK + 1);
}

#[test]
fn a_host_name_names_a_candidate_but_no_agent() {
    for host in ["pg_1", "DB1.example.com"] {
        let mut world = World::new("global");
        let claim = Claim { holder: host.parse().unwrap(), ..claim("ada", 1, 0) };
        let grant = world.grant(&claim, "global", &["aws", "gcp"]);
        assert_eq!(Grant::from_text(&grant.to_text()), Ok(grant));
        world.show("aws", &claim);
        assert_eq!(world.lease("aws").tenure.unwrap().holder.as_str(), host);
        assert!(HolderId::new(host).is_err());
    }
    for invalid in ["", "..", "a/b", "-a", "a b", &"a".repeat(65)] {
        assert!(HolderId::host(invalid).is_err(), "{invalid}");
    }
}
