//! The arguments of `tercetd join`.

use anyhow::Result;
use clap::Subcommand;
use std::net::IpAddr;
use std::path::PathBuf;
use tercet_core::ids::NodeId;
use tercetd::admin;
use tercetd::config::Address;
use tercetd::env::Os;

pub const HELP: &str = "\
Examples:
  tercetd join export --node aws-1 --config federation/cluster.toml | ssh 10.1.0.1 tercetd join accept

To add a node to a running cluster:
  tercetd join local --node aws-4      for a cluster from `tercetd up`

  ssh 10.1.0.4 tercetd join request --node aws-4 --peer-addr 10.1.0.4:7100 --client-addr 10.1.0.4:7200 > aws-4.json
  tercetd join approve aws-4.json --config federation/cluster.toml | ssh 10.1.0.4 tercetd join accept

Then start the node, and run `tercet member add` or `tercet member replace`. A new node's name begins with its cloud's name and a hyphen, and was never used before.";

const REQUEST_HELP: &str = "\
Examples:
  tercetd join request --node aws-4 --peer-addr 10.1.0.4:7100 --client-addr 10.1.0.4:7200 > aws-4.json

The request holds no secret. Running the command again keeps the keys.";

const APPROVE_HELP: &str = "\
Examples:
  tercetd join approve aws-4.json --config federation/cluster.toml | ssh 10.1.0.4 tercetd join accept

This command needs the CA keys (ca/*.key) next to cluster.toml. Keep the output secret: it holds the cloud's sealing key, and the cluster token if that is an old, unbound one.";

const EXPORT_HELP: &str = "\
Examples:
  tercetd join export --node aws-1 --config federation/cluster.toml > aws-1.tar
  tercetd join export --node aws-1 --config federation/cluster.toml | ssh 10.1.0.1 tercetd join accept

The archive holds all that a new or renewed node needs, and no root key. Keep it secret: it holds the node's keys. After `tercet rotate node-keys`, the command fetches the new key from the running node, for which it needs the cloud's root key.";

const ACCEPT_HELP: &str = "\
Examples:
  tercetd join accept approval.json --data-dir /etc/tercet
  tercetd join accept aws-1.tar

An existing cluster.toml is kept, and the node's files go to the data_dir that it names. A node that is already installed gets only those keys that are newer than its own.";

const LOCAL_HELP: &str = "\
Examples:
  tercetd join local --node aws-4";

#[derive(Subcommand)]
pub enum Join {
    /// On the new machine: generate the node's keys, and print its request
    #[command(after_help = REQUEST_HELP)]
    Request {
        /// The new node's ID, such as aws-4
        #[arg(long, value_name = "NODE")]
        node: NodeId,
        /// Where other nodes reach it
        #[arg(long, value_name = "HOST:PORT")]
        peer_addr: Address,
        /// Where clients reach it
        #[arg(long, value_name = "HOST:PORT")]
        client_addr: Address,
        /// The local address to listen on, if the machine does not own those addresses
        #[arg(long, value_name = "IP")]
        listen: Option<IpAddr>,
        /// The directory for cluster.toml and nodes/NODE
        #[arg(long, value_name = "DIR", default_value = "/etc/tercet")]
        data_dir: PathBuf,
    },
    /// Where the cluster was created: certify a request, and print the approval
    #[command(after_help = APPROVE_HELP)]
    Approve {
        /// The request, or - for the standard input
        #[arg(value_name = "FILE", default_value = "-")]
        request: PathBuf,
        /// The cluster configuration file
        #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
        config: PathBuf,
    },
    /// Where the cluster was created: write the one file that a node of `tercetd create` or `renew` needs to stdout
    #[command(after_help = EXPORT_HELP)]
    Export {
        /// The node's ID
        #[arg(long, value_name = "NODE")]
        node: NodeId,
        /// The cluster configuration file
        #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
        config: PathBuf,
    },
    /// On the node's machine: install its approval or its archive
    #[command(after_help = ACCEPT_HELP)]
    Accept {
        /// The approval or the archive, or - for the standard input
        #[arg(value_name = "FILE", default_value = "-")]
        approval: PathBuf,
        /// The directory for cluster.toml and nodes/NODE; for an approval, the same as for the request
        #[arg(long, value_name = "DIR", default_value = "/etc/tercet")]
        data_dir: PathBuf,
        /// For a renewed node: move the state that this machine still has of it aside
        #[arg(long)]
        replace_state: bool,
    },
    /// All three steps, with free ports, for a cluster that runs on this machine
    #[command(after_help = LOCAL_HELP)]
    Local {
        /// The new node's ID, such as aws-4
        #[arg(long, value_name = "NODE")]
        node: NodeId,
        /// The cluster configuration file
        #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
        config: PathBuf,
    },
}

impl Join {
    pub async fn run(self) -> Result<()> {
        if let Self::Approve { config, .. } | Self::Local { config, .. } = &self {
            admin::refresh_folder(config).await?;
        }
        let text = match self {
            Self::Request { node, peer_addr, client_addr, listen, data_dir } => {
                admin::request_join(&data_dir, &node, [peer_addr, client_addr], listen, &Os)
            }
            Self::Approve { request, config } => admin::approve_join(&config, &request),
            Self::Export { node, config } => return admin::export_node(&config, &node, std::io::stdout()).await,
            Self::Accept { approval, data_dir, replace_state } => {
                admin::accept_input(&data_dir, &approval, replace_state)
            }
            Self::Local { node, config } => admin::join_locally(&config, &node, &Os),
        };
        text.map(|text| admin::say(&text))
    }
}
