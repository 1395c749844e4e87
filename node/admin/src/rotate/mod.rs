//! `tercetd rotate`: replaces the TLS authorities or the cluster token in three steps, so that old and new overlap. Root keys
//! are replaced by `root_update/`.
//!
//! Each step changes files next to `cluster.toml`. Before it does, every node must show that it has loaded the step before. The files
//! alone say how far a rotation is, so an interrupted step can be repeated.

mod all;
mod clients;
mod tls;
mod token;

use super::access::{self, Access, NoResponse, Response};
use super::machines::is_local;
use super::root_update::{self, Request};
use anyhow::{Context, Result, bail, ensure};
use futures::future::{LocalBoxFuture, join_all};
use reqwest::{RequestBuilder, StatusCode};
use std::path::{Path, PathBuf};
use tercet_api::credentials::{LoadedCredentials, NextKeys, Update};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::{Command, abridge, inert};
use tercetd_host::config::{ClusterFile, NodeSection, read_json};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{ADMIN_TOKEN, NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN, admin_tokens, load_token};
pub(super) use token::{REVOKE, replace_token};

/// What is rotated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Subject {
    /// Both certificate authorities, and the certificates of all nodes
    Tls,
    /// The cluster token, admin.token
    Token,
    /// One cloud's root key, by a quorum of the root keys
    Root,
}

/// The steps of a rotation, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Step {
    /// Create the new credential; nodes accept it beside the old one
    Begin,
    /// Use the new credential; the old one is still accepted
    Switch,
    /// Stop accepting the old credential
    Finish,
}

impl Step {
    fn name(self) -> &'static str {
        match self {
            Self::Begin => "begin",
            Self::Switch => "switch",
            Self::Finish => "finish",
        }
    }

    fn next(self) -> Self {
        match self {
            Self::Begin => Self::Switch,
            Self::Switch => Self::Finish,
            Self::Finish => Self::Begin,
        }
    }
}

/// The arguments of `tercetd rotate`.
#[derive(Debug, clap::Args)]
pub struct Rotate {
    /// What to replace
    subject: Subject,
    /// The step to take; without one, shows the state of each node and the next step, and changes no credential
    step: Option<Step>,
    /// Take all remaining steps, and send the nodes their files through the API
    #[arg(long, conflicts_with = "step")]
    all: bool,
    /// With --all: do not wait for clients to get the new ca/client.pem or admin.token. For a root key: do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
    config: PathBuf,
    /// For TLS: go on although devices have not followed; they are shut out until they get the new ca/client.pem
    #[arg(long)]
    ignore_devices: bool,
    /// Go on without this node, which is down, lost or to be replaced (repeatable); it needs the new files before it starts again
    #[arg(long, value_name = "NODE")]
    skip: Vec<NodeId>,
    /// For a token: it is this cloud's alone, because each cloud has its own. For a root key: its cloud
    #[arg(long, value_name = "NAME")]
    cloud: Option<CloudId>,
    /// An administrator's token, for nodes that do not accept the admin.token next to cluster.toml
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    root: RootOptions,
}

/// The options of `tercetd rotate root` alone.
#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Options for a root key")]
struct RootOptions {
    /// The new key, which its owner has made: its hexadecimal digits, or a file in PEM, DER or OpenSSH form [default: generate one]
    #[arg(long, value_name = "KEY", value_parser = tercet_keys::public_key::from_argument, conflicts_with_all = ["sign", "cancel"])]
    public_key: Option<tercet_core::signature::PublicKey>,
    /// A root key that is not in roots/ (repeatable)
    #[arg(long, value_name = "FILE")]
    root_key: Vec<PathBuf>,
    /// Show what this root-update.json does, and add the signature of --root-key to it; needs no cluster folder
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cloud", "signed", "cancel"])]
    sign: Option<PathBuf>,
    /// root-update.json, after the holders of the root keys have signed it
    #[arg(long, value_name = "FILE")]
    signed: Option<PathBuf>,
    /// Show the plan, or why it is refused, and sign nothing
    #[arg(long, visible_alias = "dry-run")]
    plan: bool,
    /// Abandon a draft that lacks signatures
    #[arg(long, conflicts_with_all = ["plan", "signed"])]
    cancel: bool,
    /// Go on although the nodes' answers speak against it
    #[arg(long)]
    force: bool,
}

/// The files of one kind of credential.
trait Rotation {
    /// The last step that the files show; `Finish` if no rotation is in progress.
    fn done(&self) -> Result<Step>;

    /// Takes a step, or completes it.
    fn take(&self, step: Step, entropy: &dyn Entropy) -> Result<()>;

    /// Why a node has not loaded the files of that step, if it has not.
    fn lacks(&self, step: Step, node: &Answer) -> Result<Option<String>>;

    /// The command that brings the files of that step to a node on another machine.
    fn copying(&self, step: Step, node: &NodeSection) -> String;

    /// The same files for the API. A TLS certificate is issued for `keys`.
    fn update(&self, cloud: &CloudId, node: &NodeSection, keys: Option<NextKeys>) -> Result<Update>;

    /// The step after which clients need a new file.
    fn clients_follow(&self) -> Step;

    /// What the step does, and what the operator must do after it.
    fn describe(&self, step: Step) -> (&'static str, &'static str);
}

/// What a node answered.
struct Answer {
    loaded: LoadedCredentials,
    /// A bearer value that it accepts.
    bearer: String,
    /// The token files next to `cluster.toml` whose token it accepts.
    accepts: Vec<&'static str>,
    /// The account that also has the token in `admin.token.previous`.
    previous_account: Option<String>,
}

/// Whether the nodes that are not skipped allow the next step, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Readiness {
    Ready,
    /// The only obstacle is that an account has the old token.
    MustRevoke,
    Lagging,
}

/// Takes one step, or shows the state, and returns what to tell the operator.
pub fn rotate<'a>(args: &'a Rotate, entropy: &'a dyn Entropy) -> LocalBoxFuture<'a, Result<String>> {
    Box::pin(super::watching(&args.config, take_step(args, entropy)))
}

async fn take_step(args: &Rotate, entropy: &dyn Entropy) -> Result<String> {
    ensure!(args.subject == Subject::Tls || !args.ignore_devices, "--ignore-devices is only for `tercetd rotate tls`");
    if args.subject == Subject::Root {
        return args.rotate_root(entropy).await;
    }
    ensure!(
        args.root == RootOptions::default(),
        "--root-key, --sign, --signed, --plan, --cancel and --force are only for `tercetd rotate root`"
    );
    ensure!(args.all || !args.yes, "--yes needs --all");
    if args.all {
        // A node that the folder does not know of would be left behind.
        super::refresh_folder(&args.config).await?;
    }
    let file = ClusterFile::read_current(&args.config)?;
    let nodes = args.nodes(&file)?;
    let genesis: Genesis = read_json(&file.root().join(&file.federation.genesis), "the genesis")?;
    let rotation: Box<dyn Rotation> = match args.subject {
        Subject::Tls => Box::new(tls::Tls::open(&file)?),
        Subject::Root => unreachable!("it has returned above"),
        Subject::Token => {
            // The printed commands copy these files, and the folder of an earlier release has none.
            admin_tokens::publish(file.root())?;
            Box::new(token::Token(file.root(), genesis.fed_id()))
        }
    };
    let clients = (args.subject == Subject::Tls).then_some(clients::Clients { args, file: &file, nodes: &nodes });
    if args.all {
        return all::Run { args, file: &file, genesis, nodes: &nodes, rotation: &*rotation, clients }
            .all(entropy)
            .await;
    }
    let (rotation, done) = (&*rotation, rotation.done()?);
    let Some(step) = args.step else {
        let state = match done {
            Step::Finish => "No rotation is in progress.".to_owned(),
            _ => format!("A rotation is in progress; its last step was `{}`.", done.name()),
        };
        let (report, readiness) = args.check(&file, &nodes, rotation, done).await?;
        let next = match readiness {
            Readiness::Lagging => args.catching_up(done),
            Readiness::Ready | Readiness::MustRevoke => args.next(rotation, done.next()),
        };
        return Ok(format!("{state}\n\n{report}\n{next}"));
    };
    if step != done {
        if step != done.next() {
            bail!(
                "`{}` is not the next step, so nothing was changed. {}",
                step.name(),
                args.next(rotation, done.next())
            );
        }
        let (report, readiness) = args.check(&file, &nodes, rotation, done).await?;
        if readiness != Readiness::Ready {
            let advice = match readiness {
                Readiness::MustRevoke => "Revoke the account's token first",
                _ => "Correct these nodes, or pass --skip NODE for one that is down",
            };
            bail!(
                "not every node is ready for `{}`, so nothing was changed. {advice}:\n\n{}",
                step.name(),
                report.trim_end()
            );
        }
        if let Some(clients) = clients.as_ref().filter(|_| step == Step::Switch) {
            clients.announce().await?;
            clients.await_devices().await?;
        }
    }
    rotation.take(step, entropy)?;
    let (report, readiness) = args.check(&file, &nodes, rotation, step).await?;
    // The nodes have shown that this folder is no old copy, before the step or after it.
    if let Some(clients) = clients.filter(|_| step != Step::Switch && (readiness == Readiness::Ready || step != done)) {
        clients.announce().await?;
    }
    if (step, done) == (Step::Finish, Step::Finish) {
        return Ok(format!("No rotation is in progress.\n\n{}", report.trim_end()));
    }
    let next = if step == Step::Finish { String::new() } else { format!("\n{}", args.next(rotation, step.next())) };
    Ok(format!("Wrote the files of `{}`.\n\n{report}\n{}{next}", step.name(), rotation.describe(step).1))
}

impl Rotate {
    async fn rotate_root(&self, entropy: &dyn Entropy) -> Result<String> {
        ensure!(
            self.step.is_none() && !self.all && self.skip.is_empty() && self.token_file.is_none(),
            "a root key is replaced in one step; leave out the step, --all, --skip and --token-file"
        );
        let RootOptions { public_key, root_key: root_keys, sign, signed, plan, cancel, force } = &self.root;
        if let Some(file) = sign {
            return root_update::sign_file(file, root_keys, *plan);
        }
        let (config, cloud) = (&self.config, self.cloud.as_ref().context("name the key's cloud with --cloud")?);
        if *cancel {
            return root_update::cancel(config, cloud).await;
        }
        let (signed, plan, yes, force) = (signed.as_deref(), *plan, self.yes, *force);
        Request {
            config,
            cloud,
            replace: false,
            adopt: None,
            nodes: &[],
            public_key: *public_key,
            root_keys,
            signed,
            plan,
            yes,
            force,
        }
        .run(entropy)
        .await
    }

    fn nodes<'a>(&self, file: &'a ClusterFile) -> Result<Vec<(&'a CloudId, &'a NodeSection)>> {
        if self.cloud.is_some() && self.subject == Subject::Tls {
            bail!("all clouds share the certificate authorities; leave out --cloud");
        }
        let clouds = file.clouds.iter().filter(|cloud| self.cloud.as_ref().is_none_or(|only| *only == cloud.name));
        let nodes: Vec<_> = clouds.flat_map(|cloud| cloud.nodes.iter().map(|node| (&cloud.name, node))).collect();
        if let Some(cloud) = self.cloud.as_ref().filter(|_| nodes.is_empty()) {
            bail!("{}: there is no cloud named {cloud}; check --cloud", self.config.display());
        }
        if let Some(unknown) = self.skip.iter().find(|id| nodes.iter().all(|(_, node)| node.id.get_ref() != *id)) {
            bail!("{}: there is no node named {unknown}; check --skip", self.config.display());
        }
        Ok(nodes)
    }

    fn next(&self, rotation: &dyn Rotation, step: Step) -> String {
        format!("The next step {}:\n\n  {}", rotation.describe(step).0, self.command(step.name()))
    }

    /// What to do while nodes lack the files of the last step.
    fn catching_up(&self, done: Step) -> String {
        format!(
            "Not every node has loaded the files of `{}`, so `{}` would be refused. Start any node that is down. This sends the \
             nodes their files, and goes on to the end of a rotation:\n\n  {}\n\nOr repeat the last step:\n\n  {}",
            done.name(),
            done.next().name(),
            self.command("--all"),
            self.command(done.name())
        )
    }

    fn command(&self, step: &'static str) -> Command {
        let subject = if self.subject == Subject::Tls { "tls" } else { "token" };
        let command = super::program("tercetd").words("rotate").words(subject).words(step);
        let command = command.path_option("--config", &self.config).options("--cloud", &self.cloud);
        let command = self.token_file.iter().fold(command, |command, file| command.path_option("--token-file", file));
        command.options("--skip", &self.skip)
    }

    /// This command again. It has a step, or --all.
    fn repeated(&self) -> Command {
        let command = self.command(self.step.map_or(if self.yes { "--all --yes" } else { "--all" }, Step::name));
        if self.ignore_devices { command.words("--ignore-devices") } else { command }
    }

    /// The tokens to try, each with the name of its file next to `cluster.toml`.
    fn tokens(&self, root: &Path) -> Result<Vec<(&'static str, String)>> {
        let mut tokens = Vec::new();
        if let Some(file) = &self.token_file {
            tokens.push(("", load_token(file)?));
        }
        // The oldest first: its request makes the node load the others.
        for file in [PREVIOUS_ADMIN_TOKEN, ADMIN_TOKEN, NEXT_ADMIN_TOKEN] {
            if root.join(file).exists() {
                tokens.push((file, load_token(&root.join(file))?));
            }
        }
        Ok(tokens)
    }

    /// Makes each node reload its files. Returns a line for each, and whether all that are not skipped have loaded those of `step`.
    async fn check(
        &self,
        file: &ClusterFile,
        nodes: &[(&CloudId, &NodeSection)],
        rotation: &dyn Rotation,
        step: Step,
    ) -> Result<(String, Readiness)> {
        let (access, tokens) = (Access::open(file)?, self.tokens(file.root())?);
        let answers = join_all(nodes.iter().map(|(cloud, node)| ask(&access, cloud, node, &tokens))).await;
        let width = nodes.iter().map(|(_, node)| node.id.get_ref().as_str().len()).max().unwrap_or(0);
        let (mut report, mut copies, mut readiness) = (String::new(), String::new(), Readiness::Ready);
        let must_revoke = answers.iter().flatten().any(|answer| answer.previous_account.is_some());
        for ((_, node), answer) in nodes.iter().zip(answers) {
            let cause = match &answer {
                Ok(it) if it.previous_account.is_some() && it.accepts.contains(&ADMIN_TOKEN) => Readiness::MustRevoke,
                _ => Readiness::Lagging,
            };
            // A node that does not answer may have been skipped, and then lacks the certificates of `switch` too.
            let may_lack_certificates = self.subject == Subject::Tls && step == Step::Finish && answer.is_err();
            let files_of = if may_lack_certificates { Step::Switch } else { step };
            let lacks = match answer {
                Ok(Answer { loaded: LoadedCredentials { error: Some(error), .. }, .. }) => Some(error),
                Ok(answer) => rotation.lacks(step, &answer)?,
                Err(why) => Some(why),
            };
            let id = node.id.get_ref();
            if lacks.is_some() && !self.skip.contains(id) {
                readiness = readiness.max(cause);
            }
            if lacks.is_some() && !is_local(node) {
                copies += &format!("{}\n", rotation.copying(files_of, node));
            }
            let state = lacks.map_or_else(|| "up to date".into(), |why| inert(&abridge(why)));
            report += &format!("  {:width$}  {state}\n", id.as_str());
        }
        if must_revoke {
            report += &format!("\n{REVOKE}\n");
        }
        if !copies.is_empty() {
            report += &format!("\nCopy the files to the nodes on other machines:\n\n{copies}");
        }
        Ok((report, readiness))
    }
}

/// Sends a request about a node's own credentials.
async fn send(cloud: &CloudId, request: RequestBuilder) -> Result<Response, NoResponse> {
    access::send(cloud, request)
        .await
        .believe("it decides only that node's own files, and is shown on a line with its name")
}

/// Asks a node to reload, once with each token.
async fn ask(
    access: &Access,
    cloud: &CloudId,
    node: &NodeSection,
    tokens: &[(&'static str, String)],
) -> Result<Answer, String> {
    let url = format!("https://{}/v1/credentials", node.client_addr.get_ref());
    let mut accepted = String::new();
    let (mut loaded, mut accepts, mut previous_account) = (None::<LoadedCredentials>, Vec::new(), None);
    for (file, token) in tokens {
        let answer =
            send(cloud, access.client.post(format!("{url}/reload")).bearer_auth(access.bearer(token, cloud))).await;
        let answer = answer.map_err(|error| format!("does not answer: {}", anyhow::Error::new(error).root_cause()))?;
        match answer.status {
            StatusCode::OK => {
                loaded = Some(answer.json().map_err(|error| format!("its answer cannot be read: {error}"))?);
                accepts.push(*file);
                accepted = access.bearer(token, cloud);
                if *file == PREVIOUS_ADMIN_TOKEN {
                    previous_account = loaded.as_ref().and_then(|loaded| loaded.account.clone());
                }
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {}
            status => return Err(format!("answers {status}; it may still be starting")),
        }
    }
    let refused = "accepts none of the tokens here; pass an administrator's with --token-file";
    Ok(Answer { loaded: loaded.ok_or(refused)?, bearer: accepted, accepts, previous_account })
}
