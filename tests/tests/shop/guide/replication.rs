//! A standby runs but could not take over: an alert names it, and the alert's advice repairs it.

use super::{Guide, LIMIT};
use serde_json::Value;
use std::time::Duration;
use tercet_tests::eventually;
use tercet_tests::wait::check;

const ALERTED_WITHIN: Duration = Duration::from_secs(60);

impl Guide {
    fn out_of_sync(&self) -> Option<String> {
        let listed: Value = serde_json::from_str(&self.lab.sh("tercet alert list -o json")).unwrap();
        let alerts = listed["alerts"].as_array().unwrap();
        alerts.iter().find(|it| it["name"] == "shop/db.out-of-sync").map(Value::to_string)
    }

    fn await_alert_about(&self, standbys: &[&str]) {
        eventually(&format!("an alert names {standbys:?}"), ALERTED_WITHIN, || {
            let alert = self.out_of_sync().unwrap_or_default();
            check(standbys.iter().all(|it| alert.contains(it)), || alert.clone())
        });
    }

    fn await_repair(&self, members: &[&'static str]) {
        self.primary_of(members);
        eventually("the alert resolves", LIMIT, || self.out_of_sync().map_or(Ok(()), Err));
    }
}

#[test]
fn a_standby_that_could_not_take_over_is_named_within_a_minute_and_the_advice_repairs_it() {
    let Some(guide) = Guide::prepare(&[]) else { return };
    let members = guide.placed("shop/db");
    let primary = guide.primary_of(&members);
    let standbys = Vec::from_iter(members.iter().copied().filter(|it| *it != primary));
    let patronictl = |words: &str| guide.on(primary, &format!("docker exec shop.db patronictl {words}"));
    let address = guide.clouds(&format!("address-of {primary}"));
    let block = |verb: &str, standby: &str| guide.lab.sh(&format!("ip -n {standby} route {verb} blackhole {address}"));
    guide.sql("CREATE TABLE rows AS SELECT 0 AS n").unwrap();

    patronictl("pause");
    guide.await_alert_about(&standbys);
    assert!(guide.on(standbys[0], "docker logs shop.db 2>&1").contains("patronictl resume"));
    patronictl("resume");
    guide.await_repair(&members);

    patronictl("edit-config --force -p wal_keep_size=16MB -p max_slot_wal_keep_size=16MB");
    standbys.iter().for_each(|it| drop(block("add", it)));
    guide.await_alert_about(&standbys);
    let [returning, behind] = standbys[..] else { panic!("{standbys:?}") };
    block("delete", returning);
    eventually("the primary recycles the WAL that the other standby needs", LIMIT, || {
        for step in ["INSERT INTO rows VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT"] {
            guide.sql(step)?;
        }
        let status = guide.sql(&format!("SELECT wal_status FROM pg_replication_slots WHERE slot_name = '{behind}'"))?;
        check(status.trim() == "lost", || status.clone())
    });
    patronictl("edit-config --force -p wal_keep_size=512MB -p max_slot_wal_keep_size=-1");
    block("delete", behind);
    eventually("that standby misses its WAL", LIMIT, || {
        let log = guide.on(behind, "docker logs --tail 50 shop.db 2>&1");
        check(log.contains("has already been removed"), || log.clone())
    });
    assert!(guide.out_of_sync().is_some_and(|alert| alert.contains(behind)));
    guide.type_in(&format!("tercet service reset-volumes shop/db --device {behind}"));
    guide.await_repair(&members);
    assert_eq!(guide.primary_of(&members), primary);
}

#[test]
fn without_a_standby_in_sync_the_shop_waits_for_its_primary_and_the_alert_says_so() {
    let Some(guide) = Guide::prepare(&[]) else { return };
    let members = guide.placed("shop/db");
    let primary = guide.primary_of(&members);
    let standbys = Vec::from_iter(members.iter().copied().filter(|it| *it != primary));
    guide.sql("CREATE TABLE rows AS SELECT 0 AS n").unwrap();

    // The primary goes on with one standby, and both are lost while the other lacks a row.
    let [synchronous, behind] = standbys[..] else { panic!("{standbys:?}") };
    guide.clouds(&format!("off {behind}"));
    guide.primary_of(&[primary, synchronous]);
    guide.sql("INSERT INTO rows VALUES (1)").unwrap();
    guide.clouds(&format!("off {primary} {synchronous}"));
    guide.clouds(&format!("on {behind}"));

    eventually("the alert names the way on", 2 * LIMIT, || {
        let alert = guide.out_of_sync().unwrap_or_default();
        check(alert.contains("Bring the last primary back"), || guide.lab.sh("tercet alert list"))
    });
    assert!(guide.sql("INSERT INTO rows VALUES (2)").is_err());

    guide.clouds(&format!("on {primary} {synchronous}"));
    guide.await_repair(&members);
    assert_eq!(eventually("the primary answers", LIMIT, || guide.sql("SELECT sum(n) FROM rows")).trim(), "1");
}
