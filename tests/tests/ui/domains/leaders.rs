use super::{HOSTILE, Shop, assert_escaped, write};

const ROLE: &str = "leaders?name=shop/db";

pub fn a_vacant_role_comes_first_and_a_held_one_can_be_handed_over(shop: &Shop) {
    for role in ["db", "reports"] {
        shop.cli.run(&["role", "create", role, "--tenant", "shop", "--lease", "10s"]).ok();
    }
    let start = |id: &str| {
        shop.cli.run(&["agent", "create", id, "--tenant", "shop"]).ok();
        let config = format!("id = {id:?}\nstate_dir = {id:?}\nreport_every = \"500ms\"\n[[role]]\nname = \"db\"\n");
        shop.cli.start(&["agent", "run", &write(&shop.cluster, &format!("{id}.toml"), &config), "--tenant", "shop"])
    };
    let _first = start("ann");
    shop.admin.shows(ROLE, "ann leads with token");
    let _second = start("bob");
    shop.admin.shows("leaders", "to=bob");
    shop.viewer.shows_in_order(
        "leaders",
        &[
            "<tbody>",
            "shop/reports",
            "no holder",
            "shop/db",
            "held",
            "ann, token",
            "shop/zurich",
            "never reported",
            "shop/ann",
        ],
    );
    shop.hides("leaders", "shop/db");

    let plan = |to: &str| format!("plan?action=handover&name=shop/db&to={to}");
    for (to, why) in [("ann", "already holds"), ("zurich", "is not a live agent"), ("%3Cb%3E", "&lt;b&gt;")] {
        let refused = shop.admin.get(&plan(to));
        assert!(refused.status == 400 && refused.text.contains(why), "{}", refused.text);
    }
    shop.only_the_administrator_may(&plan("bob"));
    assert!(shop.admin.confirm(&plan("bob"), HOSTILE).contains("bob now holds shop/db"));
    let shown = shop.cli.json(&["role", "show", "db", "--tenant", "shop"]);
    assert_eq!((&shown["holderIdentity"], &shown["preferredHolder"]), (&"bob".into(), &serde_json::Value::Null));
    shop.viewer.shows(ROLE, "bob leads with token");
    let role =
        shop.viewer.shows_in_order(ROLE, &["Tenures", "ann, token", "bob, token", "History", "ann released it to bob"]);
    assert_escaped(&role);
}

pub fn a_job_shows_its_last_result_and_needs_no_holder(shop: &Shop) {
    shop.cli.run(&["role", "create", "shop/backup", "--lease", "6s"]).ok();
    let run = |command| shop.cli.run(&["role", "run", "shop/backup", "--once-per", "36500d", "--", command]);
    run("false").expect(1);
    shop.viewer.shows_in_order("leaders", &["between runs", "Periodic jobs", "failed", "exit code 1", "none recorded"]);
    shop.hides("leaders", "shop/backup");
    run("true").ok();
    let page = shop.viewer.shows_in_order("leaders?name=shop/backup", &["Periodic jobs", "succeeded", "not watched"]);
    assert!(!page.contains("Nobody holds this role"), "{page}");
}
