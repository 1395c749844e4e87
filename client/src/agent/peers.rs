//! Tells a replica who it is, and where the other replicas are: in variables when its container is created, and in a file
//! that stays current.

use super::grant;
use serde_json::{Value, json};
use std::path::Path;
use tercet_core::services::DeviceId;
use tercet_core::services::agreement::Assigned;

/// The file's name in the folder that a container mounts at `/run/tercet`.
const FILE: &str = "replicas.json";

/// Adds the variables to the request that creates a container, except those that the service sets itself.
pub fn add_variables(body: &mut Value, service: &str, device: &DeviceId, wanted: &Assigned) {
    let peers = &wanted.assignment.peers;
    let all = peers.iter().map(|peer| format!("{}={}", peer.name, peer.address.as_deref().unwrap_or_default().trim()));
    let variables = [
        ("TERCET_SERVICE=", Some(service.to_owned())),
        ("TERCET_REPLICA=", Some(device.to_string())),
        ("TERCET_CLOUD=", peers.iter().find(|peer| peer.name == *device).map(|peer| peer.cloud.to_string())),
        ("TERCET_ADDRESS=", wanted.address.as_deref().map(|address| address.trim().to_owned())),
        ("TERCET_REPLICAS=", (!peers.is_empty()).then(|| Vec::from_iter(all).join(","))),
    ];
    let Some(env) = body["Env"].as_array_mut() else { return };
    for (start, value) in variables {
        let is_set = env.iter().filter_map(Value::as_str).any(|entry| entry.starts_with(start));
        env.extend(value.filter(|_| !is_set).map(|value| json!(format!("{start}{value}"))));
    }
}

/// Writes the file if it has changed. If the assignment names no replicas, the file stays as it is.
pub fn write_file(folder: &Path, device: &DeviceId, wanted: &Assigned) -> Result<(), String> {
    let peers = &wanted.assignment.peers;
    let text = format!("{:#}\n", json!({ "replica": device, "replicas": peers }));
    if peers.is_empty() || std::fs::read_to_string(folder.join(FILE)).is_ok_and(|written| written == text) {
        return Ok(());
    }
    grant::replace(folder, FILE, &text).map_err(|error| format!("cannot write to {}: {error}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(peers: &Value) -> Assigned {
        let run = json!({ "version": 1, "definition": { "tier": "bronze" } });
        let assignment = serde_json::from_value(json!({ "run": run, "peers": peers })).unwrap();
        Assigned { assignment, address: Some("192.0.2.1".into()) }
    }

    #[test]
    fn a_replica_learns_its_name_and_its_peers_and_keeps_its_own_variables() {
        let peers = json!([{ "name": "a", "cloud": "aws", "address": "192.0.2.1" }, { "name": "b", "cloud": "gcp", "address": null }]);
        let (device, mut body) = ("a".parse().unwrap(), json!({ "Env": ["TERCET_SERVICE=$OWN"] }));
        add_variables(&mut body, "shop/db", &device, &assigned(&peers));
        let expected = [
            "TERCET_SERVICE=$OWN",
            "TERCET_REPLICA=a",
            "TERCET_CLOUD=aws",
            "TERCET_ADDRESS=192.0.2.1",
            "TERCET_REPLICAS=a=192.0.2.1,b=",
        ];
        assert_eq!(body["Env"], json!(expected));

        let folder = tempfile::tempdir().unwrap();
        for named in [&peers, &json!([])] {
            write_file(folder.path(), &device, &assigned(named)).unwrap();
            let written: Value = serde_json::from_slice(&std::fs::read(folder.path().join(FILE)).unwrap()).unwrap();
            assert_eq!(written, json!({ "replica": "a", "replicas": peers }));
        }
    }
}
