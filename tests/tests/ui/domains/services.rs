use super::{HOSTILE, Shop, assert_escaped, assert_in_order, write};

const CATALOG: &str = "services?name=shop/catalog";

pub fn problems_come_first_and_a_rollback_restores_a_version(shop: &Shop) {
    shop.admin.shows("services", ">tacoma<");
    shop.admin
        .shows_in_order("services", &["zurich", " is dead.", "shop/vault", "unplaced", "shop/catalog", "unmonitored"]);
    assert_in_order(&shop.admin.get("services?tab=devices").text, &["<tbody>", "zurich", "dead", "albany", "AS64496"]);
    let filtered = shop.admin.get("services?q=Duluth").text;
    assert!(filtered.contains("shop/catalog") && !filtered.contains("shop/vault"), "{filtered}");
    assert!(!shop.viewer.shows("services?tab=devices", "albany").contains("zurich"));
    shop.hides("services", "shop/catalog");

    let without_intel = shop.viewer.shows(&format!("{CATALOG}&fail=vendor+intel"), "1 of 3 replicas remain");
    assert_in_order(
        &without_intel,
        &["Diversity matrix", "duluth", "would be lost", "tacoma", "would be lost", "loses its majority"],
    );
    shop.viewer.shows(&format!("{CATALOG}&fail=cloud+aws"), "2 of 3 replicas remain");
    shop.viewer.shows(&format!("{CATALOG}&tab=slo"), "Nothing is measured yet");
    shop.viewer.shows(&format!("{CATALOG}&tab=logs"), "needs the operator right");

    let update = write(&shop.cluster, "update.toml", "service = [{ name = \"shop/catalog\", tier = \"bronze\" }]");
    shop.cli.run(&["apply", "-f", &update, "--why", HOSTILE]).ok();
    assert_escaped(&shop.viewer.shows(&format!("{CATALOG}&tab=versions"), "alert("));
    let plan = "plan?action=rollback&name=shop/catalog";
    shop.only_the_administrator_may(plan);
    for version in ["0", "2", "3", "x"] {
        assert_eq!(shop.admin.get(&format!("{plan}&to={version}")).status, 400, "{version}");
    }
    shop.admin.confirm(plan, "too cheap");
    assert_in_order(
        &shop.admin.shows(&format!("{CATALOG}&tab=versions"), "too cheap"),
        &["Tier trusting", "too cheap", "alert("],
    );
}
