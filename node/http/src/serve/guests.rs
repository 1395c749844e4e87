//! Tracks connections that have not presented a token yet. When connections run short, idle unauthenticated ones are closed first.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// One connection. Requests carry it, so that whoever checks the token can tell.
#[derive(Debug)]
pub struct Guest {
    host: IpAddr,
    is_known: AtomicBool,
    requests: AtomicUsize,
    out: Notify,
}

impl Guest {
    /// A request on this connection was let in with the token.
    pub fn is_known(&self) {
        self.is_known.store(true, Ordering::Relaxed);
    }

    /// Holds while a request is answered.
    pub fn asks(self: &Arc<Self>) -> Asking {
        self.requests.fetch_add(1, Ordering::Relaxed);
        Asking(self.clone())
    }

    /// Resolves when somebody else needs the place.
    pub async fn is_put_out(&self) {
        self.out.notified().await;
    }

    fn may_stay(&self) -> bool {
        self.is_known.load(Ordering::Relaxed) || self.requests.load(Ordering::Relaxed) > 0
    }
}

pub struct Asking(Arc<Guest>);

impl Drop for Asking {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// All of them, in order of arrival.
#[derive(Default)]
pub struct Guests(VecDeque<Weak<Guest>>);

impl Guests {
    pub fn enter(&mut self, host: IpAddr) -> Arc<Guest> {
        self.0.retain(|guest| guest.upgrade().is_some_and(|guest| !guest.is_known.load(Ordering::Relaxed)));
        let (is_known, requests, out) = (AtomicBool::new(false), AtomicUsize::new(0), Notify::new());
        let guest = Arc::new(Guest { host, is_known, requests, out });
        self.0.push_back(Arc::downgrade(&guest));
        guest
    }

    /// Makes the one leave that came first and asks for nothing: from this host, or from any. `false` if there is none.
    pub fn put_out_one(&mut self, from: Option<IpAddr>) -> bool {
        let leaves = |guest: &Weak<Guest>| {
            let guest = guest.upgrade().filter(|guest| !guest.may_stay());
            guest.is_some_and(|guest| from.is_none_or(|host| host == guest.host))
        };
        let Some(guest) = self.0.iter().position(leaves).and_then(|at| self.0.remove(at)?.upgrade()) else {
            return false;
        };
        guest.out.notify_one();
        true
    }
}
