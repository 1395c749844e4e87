//! A cloud that runs twice leaves the honest clouds with one link in force, and a tip on another branch.

use super::Step::{Pass, Put, Send};
use super::*;
use tercet_core::register::link::Place;

/// Returns a cluster under rules 2 in which aws has executed gcp's link 2, and azure's link 2 has a quorum too.
fn forked(nonce: u8) -> Register {
    let mut register = Register { written: nonce, ..Register::under_rules(2) };
    register.clouds.twin("gcp");
    let steps = [
        Put { at: 2, account: 2, right: 1 },
        Pass { at: 0, ms: 3_000 },
        Put { at: 1, account: 0, right: 1 },
        Pass { at: 1, ms: 600 },
        // azure passes over its own link 2, which therefore gets a quorum but is not in force.
        Pass { at: 1, ms: 3_000 },
        Put { at: 2, account: 1, right: 0 },
        Send { from: 2, to: 0 },
        Send { from: 1, to: 3 },
        Send { from: 3, to: 1 },
        Send { from: 0, to: 2 },
        Put { at: 0, account: 0, right: 0 },
        Send { from: 2, to: 0 },
    ];
    run(&mut register, &steps);
    register
}

/// Whether azure's link 2 is the tip, which depends on its hash.
fn is_tip_on_other_branch(register: &Register) -> bool {
    let (cloud, state) = &register.clouds.clouds["azure"];
    let event = state.event(&cloud.records, &TenantId::new(register::LINKS).unwrap(), &register::link::key(2));
    let other = Place { number: 2, link: event.unwrap().unwrap().bodies[0].content.hash() };
    let executed = register.clouds.clouds["aws"].1.register().head().place;
    executed.number == 2 && other.link < executed.link
}

#[test]
fn honest_clouds_go_on_when_the_tip_is_not_on_the_branch_that_they_executed() {
    // A cloud with older rules still writes a link with the results of the wrong branch. The other must not vote for it.
    for upgraded in [&["aws", "azure"][..], &["aws"], &["azure"]] {
        let mut register = (1..20).map(forked).find(is_tip_on_other_branch).expect("either hash can be the smaller");
        upgraded.iter().for_each(|label| cluster::learn(&mut register, label, register::RULES));
        for _ in 0..20 {
            register.clouds.exchange(&["aws", "azure"]);
            ["aws", "azure"].iter().for_each(|label| register.pass(label, 300));
        }

        register.clouds.adopt(register::RULES);
        register.settle(&["aws", "azure"]);
        assert_eq!(table(&register, "aws"), table(&register, "azure"));
        for label in ["aws", "azure"] {
            assert_eq!(register.clouds.clouds[label].1.register().stopped(), None);
            assert!((0..3).all(|account| register.object(label, "account", &format!("a{account}")).is_some()));
        }
    }
}

/// Returns a cluster in which gcp is convicted, azure has executed more than aws can, and aws has sealed more than azure can.
fn each_ahead(nonce: u8) -> Register {
    // aws seals a block without having voted for it, which rules 11 do not allow.
    let mut register = Register { written: nonce, ..Register::under_rules(10) };
    let execute_without_aws = |register: &mut Register, account| {
        run(register, &[Put { at: 1, account, right: 0 }]);
        register.settle(&["azure", "gcp"]);
    };
    execute_without_aws(&mut register, 0);
    register.clouds.send("gcp", "aws");
    register.clouds.twin("gcp");
    execute_without_aws(&mut register, 1);
    // The twin passes over azure's last link, and azure convicts gcp before it learns of aws's audit.
    let write = || Pass { at: 3, ms: 9_000 };
    run(&mut register, &[Put { at: 3, account: 2, right: 0 }, write(), write(), Send { from: 3, to: 0 }]);
    register.clouds.exchange(&["azure", "gcp-twin"]);
    register.clouds.exchange(&["aws", "azure"]);
    register
}

#[test]
fn honest_clouds_go_on_when_one_has_executed_more_and_the_other_has_sealed_more() {
    // The links' hashes decide which branch has the tip.
    for (nonce, rules) in (1..8).flat_map(|nonce| [(nonce, 10), (nonce, register::RULES)]) {
        let mut register = each_ahead(nonce * 10);
        let [aws, azure] = ["aws", "azure"].map(|label| register.clouds.clouds[label].1.register());
        assert!(aws.sealed() > azure.sealed() && aws.head().results.height < azure.head().results.height);
        NAMES.iter().for_each(|label| cluster::learn(&mut register, label, rules));
        register.settle(&["aws", "azure"]);
        assert_eq!(table(&register, "aws"), table(&register, "azure"));
        assert!((0..3).all(|account| register.object("aws", "account", &format!("a{account}")).is_some()));
    }
}
