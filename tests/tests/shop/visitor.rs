//! A visitor who sends 20 requests a second. Each looks the shop up at a resolver, tries the first address once, and never retries.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const EVERY: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(3);
/// A recursive query for the A records of www.shop.example (RFC 1035, section 4.1).
const QUERY: &[u8] = b"\x00\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x03www\x04shop\x07example\x00\x00\x01\x00\x01";
/// An A record whose name is a pointer.
const RECORD_BYTES: usize = 16;

/// Runs `change` while the visitor browses, fails if a request is lost, and returns how often each page was served.
pub fn loses_nothing(resolver: &str, what: &str, change: impl FnOnce()) -> BTreeMap<String, usize> {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (is_over, begun) = (AtomicBool::new(false), Instant::now());
    let visits: Vec<(Duration, io::Result<String>)> = thread::scope(|scope| {
        let visitor = scope.spawn(|| {
            let mut visits = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                visits.push(scope.spawn(|| (begun.elapsed(), visit(resolver))));
                thread::sleep((EVERY * visits.len() as u32).saturating_sub(begun.elapsed()));
            }
            visits.into_iter().map(|visit| visit.join().unwrap()).collect()
        });
        let stop = Stop(&is_over);
        change();
        drop(stop);
        visitor.join().unwrap()
    });
    let (mut pages, mut lost) = (BTreeMap::new(), Vec::new());
    for (at, visit) in visits {
        match visit {
            Ok(page) => *pages.entry(page).or_default() += 1,
            Err(error) => lost.push(format!("{at:.1?}: {error}")),
        }
    }
    println!("{what}: {:.0?}, {} requests lost, served {pages:?}", begun.elapsed(), lost.len());
    assert!(lost.is_empty() && !pages.is_empty(), "{what}:\n{}", lost.join("\n"));
    pages
}

pub fn visit(resolver: &str) -> io::Result<String> {
    let address = *resolve(resolver)?.first().ok_or_else(|| io::Error::other("the resolver has no address"))?;
    get(address).map_err(|error| io::Error::other(format!("{address}: {error}")))
}

pub fn get(address: Ipv4Addr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from((address, 80)), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, page)) if head.contains(" 200 ") => Ok(page.trim().to_owned()),
        _ => Err(io::Error::other(format!("the response is {response:?}"))),
    }
}

/// The shop's addresses, as this name server gives them.
pub fn resolve(server: &str) -> io::Result<Vec<Ipv4Addr>> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send_to(QUERY, (server, 53))?;
    let mut reply = [0; 512];
    let length = socket.recv(&mut reply)?;
    let records = reply[QUERY.len()..length].as_chunks::<RECORD_BYTES>().0.iter().take(reply[7].into());
    Ok(records.map(|record| Ipv4Addr::new(record[12], record[13], record[14], record[15])).collect())
}
