//! The socket that the proxy listens on. Whoever can use it acts with the user's keys, so a Unix socket is private to its owner or
//! a group, and a loopback port, which every local user can reach, needs a token.

use futures::future::BoxFuture;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tercet::files::{self, Readers};
use tercet::{Context, Error, loopback};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixSocket, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

/// Connections that may wait to be accepted.
const BACKLOG: u32 = 1024;
/// A shorter token could be guessed.
const MIN_TOKEN_BYTES: usize = 16;
/// The longest path of a Unix socket on Linux.
const MAX_PATH_BYTES: usize = 107;

/// A bound socket. Dropping it removes the file of a Unix socket.
pub struct Listener {
    socket: Socket,
    tls: Option<TlsAcceptor>,
}

enum Socket {
    Unix { listener: UnixListener, path: PathBuf, inode: u64 },
    Tcp { listener: TcpListener, address: SocketAddr, token: String },
}

pub(crate) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

impl Listener {
    /// Listens on a Unix socket with mode 600. It replaces a socket that nobody listens on, and no other file.
    pub async fn unix(path: &Path) -> Result<Self, Error> {
        let bound = async {
            if path.as_os_str().len() > MAX_PATH_BYTES {
                let why = format!("the path is longer than {MAX_PATH_BYTES} bytes; name a shorter one with --socket");
                return Err(io::Error::other(why));
            }
            remove_stale(path).await?;
            let socket = UnixSocket::new_stream()?;
            socket.bind(path)?;
            // Nobody can connect before `listen`, so the socket is never open to others.
            fs::set_permissions(path, Permissions::from_mode(0o600))?;
            let inode = fs::metadata(path)?.ino();
            Ok(Self {
                socket: Socket::Unix { listener: socket.listen(BACKLOG)?, path: path.to_owned(), inode },
                tls: None,
            })
        };
        bound.await.map_err(|error| Error::Invalid(format!("cannot listen on {}: {error}", path.display())))
    }

    /// Listens on a loopback address. Requests need the token in `token_file`, which is created if it does not exist.
    pub async fn loopback(address: SocketAddr, context: &Context, token_file: &Path) -> Result<Self, Error> {
        let failed = |why: String| Error::Invalid(format!("cannot listen on {address}: {why}"));
        if !address.ip().is_loopback() {
            return Err(failed("the proxy listens only on loopback".into()));
        }
        let listener = TcpListener::bind(address).await.map_err(|error| failed(error.to_string()))?;
        let address = listener.local_addr().map_err(|error| failed(error.to_string()))?;
        Ok(Self { socket: Socket::Tcp { listener, address, token: token(context, token_file)? }, tls: None })
    }

    /// Lets the members of a group use a Unix socket too.
    pub fn share_with(&self, gid: u32) -> io::Result<()> {
        let Socket::Unix { path, .. } = &self.socket else { return Err(ErrorKind::Unsupported.into()) };
        std::os::unix::fs::lchown(path, None, Some(gid))?;
        fs::set_permissions(path, Permissions::from_mode(0o660))
    }

    #[must_use]
    pub fn with_tls(mut self, config: Arc<ServerConfig>) -> Self {
        self.tls = Some(config.into());
        self
    }

    /// The token of a loopback listener.
    pub fn token(&self) -> Option<&str> {
        self.credentials().map(|(_, token)| token)
    }

    /// The address of a loopback listener, with the port that it got.
    pub fn address(&self) -> Option<SocketAddr> {
        self.credentials().map(|(address, _)| address)
    }

    pub(crate) fn credentials(&self) -> Option<(SocketAddr, &str)> {
        match &self.socket {
            Socket::Unix { .. } => None,
            Socket::Tcp { address, token, .. } => Some((*address, token)),
        }
    }

    /// Accepts a connection, and returns its handshake, so that a slow client delays no other.
    pub(crate) async fn accept(&self) -> io::Result<BoxFuture<'static, io::Result<Box<dyn Connection>>>> {
        let stream: Box<dyn Connection> = match &self.socket {
            Socket::Unix { listener, .. } => Box::new(listener.accept().await?.0),
            Socket::Tcp { listener, .. } => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
        };
        let tls = self.tls.clone();
        Ok(Box::pin(async move {
            let Some(tls) = tls else { return Ok(stream) };
            Ok(Box::new(tls.accept(stream).await?) as Box<dyn Connection>)
        }))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // The path may belong to a newer proxy by now.
        if let Socket::Unix { path, inode, .. } = &self.socket
            && fs::symlink_metadata(path).is_ok_and(|file| file.ino() == *inode)
        {
            let _ = fs::remove_file(path);
        }
    }
}

/// Removes the socket that a killed proxy left behind.
async fn remove_stale(path: &Path) -> io::Result<()> {
    let Ok(file) = fs::symlink_metadata(path) else { return Ok(()) };
    if !file.file_type().is_socket() {
        return Err(io::Error::other("it exists and is not a socket; name another path with --socket"));
    }
    match UnixStream::connect(path).await {
        Ok(_) => Err(io::Error::other("another program listens there; stop it, or name another path with --socket")),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) => Err(error),
    }
}

fn token(context: &Context, path: &Path) -> Result<String, Error> {
    if !path.exists() {
        files::create(path, loopback::token().as_bytes(), Readers::Owner)
            .map_err(|error| Error::Invalid(format!("cannot write {}: {error}", path.display())))?;
    }
    let token = Context { token_file: path.to_owned(), ..context.clone() }.token()?;
    if token.len() < MIN_TOKEN_BYTES {
        let why = format!("has fewer than {MIN_TOKEN_BYTES} characters; delete the file to get a random one");
        return Err(Error::Invalid(format!("the token in {} {why}", path.display())));
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn refusal(path: &Path) -> String {
        Listener::unix(path).await.err().expect("a refusal").to_string()
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_but_a_live_one_and_a_file_are_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("proxy.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let listener = Listener::unix(&path).await.unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert!(refusal(&path).await.contains("another program listens"));
        drop(listener);
        assert!(!path.exists());

        fs::write(&path, "notes").unwrap();
        assert!(refusal(&path).await.contains("not a socket"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "notes");
        assert!(refusal(&folder.path().join("x".repeat(200))).await.contains("shorter"));
    }
}
