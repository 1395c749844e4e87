//! Renewals, backups and restarts around a replacement.

use super::*;

#[test]
fn a_successor_that_loses_its_state_still_abstains_whether_or_not_it_had_opened() {
    for heard_by in [None, Some(&[][..]), Some(&["aws"]), Some(&PEERS)] {
        let mut clouds = forked();
        clouds.replace("gcp");
        if let Some(peers) = heard_by {
            open_unheard(&mut clouds);
            clouds.exchange(&[peers, &["gcp"]].concat());
        }
        clouds.renew("gcp");
        clouds.exchange(&NAMES);
        assert_levels(&clouds);
        assert!(["left", "right", "both"].iter().all(|event| !has_voted(&clouds, "gcp", "shop", event)));
        assert_seals(&mut clouds, "after");
    }
}

#[test]
fn a_peer_that_loses_its_state_before_the_successor_opens_does_not_block_it() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    clouds.replace("gcp");
    clouds.renew("aws");
    clouds.exchange(&NAMES);
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "before")), ["SEALED"; 3]);
    assert_seals(&mut clouds, "after");
}

#[test]
fn each_clouds_backup_from_before_the_replacement_restores() {
    for label in NAMES {
        let mut clouds = forked();
        let backup = clouds.back_up(label);
        replace(&mut clouds, "gcp");
        assert_seals(&mut clouds, "after");
        clouds.restore(&backup);
        NAMES.iter().for_each(|label| clouds.introduce_all(label));
        clouds.exchange(&NAMES);
        assert_levels(&clouds);
        assert_eq!(level(&clouds, label, "shop", "after"), "SEALED", "{label}");
        assert_seals(&mut clouds, "restored");
    }
}

#[test]
fn a_restore_that_learns_of_a_replacement_adds_no_leaf_to_the_old_log() {
    let mut clouds = Clouds::default();
    clouds.submit("azure", "bank", "undecided", "A").unwrap();
    clouds.exchange(&NAMES);
    let backup = clouds.back_up("azure");
    assert_seals(&mut clouds, "later");
    replace(&mut clouds, "gcp");
    clouds.restore(&backup);
    NAMES.iter().for_each(|label| clouds.introduce_all(label));
    clouds.exchange(&NAMES);
    assert_healthy(&clouds);
    assert_seals(&mut clouds, "restored");
}

#[test]
fn a_backup_from_before_the_replacement_restores_after_the_loss_of_all_clouds() {
    for label in ["aws", "gcp"] {
        let mut clouds = Clouds::default();
        assert_seals(&mut clouds, "before");
        let backup = clouds.back_up(label);
        replace(&mut clouds, "gcp");
        clouds.restore_all(&backup);
        clouds.exchange(&NAMES);
        assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "before")), ["SEALED"; 3], "{label}");
        assert!(!has_voted(&clouds, "gcp", "shop", "before"), "{label}");
        assert_seals(&mut clouds, "restored");
    }
}

#[test]
fn a_backup_from_after_the_replacement_restores_both_branches_after_the_loss_of_all_clouds() {
    for label in ["aws", "gcp"] {
        let mut clouds = forked();
        replace(&mut clouds, "gcp");
        clouds.restore_all(&clouds.back_up(label));
        clouds.exchange(&NAMES);
        assert_levels(&clouds);
        assert_seals(&mut clouds, "restored");
    }
}

#[test]
fn a_cloud_that_restarts_after_every_command_ends_with_the_same_rows() {
    let [running, restarted] = [false, true].map(|restarts| {
        let mut register = Register::default();
        (register.clouds.restarts, register.clouds.buffers) = (restarts, !restarts);
        fork(&mut register.clouds);
        replace(&mut register.clouds, "gcp");
        register.clouds.replace_root_key("aws");
        register.put("gcp", "ann", "account", "eve", json!({}));
        register.settle(&NAMES);
        NAMES.map(|label| register.clouds.back_up(label).records.0)
    });
    assert!(running == restarted);
}
