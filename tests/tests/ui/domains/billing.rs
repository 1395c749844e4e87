use super::{Shop, assert_in_order, write};

const MONTH: &str = "billing?month=2023-11";

pub fn thin_margins_come_first_and_proposals_can_be_answered(shop: &Shop) {
    let usage = write(&shop.cluster, "usage.csv", "time,tokens\n2023-11-16,4000000\n2023-11-17,6000000\n");
    for customer in ["acme", "thin"] {
        shop.cli
            .run(&[
                "usage",
                "import",
                "--yes",
                &usage,
                "--customer",
                customer,
                "--type",
                "llm.answer",
                "--time",
                "time",
            ])
            .ok();
    }
    shop.cli.run(&["audit", "snapshot"]).ok();
    assert_in_order(
        &shop.admin.shows(MONTH, "375.00"),
        &["200.00", "<tbody>", "thin", "125.00", "20.0 %", "acme", "250.00", "60.0 %"],
    );
    for tab in ["margins", "what-if", "proposals"] {
        let own = shop.viewer.shows(&format!("{MONTH}&tab={tab}"), "125.00");
        assert!(["acme", "100.00", "20.0 %", "Approve"].iter().all(|hidden| !own.contains(hidden)), "{own}");
        let foreign = shop.outsider.get(&format!("{MONTH}&tab={tab}")).text;
        assert!(["acme", ">thin<", "125.00"].iter().all(|hidden| !foreign.contains(hidden)), "{foreign}");
    }

    shop.outsider.shows("billing", "No customers that you may see");

    let what_if = |query: &str| shop.admin.get(&format!("{MONTH}&tab=what-if&{query}")).text;
    assert_in_order(
        &what_if("provider=openai&cost=%2B30"),
        &["openai cost rises by 30 %", "falls from 46.7 % to 30.7 %"],
    );
    for (query, why) in [
        ("cost=%3Cb%3E", "is not a percentage"),
        ("penalty=-5", "between 0 % and 100 %"),
        ("provider=x&cost=1", "openai"),
    ] {
        let page = what_if(query);
        assert_in_order(&page, &["Simulate", "notice warn", why]);
    }

    shop.admin.shows("billing?tab=proposals", "tier silver -&gt; gold");
    assert_eq!(
        shop.admin.get("plan?action=approve&id=thin.tier.000000").status,
        400,
        "the proposal is another one now"
    );
    for plan in ["plan?action=reject&id=thin.price", "plan?action=approve&id=thin.tier"] {
        shop.only_the_administrator_may(plan);
        shop.admin.confirm(plan, "by phone");
    }
    let history = shop.cli.json(&["pricing", "history", "thin"]);
    let verdicts = [0, 1].map(|at| history["entries"][at]["verdict"].clone());
    assert!(verdicts == ["approved", "rejected"] && history["entries"][0]["why"] == "by phone", "{history}");
}

pub fn snapshots_are_listed_with_certificates_that_verify(shop: &Shop) {
    let digest = shop.cli.json(&["audit", "list"])["snapshots"][0]["digest"].as_str().unwrap().to_owned();
    assert!(shop.admin.shows("audit", &digest).contains("No anchor is configured"));
    assert!(!shop.viewer.shows("audit", &digest).contains("No anchor is configured"), "anchors are for administrators");
    let certificate = shop.viewer.get("audit?certificate=1");
    let file = shop.cluster.scratch().join("snapshot.cert");
    std::fs::write(&file, certificate.bytes).unwrap();
    shop.cli.run(&["verify", file.to_str().unwrap()]).ok();
    assert_eq!(shop.admin.get("audit?certificate=999").status, 404);
}
