//! A Byzantine cloud, simulated by a second gcp (its twin) with gcp's real keys and data. aws talks to gcp, azure talks
//! to the twin, and aws and azure are partitioned until the test heals their link. Both copies of gcp run the
//! unmodified program, so every message is genuine.

use crate::config::{address, free_addresses, set};
use crate::proxy::Proxy;
use crate::wait::check;
use crate::{Cluster, eventually};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(40);

/// The cluster of the lie.
pub struct Deceived {
    pub cluster: Cluster,
    /// Where the twin takes events.
    twin_url: String,
    /// From aws to azure, and back.
    links: [Proxy; 2],
    _dead: [Proxy; 2],
}

impl Deceived {
    pub fn start() -> Self {
        let mut cluster = Cluster::small();
        cluster.equal_heads(LIMIT);
        assert!(cluster.stop().success());
        let data = cluster.data_dir();
        let twin_folder = data.join("twin");
        copy(&data.join("nodes/gcp-1"), &twin_folder);
        let text = std::fs::read_to_string(data.join("cluster.toml")).unwrap();
        let config: toml::Table = text.parse().unwrap();

        let peer = |node: &str| -> SocketAddr { address(&config, node, "peer_addr") };
        let links = [Proxy::start(peer("azure-1"), true), Proxy::start(peer("aws-1"), true)];
        let dead = [Proxy::start(peer("azure-1"), true), Proxy::start(peer("aws-1"), true)];
        let [twin_peer, twin_client] = free_addresses(peer("gcp-1").ip());

        let write = |name: &str, changes: &[(&str, &str, String)]| -> PathBuf {
            let mut config = config.clone();
            for (node, key, value) in changes {
                set(&mut config, node, key, value);
            }
            let file = data.join(name);
            std::fs::write(&file, config.to_string()).unwrap();
            file
        };
        let aws = write("aws.toml", &[("azure-1", "peer_addr", links[0].address.to_string())]);
        let azure = write(
            "azure.toml",
            &[
                ("aws-1", "peer_addr", links[1].address.to_string()),
                ("gcp-1", "peer_addr", twin_peer.to_string()),
                ("gcp-1", "client_addr", twin_client.to_string()),
            ],
        );
        let gcp = write("gcp.toml", &[("azure-1", "peer_addr", dead[0].address.to_string())]);
        let twin = write(
            "twin.toml",
            &[
                ("aws-1", "peer_addr", dead[1].address.to_string()),
                ("gcp-1", "peer_addr", twin_peer.to_string()),
                ("gcp-1", "client_addr", twin_client.to_string()),
                ("gcp-1", "data_dir", twin_folder.to_str().unwrap().to_owned()),
            ],
        );
        let twin_url = format!("https://{twin_client}");
        cluster.run_with("aws-1", &aws);
        cluster.run_with("azure-1", &azure);
        cluster.run_with("gcp-1", &gcp);
        cluster.run_as("gcp-1 (twin)", "gcp-1", &twin, &twin_url);

        // Each of them has restarted, and reaches only one other cloud.
        for url in [cluster.url("aws-1"), cluster.url("azure-1"), cluster.url("gcp-1"), twin_url.clone()] {
            cluster.declare_not_a_copy(&url);
        }
        Self { cluster, twin_url, links, _dead: dead }
    }

    pub fn submit_to_twin(&self, id: &str, payload: &Value) -> Value {
        let event = self.cluster.author().plain(id, payload);
        let url = format!("{}/v1/tenants/default/events", self.twin_url);
        eventually("the twin takes an event", LIMIT, || {
            let reply = self.cluster.api().post(&url).json(&event).try_send()?;
            check(reply.status == 200 || reply.status == 201, || reply.text())?;
            Ok(reply.json())
        })
    }

    pub fn heal(&self) {
        for link in &self.links {
            link.heal();
        }
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    std::fs::set_permissions(to, std::fs::metadata(from).unwrap().permissions()).unwrap();
    for entry in std::fs::read_dir(from).unwrap().flatten() {
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            std::fs::copy(&path, &target).unwrap();
        }
    }
}
