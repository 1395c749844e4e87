//! An event that was QUARANTINED has been submitted again, so a successor must not make it count.

use super::*;
use crate::register::cluster::learn;

/// gcp is convicted under these rules. Then two clients race on one id, and azure rejects another event.
fn contested(rules: u32) -> Register {
    let mut register = Register::under_rules(rules);
    let clouds = &mut register.clouds;
    fork(clouds);
    clouds.submit("aws", "shop", "race", "A").unwrap();
    clouds.submit("azure", "shop", "race", "B").unwrap();
    clouds.submit("azure", "bank", "rejected", "A").unwrap();
    clouds.decide("azure", "rejected", "A", Verdict::RejectOperator).unwrap();
    clouds.exchange(&PEERS);
    register
}

fn replace_gcp(register: &mut Register) {
    register.clouds.replace("gcp");
    learn(register, "gcp", register::RULES);
    register.clouds.exchange(&NAMES);
    assert_healthy(&register.clouds);
}

#[track_caller]
fn assert_level(register: &Register, labels: &[&str], expected: &str) {
    for (tenant, event) in [("shop", "race"), ("bank", "rejected")] {
        labels
            .iter()
            .for_each(|at| assert_eq!(level(&register.clouds, at, tenant, event), expected, "{event} at {at}"));
    }
}

#[test]
fn a_conviction_quarantines_nothing_and_the_successor_decides() {
    let mut register = contested(register::RULES);
    assert_level(&register, &PEERS, "PENDING");

    replace_gcp(&mut register);
    for at in ["aws", "gcp"] {
        register.clouds.decide(at, "rejected", "A", Verdict::Confirm).unwrap();
    }
    register.clouds.exchange(&NAMES);
    assert_level(&register, &NAMES, "SEALED dissent");
}

#[test]
fn an_event_that_rules_11_quarantined_for_a_conviction_is_never_confirmed() {
    let mut register = contested(11);
    assert_level(&register, &PEERS, "QUARANTINED");

    PEERS.iter().for_each(|at| learn(&mut register, at, register::RULES));
    register.clouds.exchange(&PEERS);
    register.clouds.restarts = true;
    replace_gcp(&mut register);
    for at in ["aws", "gcp"] {
        let refusal = register.clouds.decide(at, "rejected", "A", Verdict::Confirm).unwrap_err();
        assert!(refusal.to_string().contains("QUARANTINED for good"), "{refusal}");
    }
    register.clouds.exchange(&NAMES);
    assert_level(&register, &NAMES, "QUARANTINED");
    assert!(!has_voted(&register.clouds, "gcp", "shop", "race"));
}

#[test]
fn a_cloud_cannot_keep_a_running_successor_from_confirming_by_announcing_a_quarantine() {
    let mut register = contested(register::RULES);
    replace_gcp(&mut register);
    let clouds = &mut register.clouds;
    let announcement = Leaf::Held { config: 1, tag: tag(clouds, "bank", "rejected") };
    let chunk = extended(clouds, "azure", [announcement]);
    assert!(matches!(clouds.ingest("gcp", chunk), Some(ChunkOutcome::Extended { .. })));

    for at in ["aws", "gcp"] {
        clouds.decide(at, "rejected", "A", Verdict::Confirm).unwrap();
    }
    clouds.exchange(&["aws", "gcp"]);
    assert!(level(clouds, "gcp", "bank", "rejected").starts_with("FINAL"));
}

/// aws and gcp vote for one content, and azure for another. The event is SEALED, and gcp is replaced and renewed.
/// Then both others are renewed, and catch up in a random order. Returns whether one showed a quarantine.
fn quarantines_while_catching_up(rules: u32, seed: u64) -> bool {
    let mut register = Register::under_rules(rules);
    for (at, payload) in [("aws", "A"), ("azure", "B"), ("gcp", "A")] {
        register.clouds.submit(at, "shop", "race", payload).unwrap();
    }
    for later in 0..8 {
        register.clouds.submit("aws", "shop", &format!("later-{later}"), "A").unwrap();
    }
    register.clouds.exchange(&NAMES);
    for change in [Clouds::replace, Clouds::renew] {
        change(&mut register.clouds, "gcp");
        register.clouds.exchange(&NAMES);
    }
    for at in PEERS {
        register.clouds.renew(at);
    }

    // With short chunks, a vote arrives before the checkpoint that has its cloud's audits.
    let (clouds, mut random) = (&mut register.clouds, fastrand::Rng::with_seed(seed));
    for (_, state) in clouds.clouds.values_mut() {
        let mut limits = state.limits();
        limits.chunk_leaves = 4;
        state.set_limits(limits);
    }

    let levels = |clouds: &Clouds| NAMES.map(|at| level(clouds, at, "shop", "race"));
    let mut has_quarantined = false;
    for _ in 0..600 {
        let from = random.usize(..3);
        let (from, to) = (NAMES[from], NAMES[(from + random.usize(1..3)) % 3]);
        let logs = state(clouds, from).logs();
        let (log, epoch, ..) = &logs[random.usize(..logs.len())];
        match random.u8(..6) {
            0 => _ = clouds.send_retired(from, to),
            1 => _ = clouds.send_rest(from, to),
            2 => _ = clouds.send_log(&id(from), from, to),
            _ => _ = clouds.send_closed(log, epoch, from, to),
        }
        has_quarantined |= levels(clouds).iter().any(|level| level.starts_with("QUARANTINED"));
    }

    clouds.exchange(&NAMES);
    assert_eq!(levels(clouds), ["SEALED dissent"; 3], "rules {rules}, seed {seed}");
    has_quarantined
}

#[test]
fn renewed_clouds_never_quarantine_an_event_that_a_replaced_cloud_helped_to_seal() {
    let seeds = |rules| Vec::from_iter((0..60).filter(|seed| quarantines_while_catching_up(rules, *seed)));

    assert_eq!(seeds(register::RULES), [0; 0]);
    assert_ne!(seeds(11), [0; 0], "the orders no longer reach the fault of rules 11");
}
