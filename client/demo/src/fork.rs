//! Forks a cloud's log with the unmodified server, as an operator does who starts an old snapshot.
//!
//! A node stops signing once a peer shows it a longer log. So a copy of its disks runs first, on ports that no peer dials, and signs a vote
//! for one content of an event. The original then signs a vote for another content, which the peers audit. At last the copy takes over the
//! original's address, and the peers see its checkpoint. The other two clouds are never restarted.

use crate::cluster::{Cluster, connect, only, own, signer};
use crate::rehearsal::{draft, status};
use crate::text;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use tercet::context::NodeAddress;
use tercet::{Client, lock};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The name of the copy's directory, process and log.
pub(crate) const COPY: &str = "copy";
const COPY_CONFIG: &str = "copy.toml";

impl Cluster {
    /// Stops the cloud's node, and starts a copy of it. Returns once the copy has signed its vote on this event.
    pub(crate) async fn start_copy(&self, cloud: &'static str, event: &str) -> Result<(), String> {
        let (node, root) = (self.node(cloud), self.folder.path());
        self.kill(cloud, &node).await;
        copy(&root.join("nodes").join(&node), &root.join(COPY)).map_err(|why| format!("cannot copy {node}: {why}"))?;
        self.folder.write(COPY_CONFIG, self.layout.cluster_toml(&lock(&self.nodes), Some(cloud)))?;
        self.start_node_as(cloud, COPY, COPY_CONFIG)?;

        let mut context = self.context()?;
        let [_, address] = self.layout.copy_addresses(cloud);
        let address = NodeAddress { id: node.parse().map_err(text)?, url: format!("https://{address}") };
        for it in context.clouds.iter_mut().filter(|it| it.name.as_str() == cloud) {
            it.nodes = vec![address.clone()];
        }
        let (client, signer) = (connect(&context)?, signer(&context)?);
        let (route, draft) = (only(cloud), draft(event, "sent to the copy"));
        self.wait_for("the copy", || async { own(client.one_cloud(&route).submit(&signer, &draft).await) }).await?;
        let (size, _) = self.wait_for("the copy's status", || sizes(&client, cloud)).await?;
        let has_signed = || async {
            let (_, signed) = sizes(&client, cloud).await?;
            if signed >= size { Ok(()) } else { Err(format!("it has signed {signed} of {size} log entries")) }
        };
        self.wait_for("the copy's checkpoint", has_signed).await
    }

    /// Stops the original, and forwards its peers to the copy for as long as `meanwhile` runs.
    pub(crate) async fn expose_copy<T>(
        &self,
        cloud: &'static str,
        meanwhile: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        self.kill(cloud, &self.node(cloud)).await;
        let ([public, _], [hidden, _]) = (self.layout.addresses(cloud), self.layout.copy_addresses(cloud));
        tokio::select! {
            done = meanwhile => done,
            Err(error) = forward(public, hidden) => Err(format!("cannot forward {public} to the copy: {error}")),
        }
    }

    /// Stops and deletes the copy, if there is one, and lets the original run.
    pub(crate) async fn remove_copy(&self, cloud: &'static str) -> Result<(), String> {
        self.kill(cloud, COPY).await;
        // Neither exists if the fork failed early.
        let _ = std::fs::remove_dir_all(self.folder.path().join(COPY));
        let _ = std::fs::remove_file(self.folder.path().join(COPY_CONFIG));
        self.start_node(cloud)
    }
}

/// The size of a cloud's own log, and that of its latest checkpoint.
async fn sizes(client: &Client, cloud: &'static str) -> Result<(u64, u64), String> {
    let status = status(client, cloud).await?;
    let own = status.clouds.iter().find(|seen| seen.cloud.as_str() == cloud);
    own.map(|own| own.size).zip(status.signed_size).ok_or_else(|| "it has signed nothing".to_owned())
}

async fn forward(from: SocketAddr, to: SocketAddr) -> io::Result<()> {
    let (listener, mut connections) = (TcpListener::bind(from).await?, JoinSet::new());
    loop {
        let (mut peer, _) = listener.accept().await?;
        connections
            .spawn(async move { tokio::io::copy_bidirectional(&mut peer, &mut TcpStream::connect(to).await?).await });
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return std::fs::copy(from, to).map(drop);
    }
    std::fs::create_dir(to)?;
    std::fs::set_permissions(to, from.metadata()?.permissions())?;
    std::fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))
    })
}
