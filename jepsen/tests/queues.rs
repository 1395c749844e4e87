//! The failover of queues, in the simulation.

use jepsen::sim::queue_failovers::{Case, run};

/// Runs some seeds. In a build with planted bugs, the named one must then fail the scenario.
fn passes_unless(planted: &str, case: Case) {
    for seed in 0..3 {
        run(seed, case).unwrap_or_else(|why| panic!("seed {seed}, without {planted}: {why}"));
    }

    #[cfg(feature = "mutants")]
    if crate::is_in_own_process() {
        tercet_core::mutants::switch_on(tercet_core::mutants::find(planted).unwrap());
        assert!(run(0, case).is_err(), "{planted} is not caught");
    }
}

#[test]
fn nearly_full_disks_stop_no_consumer_and_no_purge() {
    passes_unless("QueueReserveStopsConsumers", Case::NearlyFullDisks);
}

#[test]
fn a_failed_send_is_not_delivered_after_its_retry() {
    passes_unless("QueueUnconfirmedReturns", Case::FailedSend);
}

#[test]
fn a_late_repeat_at_a_new_home_keeps_an_extended_lease() {
    passes_unless("QueueRepeatShortensLease", Case::LateRepeat);
}

#[test]
fn a_cloud_that_missed_an_extension_expires_nothing() {
    passes_unless("QueueCopyExpires", Case::MissedExtension);
}

#[test]
fn a_returning_cloud_expires_no_message_early() {
    passes_unless("QueueLeaseBackdatesTtl", Case::ReturningCloud);
}

#[test]
fn a_thousand_busy_queues_are_served_within_three_seconds_of_their_homes_death() {
    run(0, Case::ManyQueues).unwrap();
}

/// `LOSSY_MINUTES` sets the simulated time.
#[test]
fn a_busy_queue_stays_at_its_home_over_slow_links_that_lose_packets() {
    let minutes = std::env::var("LOSSY_MINUTES").map_or(5, |text| text.parse().unwrap());
    run(0, Case::LossyLinks(minutes)).unwrap();
}
