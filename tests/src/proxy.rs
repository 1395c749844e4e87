//! A TCP proxy that a test can cut, black-hole and heal. To put it between two nodes, give each a `cluster.toml` with
//! the proxy as the other's address; to put it in front of a node, use a separate context. TLS passes through end to
//! end.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

/// A link to one address.
#[derive(Debug)]
pub struct Proxy {
    /// What to connect to in place of the target.
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    /// The port that the proxy listens on.
    port: u16,
    cut: AtomicBool,
    silent: Mutex<Silence>,
    changed: Condvar,
    closed: AtomicBool,
    next: AtomicU64,
    open: Mutex<HashMap<u64, (TcpStream, TcpStream)>>,
    /// How much later bytes arrive: those to the target, and those from it.
    delays: [Duration; 2],
}

/// What gets through no more, without anybody being told.
#[derive(Debug, Default)]
struct Silence {
    all: bool,
    /// Links with a lower number.
    before: u64,
    /// The links that this process has opened, by number.
    process: Option<i32>,
    of_process: Vec<u64>,
}

/// Chunks under way on a link with a delay.
const UNDER_WAY: usize = 4096;

impl Proxy {
    pub fn start(target: SocketAddr, cut: bool) -> Self {
        Self::link_to(target, cut, [Duration::ZERO; 2])
    }

    /// A long link: what goes to the target arrives so much later, and what comes from it so much.
    pub fn delayed(target: SocketAddr, there: Duration, back: Duration) -> Self {
        Self::link_to(target, false, [there, back])
    }

    fn link_to(target: SocketAddr, cut: bool, delays: [Duration; 2]) -> Self {
        // At the same address, which is what the target's certificate names.
        let listener = TcpListener::bind((target.ip(), 0)).expect("a free port on loopback");
        let address = listener.local_addr().expect("a bound socket has an address");
        let shared = Arc::new(Shared {
            target,
            port: address.port(),
            cut: AtomicBool::new(cut),
            silent: Mutex::default(),
            changed: Condvar::new(),
            closed: AtomicBool::new(false),
            next: AtomicU64::new(0),
            open: Mutex::default(),
            delays,
        });
        let serving = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if serving.closed.load(Ordering::SeqCst) {
                    return;
                }
                serving.clone().link(stream);
            }
        });
        Self { address, shared }
    }

    /// Breaks every connection, and refuses new ones.
    pub fn cut(&self) {
        self.shared.cut.store(true, Ordering::SeqCst);
        self.shared.break_all();
    }

    /// Lets nothing through any more, as a network does that loses every packet.
    pub fn silence(&self) {
        self.shared.silence(|silence| silence.all = true);
    }

    /// Lets nothing through on the connections that this process has opened, or opens later.
    pub fn silence_from(&self, pid: i32) {
        self.shared.silence(|silence| silence.process = Some(pid));
        self.shared.find_links_of_process();
    }

    /// What is open stays open and carries nothing any more, as after a NAT lost its table. New connections work.
    pub fn forget(&self) {
        let next = self.shared.next.load(Ordering::SeqCst);
        self.shared.silence(|silence| silence.before = next);
    }

    /// What was silenced goes on where it was.
    pub fn heal(&self) {
        self.shared.cut.store(false, Ordering::SeqCst);
        self.shared.silence(|silence| silence.all = false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::SeqCst);
        self.shared.silence(|silence| *silence = Silence::default());
        self.shared.break_all();
        // Wakes the accepting thread, which then ends.
        let _ = TcpStream::connect(self.address);
    }
}

/// The local and the remote port of each TCP connection that a process has over IPv4.
fn connections_of(pid: i32) -> Vec<(u16, u16)> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let files = Vec::from_iter(files.filter_map(|file| std::fs::read_link(file.path()).ok()));
    let port = |address: &str| u16::from_str_radix(address.rsplit(':').next()?, 16).ok();
    let own = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let socket = std::path::PathBuf::from(format!("socket:[{}]", fields.get(9)?));
        port(fields[1]).zip(port(fields[2])).filter(|_| files.contains(&socket))
    };
    std::fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap_or_default().lines().filter_map(own).collect()
}

impl Shared {
    fn silence(&self, change: impl FnOnce(&mut Silence)) {
        change(&mut self.silent.lock().expect("no thread panics while it holds this"));
        self.changed.notify_all();
    }

    fn find_links_of_process(&self) {
        let Some(pid) = self.silent.lock().expect("no thread panics while it holds this").process else { return };
        let (own, open) = (connections_of(pid), self.open.lock().expect("no thread panics while it holds the links"));
        let is_own = |near: &TcpStream| near.peer_addr().is_ok_and(|from| own.contains(&(from.port(), self.port)));
        let found = Vec::from_iter(open.iter().filter(|(_, (near, _))| is_own(near)).map(|(id, _)| *id));
        self.silence(|silence| silence.of_process.extend(found));
    }

    /// Waits while the link of this number is silent.
    fn pass(&self, id: u64) {
        let silence = self.silent.lock().expect("no thread panics while it holds this");
        let waited = self
            .changed
            .wait_while(silence, |silence| silence.all || id < silence.before || silence.of_process.contains(&id));
        drop(waited.expect("no thread panics while it holds this"));
    }

    /// Copies until one side ends, and then ends both.
    fn pump(&self, id: u64, from: TcpStream, to: TcpStream, delay: Duration) {
        let ends = (from.try_clone(), to.try_clone());
        if delay.is_zero() {
            self.copy(id, from, to);
        } else {
            self.copy_later(id, from, to, delay);
        }
        for end in [ends.0, ends.1].into_iter().flatten() {
            let _ = end.shutdown(Shutdown::Both);
        }
    }

    fn copy(&self, id: u64, mut from: TcpStream, mut to: TcpStream) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            self.pass(id);
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
    }

    /// Reads without waiting, and writes each chunk when it is due: the link is long and not narrow.
    fn copy_later(&self, id: u64, mut from: TcpStream, mut to: TcpStream, delay: Duration) {
        let (sender, chunks) = std::sync::mpsc::sync_channel::<(Instant, Vec<u8>)>(UNDER_WAY);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                for (due, chunk) in chunks {
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    if to.write_all(&chunk).is_err() {
                        break;
                    }
                }
                let _ = to.shutdown(Shutdown::Both);
            });
            let mut buffer = vec![0; 64 << 10];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                self.pass(id);
                if sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                    break;
                }
            }
            drop(sender);
        });
    }

    fn break_all(&self) {
        for (_, (a, b)) in self.open.lock().expect("no thread panics while it holds the links").drain() {
            let _ = a.shutdown(Shutdown::Both);
            let _ = b.shutdown(Shutdown::Both);
        }
    }

    fn link(self: Arc<Self>, near: TcpStream) {
        if self.cut.load(Ordering::SeqCst) {
            return;
        }
        let Ok(far) = TcpStream::connect(self.target) else { return };
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let handles = (near.try_clone(), far.try_clone(), near.try_clone(), far.try_clone());
        let (Ok(near_in), Ok(far_out), Ok(near_kept), Ok(far_kept)) = handles else { return };
        let id = self.next.fetch_add(1, Ordering::SeqCst);
        self.open.lock().expect("no thread panics while it holds the links").insert(id, (near_kept, far_kept));
        // A cut between the check above and the insertion would be missed otherwise.
        if self.cut.load(Ordering::SeqCst) {
            self.break_all();
        }
        self.find_links_of_process();
        let shared = self.clone();
        std::thread::spawn(move || {
            shared.pump(id, near_in, far_out, shared.delays[0]);
            shared.open.lock().expect("no thread panics while it holds the links").remove(&id);
        });
        std::thread::spawn(move || self.pump(id, far, near, self.delays[1]));
    }
}
