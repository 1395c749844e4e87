//! The HTTP server. Every request passes the same steps: the `Host` and `Origin` check, the session, and then a page or a confirmation.

use crate::actions::Actions;
use crate::monitor::{self, Observed};
use crate::prelude::*;
use crate::session::Session;
use crate::sources::Sources;
use crate::view::Differences;
use crate::{Options, lock, pages, shell};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::response::{self, IntoResponse, Redirect, Response};
use futures::TryFutureExt;
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::client::Patience;
use tercet::http::ATTEMPT_TIMEOUT;
use tercet::loopback::{self, Callers, Guard};
use tercet::{Context, Error};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// How long a cloud may take to answer a poll. It is longer than one attempt, so that a poll moves on from a node that hangs.
const READ_TIMEOUT: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(5));
/// How long an action keeps trying.
const ACTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the first page waits for the nodes' status.
const FIRST_STATUS_WAIT: Duration = Duration::from_millis(300);
const MAX_FORM_BYTES: usize = 16 << 10;

const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // The path is a secret. With `no-referrer`, browsers would send `Origin: null` with our own forms.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cache-control", "no-store"),
];

const ASSETS: [(&str, &str, &str); 3] = [
    ("style.css", "text/css; charset=utf-8", include_str!("../assets/style.css")),
    ("live.js", "text/javascript; charset=utf-8", include_str!("../assets/live.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// What all requests share.
pub struct App {
    pub context: Context,
    pub options: Options,
    pub clouds: Vec<CloudId>,
    /// Asks once; the pollers decide when to ask again.
    pub reader: Client,
    pub actor: Client,
    pub sources: Sources,
    pub observed: watch::Sender<Observed>,
    pub differences: Differences,
    pub actions: Actions,
    guard: Guard,
    session: Session,
    /// The path of `public_url`, without a slash at its end.
    public_path: Option<String>,
}

/// The dashboard's server.
pub struct Server {
    app: Arc<App>,
    listener: Mutex<Option<TcpListener>>,
    address: SocketAddr,
    link: String,
}

impl Server {
    /// Opens the port. The cluster does not have to be up.
    pub async fn bind(context: &Context, options: Options) -> Result<Self, Error> {
        loopback::parse_listen(&options.listen.to_string()).map_err(Error::Invalid)?;
        if options.public_url.is_some() && !options.read_only {
            return Err(Error::Invalid("a dashboard behind a reverse proxy must be read-only".into()));
        }
        if options.account_key.is_some() && !options.read_only {
            tercet::objects::Author::of(context, options.account_key.as_deref())?;
        }
        let reader = Client::new(context, None, Patience::once(READ_TIMEOUT))?;
        let actor = Client::new(context, None, Patience::interactive(ACTION_TIMEOUT))?;
        let failed =
            |error| Error::Invalid(format!("cannot listen on {}: {error}; choose another port", options.listen));
        let listener = TcpListener::bind(options.listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (mut guard, session) = (Guard::new(address), Session::new());
        let (link, public_path) = match &options.public_url {
            Some(url) => {
                guard = guard.with_origin(url).map_err(Error::Invalid)?;
                let url = url.trim_end_matches('/');
                let path = url.match_indices('/').nth(2).map_or("", |(at, _)| &url[at..]);
                (format!("{url}/"), Some(path.to_owned()))
            }
            None => (link_to(address, &session), None),
        };
        let app = App {
            context: context.clone(),
            options,
            clouds: reader.clouds().iter().map(|cloud| cloud.name.clone()).collect(),
            reader,
            actor,
            sources: Sources::new(),
            observed: watch::Sender::new(Observed::default()),
            differences: Differences::default(),
            actions: Actions::new(),
            guard,
            session,
            public_path,
        };
        Ok(Self { app: Arc::new(app), listener: Mutex::new(Some(listener)), address, link })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The link that signs one browser in, or the public URL.
    pub fn link(&self) -> String {
        self.link.clone()
    }

    /// A link for one more browser.
    pub fn new_link(&self) -> String {
        if self.app.public_path.is_some() { self.link() } else { link_to(self.address, &self.app.session) }
    }

    /// Waits until a browser that is not signed in asks for a page while every link is used up, and returns a new link.
    pub async fn requested_link(&self) -> String {
        self.app.session.needs_link().await;
        self.new_link()
    }

    /// Serves until the future is dropped. A second call returns at once.
    pub async fn run(&self) {
        let Some(listener) = lock(&self.listener).take() else { return };
        let router = Router::new().fallback(handle).with_state(self.app.clone());
        let accept = || listener.accept().map_ok(|(stream, _)| stream);
        tokio::select! {
            () = loopback::serve(accept, Callers::AllLocalUsers, TowerToHyperService::new(router)) => {}
            () = monitor::run(&self.app.reader, &self.app.context, &self.app.observed) => {}
        }
    }
}

fn link_to(address: SocketAddr, session: &Session) -> String {
    format!("http://{address}/sign-in?token={}", session.invite())
}

/// Opens a link with the program that `$BROWSER` names, or else with the desktop's default browser.
pub fn open_browser(link: &str) -> io::Result<()> {
    let default = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let program = std::env::var("BROWSER").ok().filter(|name| !name.is_empty()).unwrap_or_else(|| default.into());
    let started =
        Command::new(&program).arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut child = started.map_err(|error| io::Error::new(error.kind(), format!("{program}: {error}")))?;
    std::thread::spawn(move || child.wait());
    Ok(())
}

async fn handle(State(app): State<Arc<App>>, request: Request) -> Response {
    let mut response = respond(app, request).await;
    for (name, value) in HEADERS {
        response.headers_mut().entry(HeaderName::from_static(name)).or_insert(HeaderValue::from_static(value));
    }
    response
}

async fn respond(app: Arc<App>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    // A header that is not text matches nothing.
    let text = |name: &str| head.headers.get(name).map(|value| value.to_str().unwrap_or_default());
    if let Err(refusal) = app.guard.check(text("host"), text("origin")) {
        return (StatusCode::FORBIDDEN, format!("{refusal}\n")).into_response();
    }
    let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default().as_bytes());
    let is_read = head.method == Method::GET || head.method == Method::HEAD;
    let file = path.rsplit('/').next().unwrap_or_default();
    if let Some((_, content_type, content)) = ASSETS.into_iter().find(|(name, ..)| is_read && *name == file) {
        return ([(header::CONTENT_TYPE, content_type)], content).into_response();
    }
    let name = match &app.public_path {
        Some(prefix) if path == prefix => return Redirect::to(&format!("{prefix}/")).into_response(),
        // A proxy may or may not strip its prefix.
        Some(prefix) => path.strip_prefix(&format!("{prefix}/")).or(path.strip_prefix('/')),
        None if path == "/sign-in" && head.method == Method::GET => {
            match app.session.sign_in(Href::parse("", query).get("token").unwrap_or_default()) {
                Some((home, cookie)) => {
                    // The browser sends its next request on this connection.
                    loopback::admit(&head.extensions);
                    let page = crate::pages::landing(&app).await.map(|page| page.to_string()).unwrap_or_default();
                    return ([(header::SET_COOKIE, cookie)], Redirect::to(&(home + &page))).into_response();
                }
                None => None,
            }
        }
        None => {
            // The header also has the cookies of other local servers, which may hold any bytes.
            let headers = head.headers.get_all(header::COOKIE);
            let cookies: Vec<_> = headers.iter().map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
            app.session.admit(path, cookies.iter().map(|it| &**it)).inspect(|_| loopback::admit(&head.extensions))
        }
    };
    let Some(name) = name else {
        // A tab of an earlier run keeps polling, and needs no link.
        if text("sec-fetch-mode").is_none_or(|mode| mode == "navigate") {
            app.session.turn_away();
        }
        return (StatusCode::FORBIDDEN, response::Html(shell::signed_out().into_string())).into_response();
    };
    if name.contains('/') {
        return (StatusCode::NOT_FOUND, "there is no such page; behind a reverse proxy, check --public-url\n")
            .into_response();
    }
    let _ = tokio::time::timeout(FIRST_STATUS_WAIT, app.observed.subscribe().wait_for(|it| it.status.is_some())).await;
    let view = View::new(app.clone(), Href::parse(name, query));
    if is_read {
        let (page, alerts) = futures::join!(page(&view), view.alerts());
        return shell::respond(&view, page, alerts.ok().as_ref());
    }
    let confirmed = async {
        expect_actions(&view)?;
        if head.method != Method::POST || name != "confirm" || text("origin").is_none() {
            return Err(Failure::forbidden("Actions are confirmed with the form on their plan."));
        }
        let form = axum::body::to_bytes(body, MAX_FORM_BYTES).await;
        let form = form.map_err(|_| Failure::invalid(format!("The form is larger than {MAX_FORM_BYTES} bytes.")))?;
        app.actions.confirm(&Href::parse("", &form)).await
    };
    match confirmed.await {
        Ok(back) => {
            app.sources.invalidate();
            Redirect::to(&back.to_string()).into_response()
        }
        Err(failure) => shell::respond(&view, Err(failure), None),
    }
}

async fn page(view: &View) -> Result<Page, Failure> {
    if view.path() != "plan" {
        return pages::page(view).await;
    }
    expect_actions(view)?;
    let plan = pages::plan(view, view.required("action")?).await?;
    Ok(view.app.actions.offer(plan))
}

fn expect_actions(view: &View) -> Result<(), Failure> {
    if view.may_act() { Ok(()) } else { Err(Failure::forbidden("This dashboard is read-only.")) }
}
