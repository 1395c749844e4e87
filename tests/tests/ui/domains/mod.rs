//! The pages Leaders, Services, Traffic, Queues, Billing and Audit with their actions, over plain HTTP. Each is seen by an
//! administrator, by a viewer of the tenant `shop`, and by the administrator of another tenant.

mod billing;
mod leaders;
mod queues;
mod services;
mod traffic;

use crate::ui::dashboard::{Dashboard, in_order};
use std::path::PathBuf;
use tercet::files::{Readers, replace};
use tercet_tests::{Cli, Cluster};

/// Markup, quotes and a right-to-left override.
const HOSTILE: &str = "<script>alert(\"x\")</script>'\u{202e}";

struct Shop {
    admin: Dashboard,
    viewer: Dashboard,
    outsider: Dashboard,
    cli: Cli,
    cluster: Cluster,
}

#[test]
fn each_page_puts_problems_first_and_each_action_keeps_to_the_users_rights() {
    let shop = Shop::start();
    services::problems_come_first_and_a_rollback_restores_a_version(&shop);
    queues::dead_letters_come_first_and_can_be_redriven(&shop);
    traffic::shares_have_reasons_and_can_be_shifted(&shop);
    leaders::a_vacant_role_comes_first_and_a_held_one_can_be_handed_over(&shop);
    leaders::a_job_shows_its_last_result_and_needs_no_holder(&shop);
    billing::thin_margins_come_first_and_proposals_can_be_answered(&shop);
    billing::snapshots_are_listed_with_certificates_that_verify(&shop);
    the_benchmark_measures_every_page(&shop);
}

fn the_benchmark_measures_every_page(shop: &Shop) {
    let measured =
        shop.cli.json(&["bench", "ui", "--services", "4", "--events", "1", "--tabs", "3", "--duration", "1s"]);
    assert!(
        measured["pages"].as_array().unwrap().iter().all(|page| page["bytes"].as_u64() > Some(1_000)),
        "{measured}"
    );
    assert_eq!((&measured["pages"][5]["page"], &measured["tabs"][1]["tabs"]), (&"/services".into(), &3.into()));
}

impl Shop {
    fn start() -> Self {
        let cluster = Cluster::small();
        let cli = cluster.cli();
        cli.run(&["apply", "-f", &write(&cluster, "shop.toml", include_str!("shop.toml"))]).ok();
        let [viewer, outsider] = ["viewer", "outsider"].map(|account| {
            let token = cli.run(&["token", "create", "ui", "--account", account]).ok().stdout;
            let file = |end: &str| -> PathBuf { cluster.data_dir().join(format!("{account}.{end}")) };
            replace(&file("token"), &token, Readers::Owner).unwrap();
            let context = std::fs::read_to_string(cluster.data_dir().join("context.toml")).unwrap();
            std::fs::write(file("toml"), context.replace("admin.token", &format!("{account}.token"))).unwrap();
            let key = cluster.data_dir().join(format!("accounts/{account}.key"));
            Dashboard::start(&Cli::with_context(file("toml")), &["--account-key", key.to_str().unwrap()])
        });
        Self { admin: Dashboard::start(&cli, &[]), viewer, outsider, cli, cluster }
    }

    /// Neither the viewer nor the other tenant gets a plan to confirm, although the administrator does.
    fn only_the_administrator_may(&self, plan: &str) {
        let is_offered = |dashboard: &Dashboard| dashboard.get(plan).text.contains("name=\"plan\"");
        assert_eq!([&self.admin, &self.viewer, &self.outsider].map(is_offered), [true, false, false], "{plan}");
    }

    /// The other tenant's list lacks the name, and the page about it is forbidden or not found.
    fn hides(&self, list: &str, name: &str) {
        let (listed, asked) = (self.outsider.get(list), self.outsider.get(&format!("{list}?name={name}")));
        assert!(listed.status == 200 && !listed.text.contains(name), "{}", listed.text);
        assert!(matches!(asked.status, 403 | 404), "{}", asked.text);
    }
}

fn write(cluster: &Cluster, name: &str, contents: &str) -> String {
    let path = cluster.scratch().join(name);
    std::fs::write(&path, contents).unwrap();
    path.display().to_string()
}

#[track_caller]
fn assert_in_order(page: &str, parts: &[&str]) {
    assert_eq!(in_order(page, parts), Ok(()));
}

/// The page shows [`HOSTILE`], as text.
#[track_caller]
fn assert_escaped(page: &str) {
    assert!(
        page.contains("&lt;script&gt;alert(") && !page.contains("<script>alert") && !page.contains('\u{202e}'),
        "{page}"
    );
}
