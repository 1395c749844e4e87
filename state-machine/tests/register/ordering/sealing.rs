//! Sealing needs every cloud's accept. Three healthy clouds get there by themselves, and then fall silent.

use super::*;
use tercet_core::position::{self, Proof, Unavailable};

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
    assert_eq!(NAMES.map(|at| register.at(at).register().sealed()), [3; 3], "an empty block and two changes");
    assert_eq!(NAMES.map(|at| register.at(at).register().due()), [None; 3]);
}

#[test]
fn a_returning_cloud_seals_the_register_whatever_it_did_alone() {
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

impl Register {
    /// The height and the signers that a cloud proves of a change.
    pub(super) fn prove(&self, at: &str, change: &Hash) -> Result<(u64, usize), Unavailable> {
        let (cloud, state) = &self.clouds.clouds[at];
        let (mut proof, height) = Proof::begin(state, &cloud.records, change).unwrap()?;
        while !proof.extend(&cloud.records, height).unwrap()? {}

        let verified = position::verify(&proof.bytes(), &self.clouds.trust()).unwrap();
        assert_eq!(verified.change, *change);
        Ok((verified.height, verified.sealed_by.len()))
    }
}

#[test]
fn a_position_has_a_proof_once_it_is_sealed_and_keeps_it_through_a_renewal_and_a_replacement() {
    let mut register = under_rules(register::RULES);
    let change = register.add_account("aws");
    register.settle(&PAIR);
    let height = register.height("aws");
    assert_eq!(register.prove("aws", &change), Err(Unavailable::NotSealed));

    register.seal();
    assert_eq!(NAMES.map(|at| register.prove(at, &change)), [Ok((height, 3)); 3]);

    register.clouds.renew("azure");
    register.run_for(&NAMES, 20_000);
    register.clouds.replace("gcp");
    assert_sealed_and_idle(&mut register);
    assert_eq!(NAMES.map(|at| register.prove(at, &change)), [Ok((height, 3)); 3]);
}
