//! The register after all three clouds were restored from one backup.

use super::cluster::learn;
use super::*;

#[test]
fn clouds_that_have_only_their_own_votes_back_write_no_link() {
    let mut register = Register::default();
    NAMES.iter().for_each(|at| learn(&mut register, at, register::RULES));
    for name in ["a0", "a1", "a2"] {
        register.put("azure", "ann", "account", name, json!({}));
        register.settle(&["azure", "gcp"]);
    }
    register.settle(&NAMES);
    let results = register.clouds.clouds["aws"].1.register().head().results;
    let first_epochs = register.clouds.openings.clone();
    register.clouds.restore_all(&register.clouds.back_up("aws"));

    // Each gets the closings and its own old log, which is enough to open its epoch.
    for (label, opening) in NAMES.into_iter().zip(first_epochs).skip(1) {
        learn(&mut register, label, register::RULES);
        let clouds = &mut register.clouds;
        for other in NAMES.into_iter().filter(|other| *other != label) {
            clouds.send_log(&id(other), other, label);
        }
        let (aws, state) = &clouds.clouds["aws"];
        let note = state.note_in(&id(label), &opening.id(&clouds.fed)).unwrap();
        let chunk = state.log_chunk(&aws.records, &id(label), 0, note).unwrap().unwrap();
        clouds.ingest(label, chunk);
        clouds.send_rest("aws", label);
        let state = &clouds.clouds[label].1;
        assert!(state.may_vote() && state.register().waiting() > 0, "{label} has changes to order");
        let size = state.own_size();
        (0..5).for_each(|_| register.pass(label, 20_000));
        assert_eq!(register.clouds.clouds[label].1.own_size(), size, "{label} wrote a link");
    }

    register.settle(&NAMES);
    assert!(NAMES.iter().all(|at| register.clouds.clouds[*at].1.register().head().results == results));
    let change = register.put("gcp", "ann", "account", "a3", json!({}));
    register.settle(&["azure", "gcp"]);
    assert_eq!(register.refusal("azure", &change), None);
}
