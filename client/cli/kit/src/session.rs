//! The global options, and the context, client and tenant that they select.

use crate::exit::Failure;
use crate::output::{self, Format};
use clap::Args;
use serde::Serialize;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tercet::client::{Client, Patience, Route};
use tercet::context::{Context, ContextError, read_signing_key};
use tercet::sign::Signer;
use tercet::{OneCloud, Unverified};
use tercet_api::unverified::ANSWERED_BY;
use tercet_core::ids::{CloudId, TenantId};
use tercet_core::quote::{Command, option};

/// How long a command tries, unless it waits for something or `--timeout` says otherwise.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a command with `--wait` tries.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(60);
/// The shortest time in which a node can answer.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// The largest file that is read into memory, in bytes.
pub const MAX_FILE_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, Args)]
pub struct Globals {
    /// The output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table")]
    pub output: Format,
    /// The cluster's context.toml [default: $TERCET_CONTEXT, else the nearest .tercet/context.toml upwards]
    #[arg(long, global = true, value_name = "FILE")]
    pub context: Option<PathBuf>,
    /// How long to retry before giving up
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_timeout)]
    pub timeout: Option<Duration>,
    /// Send writes to this cloud first, and reads to this cloud only
    #[arg(long, global = true, value_name = "CLOUD")]
    pub cloud: Option<CloudId>,
    /// The warning about the first stale answer that this command got. With `-o json`, its first warning of any kind.
    #[arg(skip)]
    stale: Arc<OnceLock<String>>,
    /// The cloud whose unconfirmed answer this command printed last.
    #[arg(skip)]
    shown: Arc<Mutex<Option<CloudId>>>,
}

#[derive(Debug, Clone, Args)]
pub struct TenantArgs {
    /// The tenant [default: the context's]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
}

#[derive(Debug, Clone, Args)]
pub struct SignArgs {
    #[command(flatten)]
    pub tenant: TenantArgs,
    /// The tenant's signing key [default: tenants/NAME.key next to the context]
    #[arg(long, value_name = "FILE")]
    pub tenant_key: Option<PathBuf>,
}

impl Globals {
    pub fn is_json(&self) -> bool {
        self.output == Format::Json
    }

    /// The context's folder, unless the context comes from a pipe, which can be read only once.
    pub fn context_folder(&self) -> Option<PathBuf> {
        let named = self.context.clone().or_else(|| std::env::var_os(tercet::context::ENV).map(PathBuf::from));
        let is_pipe = named.is_some_and(|path| path.exists() && !path.is_file());
        Some((!is_pipe).then(|| self.context())?.ok()?.folder().to_owned())
    }

    pub fn context(&self) -> Result<Context, Failure> {
        let here = std::env::current_dir()
            .map_err(|error| Failure::usage(format!("cannot read the working directory: {error}")))?;
        Ok(Context::find(self.context.as_deref(), &here)?)
    }

    pub fn client(&self, context: &Context, patience: Patience) -> Result<Arc<Client>, Failure> {
        let client = Client::new(context, self.cloud.as_ref(), patience)?;
        let (warned, is_json) = (self.stale.clone(), self.is_json());
        client.transport().on_stale(move |node, stale| {
            let warning = format!("the answer from {node} may be stale: {}", stale.reason());
            if warned.set(warning.clone()).is_ok() && !is_json {
                tercet::tell!("warning: {warning}");
            }
        });
        Ok(Arc::new(client))
    }

    /// A client for interactive use, which tries for `default` unless `--timeout` says otherwise.
    pub fn interactive(&self, context: &Context, default: Duration) -> Result<Arc<Client>, Failure> {
        self.client(context, Patience::interactive(self.timeout.unwrap_or(default)))
    }

    /// Writes a message to stderr, except with `-o json`, where stderr holds at most one JSON document.
    pub fn tell(&self, text: &str) {
        if !self.is_json() {
            tercet::tell!("{text}");
        }
    }

    pub fn warn(&self, warning: String) {
        match self.is_json() {
            true => drop(self.stale.set(warning)),
            false => tercet::tell!("warning: {warning}"),
        }
    }

    /// Prints the warning about a stale read in JSON mode. It is deferred until the command has succeeded, so that
    /// stderr never holds more than one JSON document.
    pub fn warn_of_stale_json(&self) {
        if let Some(warning) = self.stale.get().filter(|_| self.is_json()) {
            tercet::tell!("{}", serde_json::json!({ "warning": warning }));
        }
    }

    /// A client for a command that asks once.
    pub fn asking(&self) -> Result<(Context, Arc<Client>), Failure> {
        let context = self.context()?;
        let client = self.interactive(&context, DEFAULT_TIMEOUT)?;
        Ok((context, client))
    }

    /// The cloud that a command which only reads asks: the one that `--cloud` names, or else any that is up to date.
    pub fn one_cloud(&self, client: &Client) -> OneCloud {
        match &self.cloud {
            Some(cloud) => client.only(cloud),
            None => client.one_cloud(&Route::Any).fresh(),
        }
    }

    /// Prints one cloud's answer, as JSON or as `text` renders it, and names that cloud unless the user chose it.
    pub fn show<T: Serialize>(&self, answer: Unverified<T>, text: impl Fn(&T) -> String) -> Result<(), Failure> {
        let cloud = answer.cloud().clone();
        if !self.is_json() {
            return output::print(&self.showing(answer.map(|value| text(&value))));
        }
        #[derive(Serialize)]
        struct Named<T> {
            #[serde(flatten)]
            value: T,
            #[serde(flatten)]
            cloud: std::collections::BTreeMap<&'static str, CloudId>,
        }
        let value = answer.believe("it is printed as JSON, which names the cloud unless the user did");
        let name = (self.cloud.as_ref() != Some(&cloud)).then_some((ANSWERED_BY, cloud));
        output::json(&Named { value, cloud: name.into_iter().collect() })
    }

    /// Returns one cloud's answer for printing, and for nothing else. Unless the user chose that cloud, it is named on stderr; with
    /// `-o json`, the caller names it in the document.
    pub fn showing(&self, text: Unverified<String>) -> String {
        self.name_source(text.cloud());
        text.believe("it is printed as escaped text, after the cloud's name")
    }

    /// Says on stderr which cloud the next output comes from, unless that is known already.
    pub fn name_source(&self, cloud: &CloudId) {
        let is_new = tercet::lock(&self.shown).replace(cloud.clone()).as_ref() != Some(cloud);
        if is_new && self.cloud.as_ref() != Some(cloud) {
            self.tell(&format!("answered by {cloud}"));
        }
    }

    /// Adds this command's cluster and tenant to one that the user can paste.
    pub fn suggest(&self, tenant: &TenantArgs, command: Command) -> Command {
        let command = self.context.iter().fold(command, |command, path| command.path_option("--context", path));
        command.options("--tenant", &tenant.tenant)
    }

    /// Adds this command's context to the commands that a text suggests, such as those in an error of the library.
    pub fn advice(&self, text: String) -> String {
        // Suggested commands are enclosed in backticks.
        const OURS: &str = "\u{60}tercet ";
        match &self.context {
            Some(context) if !text.contains("--context") => {
                text.replace(OURS, &format!("{OURS}{} ", option("--context", context)))
            }
            _ => text,
        }
    }

    /// Returns the route for reads. Each cloud has its own view, so a read from a named cloud never fails over to
    /// another.
    pub fn reading(&self) -> Route {
        self.cloud.clone().map_or(Route::Any, Route::Only)
    }

    /// The cloud that a command is about, for commands that need one.
    pub fn required_cloud(&self, what: &str) -> Result<&CloudId, Failure> {
        self.cloud.as_ref().ok_or_else(|| Failure::usage(format!("{what}; name it with --cloud CLOUD")))
    }
}

impl TenantArgs {
    pub fn tenant(&self, context: &Context) -> Result<TenantId, Failure> {
        let named = self.tenant.clone().or_else(|| context.tenant.clone());
        named.ok_or_else(|| Failure::usage("the context names no default tenant; pass --tenant NAME"))
    }
}

impl SignArgs {
    pub fn signer(&self, context: &Context) -> Result<Signer, Failure> {
        let tenant = self.tenant.tenant(context)?;
        let key = match &self.tenant_key {
            Some(path) => Some(read_signing_key(path)?),
            None => match context.signing_key(&tenant) {
                Err(ContextError::NoTenantKey { .. }) if context.is_access_file() => {
                    let advice = "a viewer or a confirmer cannot submit; use an operator's file, or pass --tenant-key";
                    return Err(Failure::usage(format!("this access file has no key for tenant {tenant}: {advice}")));
                }
                key => key?,
            },
        };
        let file = self.tenant_key.clone().unwrap_or_else(|| context.tenant_files(&tenant).0);
        Ok(Signer::new(context.trust_bundle()?.genesis.fed_id(), tenant, key).with_key_file(file))
    }
}

/// Reads a file, or stdin if it is called `-`.
pub fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    read_at_most(path, MAX_FILE_BYTES)
}

/// Reads a file or stdin, up to `max_bytes`.
pub fn read_at_most(path: &Path, max_bytes: u64) -> Result<Vec<u8>, Failure> {
    read_checked(path, max_bytes, |_| Ok(()))
}

/// Reads a file or stdin up to `max_bytes`, and lets `check` refuse each block as it arrives.
pub fn read_checked(
    path: &Path,
    max_bytes: u64,
    check: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<Vec<u8>, Failure> {
    read_from(open(path)?, path, max_bytes, check)
}

/// Opens a file, or stdin if it is called `-`.
pub fn open(path: &Path) -> Result<Box<dyn Read>, Failure> {
    match path == Path::new("-") {
        true => Ok(Box::new(std::io::stdin())),
        false => Ok(Box::new(std::fs::File::open(path).map_err(|error| unreadable(path, &error))?)),
    }
}

pub fn unreadable(path: &Path, error: &dyn std::error::Error) -> Failure {
    Failure::usage(format!("cannot read {}: {error}", path.display()))
}

/// Like `read_checked`, for a file that is open already.
pub fn read_from(
    input: impl Read,
    path: &Path,
    max_bytes: u64,
    mut check: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<Vec<u8>, Failure> {
    const BLOCK_BYTES: u64 = 1 << 16;
    let why = |error: std::io::Error| unreadable(path, &error);
    let (mut input, mut bytes) = (input.take(max_bytes + 1), Vec::new());
    loop {
        let read = input.by_ref().take(BLOCK_BYTES).read_to_end(&mut bytes).map_err(why)?;
        check(&bytes[bytes.len() - read..]).map_err(|refusal| why(std::io::Error::other(refusal)))?;
        if (read as u64) < BLOCK_BYTES {
            break;
        }
    }
    if bytes.len() as u64 > max_bytes {
        return Err(Failure::usage(format!(
            "{} is larger than the limit of {} MiB; use a smaller file",
            path.display(),
            max_bytes >> 20
        )));
    }
    Ok(bytes)
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    tercet::duration::parse_at_least(text, TIMEOUT_MIN)
}

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    tercet::duration::parse_at_least(text, Duration::from_millis(1))
}
