//! `tercet proxy`.

mod kubernetes;
mod sqs;

use clap::Args;
use nix::unistd::Group;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tercet_api::log::{FORMAT_ENV, LogFormat};
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals};
use tercet_cli_kit::signals::{GraceArgs, MAX_GRACE, interrupted, stop_signal};
use tercet_proxy::adapter::{Adapter, Cluster, Sessions};
use tercet_proxy::{Listener, Options};
use tokio::net::TcpListener;

const _: () = assert!(MAX_GRACE.as_secs() == tercet_proxy::MAX_GRACE.as_secs());

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet proxy
  curl --unix-socket .tercet/proxy.sock http://proxy/v1/tenants/default/events -d '{\"id\": \"order-1\", \"payload\": 5}'
  tercet proxy --listen 127.0.0.1:7901 --token-file proxy.token
  tercet proxy --sqs 9324
  tercet proxy --socket /run/tercet/proxy.sock --socket-group shop --health-listen 8086
  tercet proxy --kubernetes-listen 7443 --kubeconfig-out lease.kubeconfig

The proxy takes plain HTTP and JSON, signs with this context's keys, fails over between clouds and verifies the answers. Whoever can \
call it acts with those keys. It prints a line for each listener, and runs until it is stopped.

After SIGTERM it hands out no more messages or roles, and exits once programs have settled and released those that they have, or \
after --grace. Ctrl-C ends that wait.

Routes:
  POST /v1/tenants/TENANT/events                 submit an event or a list of them
  GET  /v1/tenants/TENANT/events/ID              read an event; add /certificate for its proof
  POST /v1/tenants/TENANT/events/ID/withdrawal   have a waiting event rejected
  GET  /v1/tenants/TENANT/lookup?subject=TEXT    list one subject's events, whatever their outcome
  GET  /v1/tenants/TENANT/audit/period?month=M   export a month for an auditor
  GET  /v1/tenants/TENANT/feed?after=CURSOR      consume the confirmed events, in order and with their payloads
  GET  /v1/tenants/TENANT/clouds/CLOUD/waiting   the events that wait for that cloud's decision
  POST /v1/tenants/TENANT/clouds/CLOUD/decisions confirm or reject them
  POST /v1/tenants/TENANT/usage                  report usage
  GET  /v1/customers/NAME/allowance              check a customer's budget; also /usage
  GET, PUT, DELETE /v1/objects/KIND/NAME         read or change an object; ?plan=true changes nothing
  POST /v1/objects                               change several objects at once
  POST /v1/queues/TENANT/QUEUE/messages          publish; add :receive, :acknowledge, :give-back or :extend
  GET  /v1/queues/TENANT/QUEUE/messages          look, as with ?stage=dead; POST :redrive or :purge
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
    /// Let the members of this group use the socket too; a name or a number
    #[arg(long, value_name = "GROUP", requires = "socket", conflicts_with = "listen", value_parser = parse_group)]
    socket_group: Option<u32>,
    /// Listen on this loopback address instead, and require a token
    #[arg(long, value_name = "[ADDRESS:]PORT", value_parser = tercet::loopback::parse_listen)]
    listen: Option<SocketAddr>,
    /// The token that callers must send. A missing file is created [default: proxy.token in the folder of the default socket]
    #[arg(long, value_name = "FILE", requires = "listen")]
    token_file: Option<PathBuf>,
    /// The folder for the files of named sessions [default: proxy.sessions in the folder of the socket, or of the default socket]
    #[arg(long, value_name = "DIR")]
    sessions: Option<PathBuf>,
    /// Also answer /livez and /metrics, and nothing else, on this address. A port alone means all IPv4 addresses, as a kubelet needs
    #[arg(long, value_name = "[ADDRESS:]PORT", value_parser = parse_health)]
    health_listen: Option<SocketAddr>,
    /// The format of the log on stderr: text, or json for one object per line
    #[arg(long, value_name = "FORMAT", env = FORMAT_ENV, default_value = "text")]
    log_format: LogFormat,
    #[command(flatten)]
    grace: GraceArgs,
    #[command(flatten)]
    kubernetes: kubernetes::KubernetesArgs,
    #[command(flatten)]
    sqs: sqs::SqsArgs,
    #[command(flatten)]
    account: AccountArgs,
}

impl Proxy {
    pub fn logs_json(&self) -> bool {
        self.log_format == LogFormat::Json
    }
}

/// What an adapter gets from the proxy.
pub struct Setup<'a> {
    pub cluster: &'a Arc<Cluster>,
    pub sessions: &'a Arc<Sessions>,
    /// The folder for files that the user does not name.
    pub folder: &'a Path,
}

/// An adapter that listens, and what to print about it.
pub struct Opened {
    pub adapter: Adapter,
    /// The member of the JSON output that holds `json`.
    pub name: &'static str,
    pub json: Value,
    pub text: String,
}

pub async fn run(globals: &Globals, command: Proxy) -> Result<(), Failure> {
    let (signal, logs_json) = (stop_signal(), command.logs_json());
    let context = globals.context()?;
    // A key that the user names must be usable now, and not only at the first change.
    if command.account.account_key.is_some() {
        command.account.author(&context)?;
    }
    let mut options = Options::default();
    options.cloud = globals.cloud.clone();
    options.timeout = globals.timeout.unwrap_or(DEFAULT_TIMEOUT);
    options.account_key = command.account.account_key;
    // The path of a socket must be short, so it is relative where it can be.
    let here = std::env::current_dir().ok().filter(|here| here.parent().is_some());
    let state = context.state_folder()?;
    let folder = here.and_then(|here| state.strip_prefix(here).ok()).unwrap_or(&state);
    let beside = command.socket.as_deref().and_then(Path::parent).unwrap_or(folder);
    let sessions = command.sessions.unwrap_or_else(|| beside.join("proxy.sessions"));
    let mut proxy = tercet_proxy::Proxy::new(context.clone(), options, sessions)?;
    let (listener, mut shown, text) = if let Some(address) = command.listen {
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
    if let Some(gid) = command.socket_group {
        listener.share_with(gid).map_err(|error| {
            Failure::usage(format!("cannot give the socket to group {gid}: {error}; run the proxy as a member of it"))
        })?;
    }
    let mut lines = vec![format!("listening on {text}")];
    let setup = Setup { cluster: proxy.cluster(), sessions: proxy.sessions(), folder };
    let opened = [command.sqs.open(&setup).await?, command.kubernetes.open(&setup).await?];
    for Opened { adapter, name, json, text } in opened.into_iter().flatten() {
        proxy.add(adapter);
        shown[name] = json;
        lines.push(text);
    }
    if let Some(address) = command.health_listen {
        let failed = |error| Failure::usage(format!("cannot listen on {address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let url = format!("http://{}/livez", listener.local_addr().map_err(failed)?);
        proxy.add_health(listener);
        lines.push(format!("liveness probes: {url}"));
        shown["livez"] = url.into();
    }
    if globals.is_json() {
        output::print(&shown.to_string())?;
    } else if logs_json {
        // A container's log mixes stdout with stderr.
        lines.iter().for_each(|line| tercet::tell!("{line}"));
    } else {
        output::print(&lines.join("\n"))?;
    }
    let cluster = proxy.cluster().clone();
    let stop = async {
        signal.await;
    };
    let cancelled = async {
        cluster.drain.stopping().await;
        interrupted().await;
    };
    tokio::select! {
        () = proxy.serve(listener, stop, command.grace.grace) => {}
        () = cancelled => {}
    }
    Ok(())
}

fn parse_group(text: &str) -> Result<u32, String> {
    let named = Group::from_name(text).ok().flatten().map(|group| group.gid.as_raw());
    named.or(text.parse().ok()).ok_or_else(|| "this machine has no such group; see `getent group`".into())
}

fn parse_health(text: &str) -> Result<SocketAddr, String> {
    let port = text.strip_prefix(':').unwrap_or(text).parse::<u16>();
    let address = port.map(|port| (Ipv4Addr::UNSPECIFIED, port).into()).or_else(|_| text.parse());
    address.map_err(|_| "give a port, or an address and a port such as [::]:8086".into())
}
