//! Signing in. A one-time link gives a browser two secrets: a cookie, and the path under which the pages are. Both are needed.
//!
//! A browser sends a host's cookies to all of its ports, so a cookie alone would leak to any other local server that the user visits.
//! This cookie is limited to the secret path, which such a server cannot guess.

use crate::lock;
use std::sync::Mutex;
use tercet::loopback::{same, token};
use tokio::sync::Notify;

const COOKIE: &str = "tercet_session";
/// 80 bits.
const PATH_CHARS: usize = 20;
/// The most links that are valid at once. The oldest one makes room.
const MAX_LINKS: usize = 16;

pub struct Session {
    path: String,
    cookie: String,
    /// The tokens of the links that were not used yet.
    links: Mutex<Vec<String>>,
    turned_away: Notify,
}

impl Session {
    pub fn new() -> Self {
        Self {
            path: token()[..PATH_CHARS].to_owned(),
            cookie: token(),
            links: Mutex::default(),
            turned_away: Notify::new(),
        }
    }

    /// The token of a new link.
    pub fn invite(&self) -> String {
        let (mut links, token) = (lock(&self.links), token());
        if links.len() == MAX_LINKS {
            links.remove(0);
        }
        links.push(token.clone());
        token
    }

    /// Uses up a link. Returns the path of the Overview, and the `Set-Cookie` header.
    pub fn sign_in(&self, token: &str) -> Option<(String, String)> {
        let mut links = lock(&self.links);
        let index = links.iter().position(|link| same(link, token))?;
        links.remove(index);
        let Self { path, cookie, .. } = self;
        Some((format!("/{path}/"), format!("{COOKIE}={cookie}; Path=/{path}/; HttpOnly; SameSite=Lax")))
    }

    /// The rest of the path, if the request has both secrets.
    pub fn admit<'a, 'c>(&self, path: &'a str, cookies: impl Iterator<Item = &'c str>) -> Option<&'a str> {
        let (secret, rest) = path.strip_prefix('/')?.split_once('/')?;
        let mut cookies = cookies.flat_map(|header| header.split(';')).filter_map(|pair| pair.trim().split_once('='));
        (same(secret, &self.path) && cookies.any(|(name, value)| name == COOKIE && same(value, &self.cookie)))
            .then_some(rest)
    }

    /// Notes that a browser was not admitted.
    pub fn turn_away(&self) {
        if lock(&self.links).is_empty() {
            self.turned_away.notify_one();
        }
    }

    /// Waits until a browser was not admitted while no link was valid.
    pub async fn needs_link(&self) {
        loop {
            self.turned_away.notified().await;
            if lock(&self.links).is_empty() {
                return;
            }
        }
    }
}

#[cfg(test)]
#[test]
fn a_link_works_once_and_gives_two_secrets_that_are_both_needed() {
    let session = Session::new();
    let token = session.invite();
    assert_eq!(session.sign_in(""), None);
    let (path, header) = session.sign_in(&token).unwrap();
    assert_eq!(session.sign_in(&token), None);
    let (page, cookies) = (format!("{path}events"), format!("{COOKIE}=other; {}", header.split(';').next().unwrap()));
    assert_eq!(session.admit(&page, [cookies.as_str()].into_iter()), Some("events"));
    assert_eq!(session.admit(&page, [].into_iter()), None);
    assert_eq!(session.admit("/guess/events", [cookies.as_str()].into_iter()), None);
}
