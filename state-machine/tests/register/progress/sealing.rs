//! Sealing needs every cloud's vote. Three healthy clouds get there by themselves, and then fall silent.

use super::*;

#[track_caller]
fn assert_sealed_and_idle(register: &mut Register) {
    register.run_for(&NAMES, 20_000);
    let height = register.at("aws").register().head().results.height;
    for at in NAMES {
        let own = register.at(at).register();
        assert_eq!((own.sealed(), own.waiting(), own.due()), (height, 0, None), "{at}");
    }
}

#[test]
fn an_ordinary_block_is_sealed_without_a_timer() {
    let register = under_rules(register::RULES);
    assert_eq!(NAMES.map(|at| register.at(at).register().sealed()), [2; 3]);
    assert_eq!(NAMES.map(|at| register.at(at).register().due()), [None; 3]);
}

#[test]
fn a_returning_cloud_seals_the_register_whatever_it_wrote_alone() {
    for (away, alone_ms) in NAMES.into_iter().flat_map(|away| [0, 1_250, 60_000].map(|ms| (away, ms))) {
        let mut register = under_rules(register::RULES);
        let pair = Vec::from_iter(NAMES.into_iter().filter(|name| *name != away));
        let change = register.change("ann", away, &[("account", "eve", json!({}))]);
        register.submit(away, "ann", &change);
        register.run_for(&[away], alone_ms);
        register.submit(pair[0], "ann", &change);
        register.settle(&pair);
        assert_sealed_and_idle(&mut register);
    }
}

#[test]
fn a_renewed_cloud_and_a_successor_seal_the_blocks_that_they_missed() {
    for is_replaced in [false, true] {
        let mut register = under_rules(register::RULES);
        register.add_account("aws");
        register.settle(&["aws", "azure"]);
        if is_replaced {
            register.clouds.replace("gcp");
        } else {
            register.clouds.renew("gcp");
        }
        assert_sealed_and_idle(&mut register);
    }
}

#[test]
fn a_cloud_that_is_left_on_rules_10_holds_up_only_the_sealing() {
    for old in NAMES {
        let mut register = under_rules(10);
        let pair = Vec::from_iter(NAMES.into_iter().filter(|name| *name != old));
        pair.iter().for_each(|at| learn(&mut register, at, register::RULES));
        register.add_account(pair[0]);
        register.settle(&pair);
        for _ in 0..3 {
            register.run_for(&NAMES, 5_000);
            let change = register.add_account(pair[1]);
            assert!(register.time_to_execute(&pair, &change, |it| it.run_for(&NAMES, STEP_MS)) < 10_000);
        }
        assert_eq!(register.at(pair[0]).register().sealed(), 2);
        learn(&mut register, old, register::RULES);
        assert_sealed_and_idle(&mut register);
    }
}
