//! The load on etcd: puts of new keys, singly or in transactions, through its own client.

use anyhow::{Context, Result, bail, ensure};
use etcd_client::{Client, ConnectOptions, KvClient, Txn, TxnOp};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tercet_bench::load::{self, Load, Measured, Progress};
use tercet_bench::usage::Usage;
use tercet_tests::etcd;

/// As many as `tercet bench events` shares a connection among.
const CLIENTS_PER_CONNECTION: u32 = 64;

pub struct Etcd(pub etcd::Etcd);

pub fn version() -> Result<String> {
    let version = etcd::version()
        .context("`etcd --version` does not work; install Debian's `etcd-server`, or put etcd on the PATH")?;
    let has_ctl = Command::new("etcdctl").arg("--help").output().is_ok();
    ensure!(has_ctl, "etcdctl is not on the PATH; install Debian's `etcd-client`");
    Ok(version)
}

impl Etcd {
    pub async fn start(delays: Option<[Duration; 3]>) -> Result<Self> {
        let start = move || {
            let etcd = etcd::Etcd::start(delays);
            // Stretched, it is led from the place that is nearest to all of its clients: elsewhere their puts take longer.
            if delays.is_some() {
                etcd.lead(0);
            }
            etcd
        };
        Ok(Self(tokio::task::spawn_blocking(move || crate::started("etcd", start)).await??))
    }

    /// Puts of new keys, spread over the nodes as clients of Tercet are over the clouds. A load with a weight above one puts
    /// so many keys in each transaction.
    pub async fn puts(&self, load: Load, value_bytes: usize, run: &'static str) -> Result<Measured> {
        self.puts_at(None, load, value_bytes, run).await
    }

    /// The same, at one node alone if one is named.
    pub async fn puts_at(
        &self,
        node: Option<usize>,
        load: Load,
        value_bytes: usize,
        run: &'static str,
    ) -> Result<Measured> {
        let count = load.clients.div_ceil(CLIENTS_PER_CONNECTION).max(3);
        let mut connections = Vec::new();
        for number in 0..count {
            let url = &self.0.urls[node.unwrap_or(number as usize % self.0.urls.len())];
            connections.push(Client::connect([url], Some(ConnectOptions::new())).await?.kv_client());
        }
        let value = Arc::new(vec![b'x'; value_bytes]);
        let put = move |client: u32, round: u32| {
            let mut kv = connections[client as usize % connections.len()].clone();
            let value = value.clone();
            async move {
                let key = format!("bench-{run}-{client}-{round}");
                let put = |at| TxnOp::put(format!("{key}-{at}"), value.as_slice(), None);
                let done = match load.weight {
                    1 => kv.put(key.as_str(), value.as_slice(), None).await.map(drop),
                    puts => kv.txn(Txn::new().and_then((0..puts).map(put).collect::<Vec<_>>())).await.map(drop),
                };
                done.map_err(|error| error.to_string())
            }
        };
        let measured = load::run(load, &Arc::new(Progress::default()), put).await;
        // A peer that fails would flatter the ratio.
        match &measured.last_error {
            Some(error) => bail!("etcd refused a request: {error}"),
            None => Ok(measured),
        }
    }

    /// A client of each node.
    pub async fn clients(&self) -> Result<Vec<KvClient>> {
        let mut clients = Vec::new();
        for url in &self.0.urls {
            clients.push(Client::connect([url], Some(ConnectOptions::new())).await?.kv_client());
        }
        Ok(clients)
    }

    pub fn usage(&self) -> Vec<Usage> {
        self.0.nodes.iter().filter_map(|node| Usage::of(node.pid() as u32)).collect()
    }
}
