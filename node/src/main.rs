//! The `tercetd` command line: `up` runs a whole cluster on this machine; `create` and `run` deploy nodes on separate
//! machines.

mod join_command;

use anyhow::{Context, Result};
use clap::{Args, CommandFactory, Parser, Subcommand};
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use tercet_api::log::{self, EscapedFields, JsonLines, LogFormat};
use tercet_core::ids::{CloudId, NodeId};
use tercetd::config::Config;
use tercetd::log_file::LogFile;
use tercetd::{admin, node};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

/// The node uses mimalloc, because glibc's allocator takes a fifth of a busy node's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The Tercet server: runs one node, or a whole three-cloud cluster on this machine.
#[derive(Parser)]
#[command(name = "tercetd", version = tercet_api::program::Program::own_version())]
#[command(about, max_term_width = 110, after_help = AFTER_HELP)]
struct Cli {
    /// Log level for stderr: error, warn, info, debug, trace, or a filter such as `warn,tercetd::federation=debug`.
    /// Defaults to RUST_LOG.
    #[arg(long, global = true, value_name = "FILTER")]
    log: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a whole cluster on this machine until Ctrl-C, and show a first event become FINAL and SEALED
    #[command(after_help = UP_HELP)]
    Up(Up),
    /// Generate keys and configuration for a cluster whose nodes run on separate machines
    #[command(after_help = CREATE_HELP)]
    Create(Create),
    /// Run one node of a cluster
    #[command(after_help = RUN_HELP)]
    Run(Run),
    /// Bring a node's files to its machine, or prepare a new node for a running cluster
    #[command(subcommand, after_help = join_command::HELP)]
    Join(join_command::Join),
    /// Write one cloud's values for the Helm chart, or its Secret
    #[command(subcommand, after_help = HELM_HELP)]
    Helm(admin::Helm),
    /// Recover a cloud that permanently lost its state, or replace one that is convicted or distrusted
    #[command(after_help = RENEW_HELP)]
    Renew(admin::Renew),
    /// Write the keys and files that a restore needs besides a backup into one encrypted recovery file
    #[command(after_help = PACK_HELP)]
    Pack(admin::Pack),
    /// Recreate a lost cluster folder from a recovery file
    #[command(after_help = PACK_HELP)]
    Unpack(admin::Pack),
    /// Manage the nodes' TLS certificates, which name each node's address and expire after ten years
    #[command(subcommand)]
    Certificates(Certificates),
    /// Replace the TLS authorities, the cluster token or a root key while the cluster runs
    #[command(after_help = ROTATE_HELP)]
    Rotate(admin::Rotate),
    /// Print a shell completion script
    Completions { shell: clap_complete::Shell },
    /// Write the manual pages to a directory
    Man { folder: PathBuf },
    /// Regenerate context.toml after it was lost or node addresses changed
    #[command(after_help = CONTEXT_HELP)]
    Context(Beside),
}

#[derive(Subcommand)]
enum Certificates {
    /// Issue new certificates for all nodes; running nodes load them without a restart
    #[command(after_help = CERTIFICATES_HELP)]
    Renew(Beside),
}

#[derive(Args)]
struct Beside {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
    config: PathBuf,
}

#[derive(Args)]
struct Up {
    /// Take the clouds, weights, nodes and settings of a new cluster from this file (its addresses are replaced by free
    /// loopback ports)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The cluster's data directory. A cluster that exists there is restarted; otherwise a new one is created
    #[arg(long, value_name = "DIR", default_value = ".tercet")]
    data_dir: PathBuf,
    /// Number of nodes per cloud in a new cluster [default: 3, or as in --config]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes_per_cloud: Option<u8>,
    /// Start only this cloud (repeatable); the others can be started later
    #[arg(long = "cloud", value_name = "NAME")]
    clouds: Vec<CloudId>,
    /// Restart a node when it exits
    #[arg(long)]
    restart: bool,
}

#[derive(Args)]
struct Create {
    /// The clouds, nodes, addresses and settings; see cluster.toml in the repository for a commented example
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Output directory for the keys, the certificates and the nodes' cluster.toml
    #[arg(long, value_name = "DIR", default_value = ".tercet")]
    data_dir: PathBuf,
}

#[derive(Args)]
struct Run {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
    config: PathBuf,
    /// The ID of the node to run
    #[arg(long, value_name = "NODE")]
    node: NodeId,
    /// Log to this file instead of stderr. It is rotated at 16 MiB, and three old files are kept (FILE.1 to FILE.3)
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// The format of the log: text, or json for one object per line
    #[arg(long, value_name = "FORMAT", env = log::FORMAT_ENV, default_value = "text")]
    log_format: LogFormat,
    /// Listen for clients on this port, behind a load balancer that has the port of client_addr
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    client_port: Option<u16>,
    /// Write one JSON line for each API request to this file, or to stdout for `-`. A relative path is in the node's data directory.
    /// The file is rotated at 64 MiB, and three old ones are kept
    #[arg(long, value_name = "FILE", env = "TERCET_ACCESS_LOG")]
    access_log: Option<OsString>,
}

const AFTER_HELP: &str = "\
Examples:
  tercetd up --nodes-per-cloud 1                           three clouds of one node each
  tercetd up                                               three clouds of three nodes each
  tercetd create --config cluster.toml                     keys and files for nodes on separate machines
  tercetd run --config .tercet/cluster.toml --node gcp-1   restart one node manually";

const UP_HELP: &str = "\
Examples:
  tercetd up                          nine nodes; all data is stored in ./.tercet
  tercetd up --nodes-per-cloud 1      three nodes, one per cloud
  tercetd up --cloud gcp              only one cloud: events stay PENDING
  tercetd up --cloud aws              ... until a second cloud joins (in another terminal)
  tercetd up --data-dir /tmp/t --restart

Files in the data directory: cluster.toml (addresses), context.toml (how `tercet` connects), nodes/<id>/log.txt.";

const CREATE_HELP: &str = "\
Example:
  tercetd create --config cluster.toml --data-dir federation

This command starts no nodes. It prints how to send each machine its file and start its node. The paths in the input file (genesis, openings, data_dir) are replaced by generated ones. To use a different data_dir, edit the copy of cluster.toml on that node's machine.";

const RUN_HELP: &str = "\
Examples:
  tercetd run --node azure-1
  tercetd run --config /etc/tercet/cluster.toml --node gcp-2 --log debug

SIGTERM and Ctrl-C stop the node. After a fatal error it prints the reason and exits with code 1. SIGHUP reopens the log file and reloads the certificates and the other nodes' addresses. If the node logs to a terminal, SIGHUP stops it instead, because the signal then means that the terminal was closed.";

const HELM_HELP: &str = "\
Examples:
  tercetd helm values --cloud aws --config federation/cluster.toml | helm install tercet-aws packaging/helm/tercet -f - --set image=IMAGE
  tercetd helm secret --cloud aws --config federation/cluster.toml | kubectl apply --server-side -f -

Run this where the cluster was created. The Secret holds the keys of that cloud's nodes, but no root key and no key of another cloud. Update it after each rotation, because a pod that loses its volume starts from it.";

const CERTIFICATES_HELP: &str = "\
Examples:
  tercetd certificates renew                                    for the cluster in ./.tercet
  tercetd certificates renew --config federation/cluster.toml   for a cluster from `tercetd create`

Run this when `tercet status` or a node's log warns that certificates expire soon, and after changing an address in cluster.toml. It needs the CA keys (ca/*.key) next to cluster.toml, and prints what to copy to nodes on other machines. The old certificates stay valid until they expire, so you can update the nodes at your own pace.";

const ROTATE_HELP: &str = "\
Examples:
  tercetd rotate tls --all       all steps, through the nodes' API
  tercetd rotate token --all --config federation/cluster.toml
  tercetd rotate tls             show each node's state and the next step
  tercetd rotate tls begin       then give ca/client.pem to older and idle clients
  tercetd rotate tls switch
  tercetd rotate tls finish
  tercetd rotate token begin --config federation/cluster.toml
  tercetd rotate root --cloud gcp --plan
  tercetd rotate root --cloud gcp --root-key /media/vault/aws.key
  tercetd rotate root --sign root-update.json --root-key azure.key
  tercetd rotate root --cloud gcp --signed root-update.json

Run this where the cluster was created. With --all, nodes get their files through the API, signed with their cloud's root key, and make their own TLS keys. It waits once, while you give the new file to your clients, and continues where it was interrupted. Devices, proxies and contexts that are in use learn a new authority by themselves, and the command stops if a device has not. It also replaces CA keys (ca/*.key) that are lost.

Without --all, each step writes files next to cluster.toml, makes the nodes reload them, and prints what to copy to nodes on other machines. A step is refused until every node has loaded the one before, and can be repeated. For signing keys and tenant keys, see `tercet rotate`.

A root key that has leaked or is lost is replaced by a quorum of the root keys, and no node restarts. If the keys here are no quorum, the command writes root-update.json; their holders sign it with --sign, and you repeat the command with --signed. If the cloud's nodes cannot be trusted either, use `tercetd renew --replace`.";

const PACK_HELP: &str = "\
Examples:
  tercetd pack cluster.recovery --passphrase-file backup.passphrase
  tercetd unpack cluster.recovery --passphrase-file backup.passphrase --config federation/cluster.toml

The file holds the root keys, so keep it and its passphrase away from the nodes. Pack again when a command says that it is out of date. `tercet backup verify` and `tercetd renew` take it as --recovery-file.";

const CONTEXT_HELP: &str = "\
Example:
  tercetd context --config federation/cluster.toml

context.toml tells `tercet` how to reach the cluster. This command writes it next to cluster.toml, using the addresses from that file. Other settings in an existing context.toml are preserved.";

const RENEW_HELP: &str = "\
Examples:
  tercetd renew --cloud gcp           after gcp lost its disks; then start its nodes
  tercetd renew --config federation/cluster.toml --cloud azure --plan
  tercetd renew --cloud azure --cancel
  tercetd renew --cloud gcp --sign renewal-gcp.json --root-key aws.key    if another person holds that key
  tercetd renew --cloud gcp --signed renewal-gcp.json
  tercetd renew --cloud aws --from-backup aws.backup
  tercetd renew --cloud aws --from-backup aws.backup --recovery-file cluster.recovery --passphrase-file pass
  tercetd renew --cloud aws --from-backup aws.backup --trust trust.json    after an earlier restore from the same files
  age -d -i key.txt aws.backup.age | tercetd renew --cloud aws --from-backup -
  tercetd renew --cloud gcp --replace --plan
  tercetd renew --cloud gcp --replace --node gcp-4=10.4.0.1:7100,10.4.0.1:7200
  tercetd renew --cloud gcp --replace --signed root-update.json
  tercetd renew --cloud gcp --replace --adopt aws    if only aws is intact

If all three clouds lost their state, restore one backup into the cloud that it was taken from, and renew the other two without one. The backup is verified first, and a damaged one changes nothing.

This command needs the cloud's root key (roots/<cloud>.key) and the certificate authorities (ca/) next to cluster.toml. A quorum of root keys must approve the renewal: those in roots/, those of --root-key, or their holders in steps. The cloud votes again once both other clouds have closed its old epoch.

It asks all nodes first, and refuses while the cloud is running, or if it finds state of the cloud's nodes. It never deletes state, and has no effect until the renewed nodes start. A cloud that still has a majority of its nodes needs no new epoch: start those nodes, and the others copy their state from them.

With --replace, the root keys of the other two clouds shut the cloud's nodes and root key out for good, and appoint a successor under the same name. Both other clouds must be running and hold the whole history. If their keys are not here, the command writes root-update.json; their holders sign it with `tercetd rotate root --sign FILE`, and you repeat the command with --signed. After an interruption, repeat the command.";

fn main() -> ExitCode {
    // Make every file that this process or a library creates accessible to its owner only.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    let cli = Cli::parse();
    allow_open_files();
    let log = cli.log.clone();
    let is_json = matches!(&cli.command, Command::Run(run) if run.log_format == LogFormat::Json);
    let done = start_logging(cli.log.as_deref(), &cli.command, is_json).and_then(|log_file| {
        // Use at least two workers, because a write to the log may block one.
        let workers = std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build()?;
        let done = runtime.block_on(async {
            match cli.command {
                Command::Run(run) => run_node(run, log_file).await,
                Command::Up(args) => admin::up(args.options(log)).await,
                Command::Create(args) => {
                    admin::say(&admin::create_for_machines(&args.config, &args.data_dir, &tercetd::env::Os)?);
                    Ok(())
                }
                Command::Join(join) => join.run().await,
                Command::Helm(helm) => Ok(writeln!(std::io::stdout(), "{}", helm.run(&tercetd::env::Os).await?)?),
                Command::Renew(args) => args.run(&tercetd::env::Os).await.map(|text| admin::say(&text)),
                Command::Pack(args) => args.pack(&tercetd::env::Os).await.map(|text| admin::say(&text)),
                Command::Unpack(args) => args.unpack().map(|text| admin::say(&text)),
                Command::Certificates(Certificates::Renew(args)) => {
                    admin::refresh_folder(&args.config).await?;
                    admin::say(
                        &admin::watching(&args.config, async { admin::renew_certificates(&args.config) }).await?,
                    );
                    Ok(())
                }
                Command::Rotate(args) => {
                    admin::say(&admin::rotate(&args, &tercetd::env::Os).await?);
                    Ok(())
                }
                Command::Completions { shell } => {
                    clap_complete::generate(shell, &mut Cli::command(), "tercetd", &mut std::io::stdout());
                    Ok(())
                }
                Command::Man { folder } => {
                    std::fs::create_dir_all(&folder)?;
                    Ok(clap_mangen::generate_to(Cli::command().disable_help_subcommand(true), folder)?)
                }
                Command::Context(args) => {
                    admin::say(&admin::context(&args.config)?);
                    Ok(())
                }
            }
        });
        // Do not wait for blocking tasks. One remains only if the node was stopped while it replayed its log.
        runtime.shutdown_background();
        done
    });
    match done.map_err(restart_if_needed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) if is_json => {
            log::write_json(tracing::Level::ERROR, "tercetd", &format!("{e:#}"));
            ExitCode::FAILURE
        }
        Err(e) => {
            eprintln!("tercetd: {e:#}");
            ExitCode::FAILURE
        }
    }
}

/// Replaces this process with a new run of its command, if the node needs that. So a repair depends on no service manager.
fn restart_if_needed(error: anyhow::Error) -> anyhow::Error {
    if !error.is::<node::NeedsRestart>() {
        return error;
    }
    let failure = match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(failure) => failure,
    };
    error.context(format!("start this node again, because it cannot restart itself ({failure})"))
}

/// Raises the limit of open files to the hard limit. Each connection, table and 16 MiB of Raft log takes a file, and
/// shells often allow only 1,024.
fn allow_open_files() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // If this fails, the node runs with the current limit.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
}

async fn run_node(run: Run, log: Option<Arc<LogFile>>) -> Result<()> {
    admin::die_with_parent()?;
    let in_terminal = log.is_none() && std::io::stderr().is_terminal();
    wipe_if_removed(&run).await?;
    admin::check_not_removed(&run.config, &run.node)?;
    let (config, keys) = Config::load(&run.config, &run.node)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let hung_up = async move {
        while hangup.recv().await.is_some() && !in_terminal {
            if let Some(Err(error)) = log.as_ref().map(|log| log.reopen()) {
                tracing::warn!("cannot reopen the log file, so logging continues in the old one: {error}");
            }
        }
    };
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            () = hung_up => tracing::info!("stopping because the node's terminal was closed"),
        }
    };
    // A template often leaves a variable empty.
    let access_log = run.access_log.clone().filter(|path| !path.is_empty()).map(PathBuf::from);
    node::run(config.with_client_port(run.client_port).with_access_log(access_log), keys, stop).await?;
    wipe_if_removed(&run).await
}

async fn wipe_if_removed(run: &Run) -> Result<()> {
    admin::wipe_if_removed(&run.config, &run.node).await?.inspect(|done| tracing::warn!("{done}"));
    Ok(())
}

impl Up {
    fn options(self, log: Option<String>) -> admin::Options {
        admin::Options {
            config: self.config,
            data_dir: self.data_dir,
            nodes_per_cloud: self.nodes_per_cloud.map(usize::from),
            clouds: self.clouds,
            restart: self.restart,
            log,
        }
    }
}

/// The default log filter. Libraries are too verbose at `info`. openraft warns of every message to a member that is
/// down, which the node itself reports once.
const NODE_LOG: &str = "warn,tercetd=info,openraft=error";

fn start_logging(filter: Option<&str>, command: &Command, is_json: bool) -> Result<Option<Arc<LogFile>>> {
    let (default, file) = match command {
        Command::Run(run) => (NODE_LOG, run.log_file.as_deref()),
        _ => ("warn", None),
    };
    let filter = match filter {
        Some(filter) => {
            EnvFilter::try_new(filter).context("--log is not a valid filter; use, for example, --log debug")?
        }
        None => EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default)),
    };
    let open = |path: &Path| LogFile::open(path).with_context(|| format!("cannot write the log to {}", path.display()));
    let file = file.map(open).transpose()?.map(Arc::new);
    let writer = file.clone().map_or_else(|| BoxMakeWriter::new(std::io::stderr), BoxMakeWriter::new);
    // Drop log lines silently if the disk is full or the reader has gone. Reporting that on the same stderr would
    // panic.
    let logging = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).log_internal_errors(false);
    if is_json {
        log::report_panics_as_json();
        logging.event_format(JsonLines).init();
    } else {
        logging.fmt_fields(EscapedFields).with_ansi(file.is_none() && std::io::stderr().is_terminal()).init();
    }
    Ok(file)
}
