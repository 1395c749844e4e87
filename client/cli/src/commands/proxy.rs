//! `tercet proxy`.

use super::role::stopped;
use crate::declared::AccountArgs;
use crate::exit::Failure;
use crate::output;
use crate::session::{DEFAULT_TIMEOUT, Globals};
use clap::Args;
use serde_json::json;
use std::net::SocketAddr;
use std::path::PathBuf;
use tercet_proxy::{Listener, Options};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet proxy
  curl --unix-socket .tercet/proxy.sock http://proxy/v1/tenants/default/events -d '{\"id\": \"order-1\", \"payload\": 5}'
  tercet proxy --listen 127.0.0.1:7901 --token-file proxy.token

The proxy takes plain HTTP and JSON, signs with this context's keys, fails over between clouds and verifies the answers. Whoever can \
call it acts with those keys. It prints one line when it listens, and runs until it is stopped.

Routes:
  POST /v1/tenants/TENANT/events                 submit an event or a list of them
  GET  /v1/tenants/TENANT/events/ID              read an event; add /certificate for its proof
  POST /v1/tenants/TENANT/usage                  report usage
  GET  /v1/customers/NAME/allowance              check a customer's budget; also /usage
  GET, PUT, DELETE /v1/objects/KIND/NAME         read or change an object; ?plan=true changes nothing
  POST /v1/objects                               change several objects at once
  POST /v1/queues/TENANT/QUEUE/messages          publish; add :receive, :acknowledge, :give-back or :extend
  POST /v1/tenants/TENANT/roles/NAME/acquire     become the leader; then /renew and /release
  POST …/roles/NAME/sessions/CANDIDATE/acquire   the same, with a tenure that survives restarts
  GET  /v1/tenants/TENANT/roles/NAME             who leads; add /watch to wait for a change
  GET  /v1/tenants/TENANT/roles/NAME/statuses    the candidates' statuses; PUT or DELETE /CANDIDATE
  POST /v1/provision_sla_service                 declare devices and place a service on them
  GET  /livez, /metrics, /openapi.json           the proxy itself")]
pub struct Proxy {
    /// The Unix socket to listen on [default: proxy.sock next to the context, or in an access file's $TERCET_STATE_DIR]
    #[arg(long, value_name = "FILE", conflicts_with = "listen")]
    socket: Option<PathBuf>,
    /// Listen on this loopback address instead, and require a token
    #[arg(long, value_name = "[ADDRESS:]PORT", value_parser = tercet::loopback::parse_listen)]
    listen: Option<SocketAddr>,
    /// The token that callers must send. A missing file is created [default: proxy.token in the folder of the default socket]
    #[arg(long, value_name = "FILE", requires = "listen")]
    token_file: Option<PathBuf>,
    /// The folder for the files of named sessions [default: proxy.sessions in the folder of the socket, or of the default socket]
    #[arg(long, value_name = "DIR")]
    sessions: Option<PathBuf>,
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: Proxy) -> Result<(), Failure> {
    let context = globals.context()?;
    // A key that the user names must be usable now, and not only at the first change.
    if command.account.account_key.is_some() {
        command.account.author(&context)?;
    }
    let mut options = Options::default();
    options.cloud = globals.cloud.clone();
    options.timeout = globals.timeout.unwrap_or(DEFAULT_TIMEOUT);
    options.account_key = command.account.account_key;
    let proxy = tercet_proxy::Proxy::new(context.clone(), options)?;
    // The path of a socket must be short, so it is relative where it can be.
    let here = std::env::current_dir().ok().filter(|here| here.parent().is_some());
    let state = context.state_folder()?;
    let folder = here.and_then(|here| state.strip_prefix(here).ok()).unwrap_or(&state);
    let beside = command.socket.as_deref().and_then(std::path::Path::parent).unwrap_or(folder);
    let sessions = command.sessions.unwrap_or_else(|| beside.join("proxy.sessions"));
    let (listener, shown, text) = if let Some(address) = command.listen {
        let token_file = command.token_file.unwrap_or_else(|| folder.join("proxy.token"));
        let listener = Listener::loopback(address, &context, &token_file).await?;
        let (url, file) =
            (format!("http://{}", listener.address().unwrap_or(address)), token_file.display().to_string());
        (listener, json!({ "url": url, "tokenFile": file }), format!("{url}; the token is in {file}"))
    } else {
        let path = command.socket.unwrap_or_else(|| folder.join("proxy.sock"));
        let socket = path.display().to_string();
        (Listener::unix(&path).await?, json!({ "socket": socket }), socket)
    };
    output::print(&if globals.is_json() { shown.to_string() } else { format!("listening on {text}") })?;
    tokio::select! {
        () = proxy.serve(listener, sessions) => {}
        () = stopped() => {}
    }
    Ok(())
}
