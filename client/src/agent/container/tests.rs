//! The engine's settings for a service.

use super::*;
use std::path::Path;

fn template(state_dir: &Path) -> Template {
    let (tenant, role, agent) = ("shop".parse().unwrap(), "web".parse().unwrap(), "a".parse().unwrap());
    let belongs = Belongs { tenant, role, is_service: true, agent };
    Template { belongs, name: "shop.web".into(), state_dir: state_dir.into() }
}

fn revision(mut definition: Value) -> Revision {
    (definition["tier"], definition["image"]) = (json!("bronze"), json!("web:1"));
    Revision::new(3, serde_json::from_value(definition).unwrap(), BTreeMap::new())
}

fn container(labels: &Value) -> Container {
    let network = json!({ "Networks": { "bridge": { "IPAddress": "172.17.0.2" } } });
    let config = json!({ "Image": "web:1", "Labels": labels });
    serde_json::from_value(
        json!({ "Id": "c", "State": { "Running": true }, "Config": config, "NetworkSettings": network }),
    )
    .unwrap()
}

#[test]
fn ports_are_published_on_the_devices_address_only_if_this_machine_has_it() {
    let folder = tempfile::tempdir().unwrap();
    let revision = revision(json!({ "ports": ["80:8080", "53/udp"], "probe": "http://:8080/health" }));
    for (address, bound, probed) in [
        (Some("127.0.0.7"), "127.0.0.7", "127.0.0.7:80"),
        (Some("203.0.113.9"), "", "127.0.0.1:80"),
        (Some("web.example"), "", "127.0.0.1:80"),
        (None, "", "127.0.0.1:80"),
    ] {
        let body = template(folder.path()).prepare(&revision, address, &Resolved::default()).unwrap();
        let on = |port: &str| json!([{ "HostIp": bound, "HostPort": port }]);
        assert_eq!(body["HostConfig"]["PortBindings"], json!({ "8080/tcp": on("80"), "53/udp": on("53") }));
        let container = container(&body["Labels"]);
        assert_eq!(container.revision().as_ref(), Some(&revision));
        let targets = container.targets(&revision.definition).unwrap();
        assert_eq!(targets.iter().map(|target| target.at.to_string()).collect::<Vec<_>>(), [probed]);
    }
}

#[test]
fn a_published_port_is_checked_even_if_the_probe_goes_elsewhere() {
    for (definition, expected) in [
        (json!({ "ports": ["80:8080"] }), vec!["127.0.0.1:80"]),
        (json!({ "ports": ["80:8080"], "probe": "http://:9000/" }), vec!["172.17.0.2:9000", "127.0.0.1:80"]),
        (json!({ "ports": ["53/udp"] }), vec![]),
    ] {
        let targets = container(&json!({})).targets(&revision(definition).definition).unwrap();
        assert_eq!(targets.iter().map(|target| target.at.to_string()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn secrets_are_in_no_label_and_their_files_are_closed_to_other_users_of_the_device() {
    let folder = tempfile::tempdir().unwrap();
    let (template, revision) = (template(folder.path()), revision(json!({ "env": ["A=1", "DB=public"] })));
    let files = BTreeMap::from([("/run/secrets/key".to_owned(), b"hunter2".to_vec())]);
    let secrets = Resolved { env: vec!["DB=hunter2".into()], files, ..Resolved::default() };
    let body = template.prepare(&revision, None, &secrets).unwrap();
    assert_eq!(body["Env"], json!(["A=1", "DB=hunter2"]));
    assert_eq!(body["Labels"], template.prepare(&revision, None, &Resolved::default()).unwrap()["Labels"]);
    let file = Path::new(body["HostConfig"]["Mounts"][0]["Source"].as_str().unwrap());
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(file), mode(file.parent().unwrap())), (0o444, 0o700));
    template.remove_secret_files(Some(&revision));
    assert_eq!(fs::read(file).unwrap(), b"hunter2");
    template.remove_secret_files(None);
    assert!(!file.exists());
}

#[test]
fn the_container_of_an_older_agent_is_recognised_unless_the_service_has_changed() {
    // As version 0.2.0 writes it: the SHA-256 of this text.
    let made_from = tercet_core::wire::sha256(br#"[[],["A=1"],"bridge","/state/shop.web"]"#).to_string();
    let old = container(&json!({ "tercet.image": "web:1", "tercet.made-from": made_from }));
    let matches = |definition: Value| template(Path::new("/state")).is_earlier_form(&old, &revision(definition));
    assert!(matches(json!({ "env": ["A=1"], "probe": "http://:80/", "parallel": 2 })));
    assert!(!matches(json!({ "env": ["A=2"] })));
    assert!(!matches(json!({ "env": ["A=1"], "ports": ["80"] })));
}
