//! One cloud gives the dashboard false answers.

use crate::ui::dashboard::Dashboard;
use serde_json::json;
use std::net::TcpStream;
use tercet_tests::Cluster;
use tercet_tests::stand_in::StandIn;

#[test]
fn one_cloud_changes_no_object_no_plan_and_no_download() {
    let mut cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), cluster.scratch().join("web.toml"));
    for version in 1..=2 {
        let service = format!("{{ name = 'default/web', tier = 'bronze', image = 'web:1', env = ['V={version}'] }}");
        std::fs::write(&file, format!("service = [{service}]")).unwrap();
        cli.run(&["apply", "-f", file.to_str().unwrap()]).ok();
    }
    for id in ["order-1", "order-2"] {
        cli.run(&["event", "submit", "--id", id, "--payload", "1", "--wait", "sealed"]).ok();
    }
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    liar.replace("web:1", "chosen:1");
    let ui = Dashboard::start(&liar.cli, &[]);
    // More than the dashboard keeps open without a session.
    let _idle = Vec::from_iter((0..300).map(|_| TcpStream::connect(&ui.origin["http://".len()..]).unwrap()));

    let (history, rollback) = ("changes?kind=service&name=default/web", "plan?action=rollback&name=default/web");
    for page in [history, "services?name=default/web&tab=versions"] {
        assert!(!ui.shows(page, "web:1").contains("chosen"), "{page}");
    }
    ui.shows("services", "Observations on this page are as reported by");
    assert!(ui.confirm(rollback, "").contains("the change is in force"));
    let spec = cli.json(&["get", "service", "default/web", "--cloud", "gcp"])["spec"].clone();
    assert_eq!((&spec["image"], &spec["env"]), (&json!("web:1"), &json!(["V=1"])));

    liar.replace("order-1", "order-2");
    let (file, trust) = (cluster.scratch().join("order.cert"), cluster.data_dir().join("trust.json"));
    std::fs::write(&file, ui.get("events?id=order-1&download=certificate").bytes).unwrap();
    assert_eq!(cli.json(&["verify", file.to_str().unwrap(), "--trust", trust.to_str().unwrap()])["id"], "order-1");

    liar.replace("web:1", "chosen:1");
    cluster.kill_cloud("azure");
    assert!(!ui.shows(history, "Two clouds last agreed on").contains("chosen"));
}
