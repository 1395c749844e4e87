//! The dashboard of Tercet: pages that are rendered from all three clouds.
//!
//! A request passes `server` and `session`, and becomes a `View`. A function in `pages` reads through that view from `sources`, which
//! polls each cloud once for all tabs, and returns a `Page` that `shell` wraps. Only `actions` writes to the cluster.
//!
//! This crate is a part of the `tercet` program, and has no API for users. They use the library `tercet`.

#![doc(hidden)]

mod actions;
mod charts;
mod components;
mod convictions;
mod format;
mod health;
mod href;
mod monitor;
mod page;
mod pages;
mod reads;
mod server;
mod session;
mod shell;
mod sources;
mod view;

pub use convictions::Convictions;
pub use server::{Server, open_browser};

use futures::future::BoxFuture;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tercet::lock;
use tercet_core::ids::CloudId;

/// What every page needs.
mod prelude {
    pub(crate) use crate::actions::Plan;
    pub(crate) use crate::charts::*;
    pub(crate) use crate::components::*;
    pub(crate) use crate::format::*;
    pub(crate) use crate::href::Href;
    pub(crate) use crate::page::{Failure, Page};
    pub(crate) use crate::reads::Reads;
    pub(crate) use crate::view::{ROWS, View};
    pub(crate) use maud::{Html, ToHtml, html};
    pub(crate) use tercet::client::{Client, Route};
    pub(crate) use tercet::http::Call;
    pub(crate) use tercet::one_cloud::Reply;
    pub(crate) use tercet::plan::Edit;
    pub(crate) use tercet::{OneCloud, Unverified};
    pub(crate) use tercet_api::objects::Object;
    pub(crate) use tercet_core::declared::ObjectId;
    pub(crate) use tercet_core::ids::CloudId;
}

/// How a [`Server`] is set up.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// A loopback address. Port 0 picks a free one.
    pub listen: SocketAddr,
    /// No action is offered or accepted.
    pub read_only: bool,
    /// The address of a reverse proxy in front of the server. It needs `read_only`, because nobody signs in then.
    pub public_url: Option<String>,
    /// The key that signs changes, instead of the context's.
    pub account_key: Option<PathBuf>,
    /// A line above every page.
    pub banner: Option<String>,
    pub controls: Option<Arc<dyn Controls>>,
}

impl Default for Options {
    fn default() -> Self {
        let listen = (Ipv4Addr::LOCALHOST, 0).into();
        Self { listen, read_only: false, public_url: None, account_key: None, banner: None, controls: None }
    }
}

/// Further actions on each cloud's card, for a program that runs the cluster itself.
pub trait Controls: Send + Sync {
    /// The actions that are possible now.
    fn offers(&self, cloud: &CloudId) -> Vec<Control>;
    /// Runs one after the user has confirmed it. Either result is a message for the user.
    fn run(&self, cloud: &CloudId, id: &str) -> BoxFuture<'static, Result<String, String>>;
    /// What the program's own visitors have observed, if it sends any.
    fn visitors(&self) -> Option<Visitors> {
        None
    }
}

/// The visits that have ended, for the Overview.
#[derive(Debug, Clone, Copy)]
pub struct Visitors {
    /// The period that the recent visits ended in.
    pub window: Duration,
    pub recently_served: u64,
    pub recently_failed: u64,
    /// Since the start.
    pub served: u64,
    pub failed: u64,
}

/// One action of [`Controls`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Control {
    pub id: String,
    /// The text of its button.
    pub label: String,
    /// What will happen.
    pub plan: String,
}

impl Control {
    pub fn new(id: impl Into<String>, label: impl Into<String>, plan: impl Into<String>) -> Self {
        Self { id: id.into(), label: label.into(), plan: plan.into() }
    }
}
