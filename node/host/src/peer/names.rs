//! Resolves the host names of nodes. The last address that worked is tried first, so a DNS outage does not prevent
//! connections. After a failure the name is resolved again, so addresses can change.

use crate::config::{Address, Host, NodeEntry};
use crate::mutex::lock;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::ids::NodeId;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum concurrent DNS lookups. Each holds a thread until the system's resolver answers or times out.
const MAX_LOOKUPS: usize = 8;
/// Connect timeout for each address that a name resolves to.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// A function that resolves an address. Tests replace the system's resolver.
type LookUp = dyn Fn(&Address) -> io::Result<Vec<SocketAddr>> + Send + Sync;

pub struct Names {
    /// The current addresses of nodes, from the last reload of `cluster.toml`.
    moved: Mutex<BTreeMap<NodeId, Address>>,
    answered: Mutex<BTreeMap<Address, SocketAddr>>,
    lookups: Arc<Semaphore>,
    look_up: Arc<LookUp>,
}

impl Names {
    pub fn of_system() -> Self {
        Self::new(|address| address.to_socket_addrs().map(Iterator::collect))
    }

    fn new(look_up: impl Fn(&Address) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        let lookups = Arc::new(Semaphore::new(MAX_LOOKUPS));
        Self { moved: Mutex::default(), answered: Mutex::default(), lookups, look_up: Arc::new(look_up) }
    }

    /// Returns a node's current address.
    pub fn address_of(&self, entry: &NodeEntry) -> Address {
        lock(&self.moved).get(&entry.node).unwrap_or(&entry.peer_addr).clone()
    }

    /// Sets a node's address. Returns whether it changed.
    pub fn move_to(&self, entry: &NodeEntry, address: &Address) -> bool {
        let is_news = self.address_of(entry) != *address;
        lock(&self.moved).insert(entry.node.clone(), address.clone());
        is_news
    }

    /// Connects, and returns the stream with its socket address. After verifying the peer's identity, the caller caches
    /// that address with [`Self::keep`].
    pub async fn connect(&self, to: &Address) -> io::Result<(TcpStream, SocketAddr)> {
        if let Host::Ip(ip) = to.host() {
            let at = SocketAddr::new(*ip, to.port());
            return Ok((TcpStream::connect(at).await?, at));
        }
        // The cached address is removed until `keep` confirms it, so after any failure the next dial resolves the name
        // again.
        let known = lock(&self.answered).remove(to);
        if let Some(at) = known
            && let Ok(stream) = TcpStream::connect(at).await
        {
            return Ok((stream, at));
        }
        let mut failure =
            io::Error::new(io::ErrorKind::NotFound, format!("the name {} does not resolve to any address", to.host()));
        for at in self.find(to).await? {
            match timeout(ADDRESS_TIMEOUT, TcpStream::connect(at)).await {
                Ok(Ok(stream)) => return Ok((stream, at)),
                Ok(Err(error)) => failure = error,
                Err(_) => failure = io::Error::new(io::ErrorKind::TimedOut, format!("{at} does not answer")),
            }
        }
        Err(failure)
    }

    /// Caches the socket address at which the expected node answered.
    pub fn keep(&self, address: &Address, at: SocketAddr) {
        if matches!(address.host(), Host::Name(_)) {
            lock(&self.answered).insert(address.clone(), at);
        }
    }

    async fn find(&self, address: &Address) -> io::Result<Vec<SocketAddr>> {
        let failed = |why: &dyn std::fmt::Display| {
            let text = format!("cannot find the address of {}: {why}", address.host());
            io::Error::new(io::ErrorKind::NotFound, text)
        };
        let slot = self.lookups.clone().try_acquire_owned();
        let slot = slot.map_err(|_| failed(&"the name server does not answer"))?;
        let (look_up, wanted) = (self.look_up.clone(), address.clone());
        let found = tokio::task::spawn_blocking(move || {
            let found = look_up(&wanted);
            drop(slot);
            found
        });
        found.await.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn a_name_is_looked_up_again_once_its_address_fails() {
        // It holds the port, and nobody listens.
        let left = TcpSocket::new_v4().unwrap();
        left.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (at, asked) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
        let names = Names::new({
            let asked = asked.clone();
            move |_| {
                asked.fetch_add(1, Ordering::SeqCst);
                Ok(vec![at])
            }
        });
        let node: Address = "aws-1.example:7100".parse().unwrap();
        names.keep(&node, left.local_addr().unwrap());
        assert_eq!(names.connect(&node).await.unwrap().1, at);
        // Nobody has said that the right node answered there.
        assert_eq!(names.connect(&node).await.unwrap().1, at);
        assert_eq!(asked.load(Ordering::SeqCst), 2);
        names.keep(&node, at);
        assert_eq!(names.connect(&node).await.unwrap().1, at);
        assert_eq!(asked.load(Ordering::SeqCst), 2, "what answers needs no name server");
    }
}
