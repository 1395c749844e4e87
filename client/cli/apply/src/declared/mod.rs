//! The command line's side of the register. `sources.rs` finds files and `file.rs` parses them, `plan.rs` compares them with the cluster,
//! `sets.rs` adds what is pruned, and `split.rs` divides the plan into changes. `dry_run.rs` has the clouds judge those; or `make.rs`
//! generates keys and secrets, and `send.rs` submits them. `one.rs` serves commands that create a single object, `adopt.rs` declares
//! objects that exist on each cloud separately, and `guards.rs` runs the library's guards and asks before a loss.
//! `services/` advises on plans that affect services, and `snapshot.rs` requests an audit snapshot.

pub mod accounts;
mod adopt;
mod dry_run;
mod existing;
pub mod file;
mod guards;
pub mod kinds;
mod make;
pub mod money;
pub mod one;
pub mod plan;
pub mod read;
mod revocations;
mod seed;
mod send;
pub mod services;
mod sets;
pub mod snapshot;
pub mod sources;
mod split;
mod yaml;

pub use guards::LossArgs;
pub use send::{carry_out, in_force, send_one};

use clap::Args;
use futures::stream::{StreamExt, TryStreamExt, iter};
use plan::Step;
use sources::Sources;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tercet::client::Patience;
use tercet::context::Context;
use tercet::objects::Author;
use tercet::terminal::grouped;
use tercet::{Agreed, Client, OneCloud, Reply};
use tercet_api::objects::Object;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::{hold::RELEASE, invoices::CANCELLATION};
use tercet_core::declared::ObjectId;
use tercet_core::ids::CloudId;
use tercet_core::leases::Asked;
use tercet_core::quote::Command;
use tercet_core::secrets;

/// How many objects are requested concurrently.
const AT_ONCE: usize = 32;
/// With more objects of one kind in a file, the kind is read in pages.
const MAX_ASKED_SINGLY: usize = 256;
/// The maximum number of errors that are printed.
const MAX_TOLD: usize = 20;

/// How long each cloud may take to say what it alone holds, unless `--timeout` says otherwise.
const EACH_TIMEOUT: Duration = Duration::from_secs(5);

/// Who signs a change.
#[derive(Debug, Clone, Args)]
pub struct AccountArgs {
    /// The key of your account [default: $TERCET_ACCOUNT_KEY, else account.key next to the context]
    #[arg(long, value_name = "FILE")]
    pub account_key: Option<PathBuf>,
}

/// What all commands take that change something.
#[derive(Debug, Clone, Args)]
pub struct ChangeArgs {
    /// Show the plan, have the clouds check it, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// The reason for the change, recorded in the history
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,
    #[command(flatten)]
    pub account: AccountArgs,
}

/// The files of `apply` and `diff`.
#[derive(Debug, Clone, Args)]
pub struct FileArgs {
    /// A TOML, YAML or JSON file, a folder of them, or - for stdin; takes several, and may be repeated
    #[arg(short = 'f', long = "file", value_name = "FILE", required = true, num_args = 1..)]
    files: Vec<PathBuf>,
    /// Record the objects as members of this set, for --prune
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
    /// Delete the set's objects, and unset their fields, that are no longer in the files
    #[arg(long, requires = "set")]
    prune: bool,
    /// Restore the saved output of `tercet get -o json`: ignore its versions, and skip secrets, erasures, cancellations and what the clouds decide
    #[arg(long, conflicts_with = "set")]
    restore: bool,
}

impl FileArgs {
    pub fn reads_stdin(&self) -> bool {
        self.files.iter().any(|file| file == Path::new("-"))
    }
}

impl AccountArgs {
    pub fn author(&self, context: &Context) -> Result<Author, Failure> {
        Ok(Author::of(context, self.account_key.as_deref())?)
    }
}

impl ChangeArgs {
    /// Appends `end` to the reason, and shortens one that has no room for it.
    pub fn ending_with(&self, end: &str) -> Result<Self, Failure> {
        let mut why = self.why()?;
        while why.len() + end.len() >= Asked::MAX_BYTES {
            why.pop();
        }
        Ok(Self { why: Some(format!("{why} {end}").trim_start().into()), ..self.clone() })
    }

    pub fn why(&self) -> Result<String, Failure> {
        let asked = Asked { why: self.why.clone(), ..Asked::default() };
        asked.check().map_err(Failure::usage)?;
        Ok(self.why.clone().unwrap_or_default())
    }
}

/// The cluster that a command speaks to. Its objects are read from a quorum of clouds, because changes are planned on them.
pub struct Cluster<'a> {
    pub globals: &'a Globals,
    pub context: Context,
    pub client: Arc<Client>,
}

/// The changes to make, and the state that they were planned against.
#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// How many objects are up to date.
    pub unchanged: usize,
    /// The register's height when the plan was made.
    pub after: u64,
    /// The files that the steps' line numbers refer to.
    pub file: Option<Sources>,
    /// The objects that cannot be adopted, if the command reports them.
    pub left: Option<Vec<adopt::Left>>,
    /// For an erasure: the clouds that say that the event stays exposed.
    pub exposed_at: Option<Vec<tercet_core::ids::CloudId>>,
    pub on_loss: guards::OnLoss,
}

impl<'a> Cluster<'a> {
    pub fn of(globals: &'a Globals) -> Result<Self, Failure> {
        let (context, client) = globals.asking()?;
        Ok(Self { globals, context, client })
    }

    /// Returns the register's height (its number of links), as a quorum reports it.
    pub async fn height(&self) -> Result<u64, Failure> {
        Ok(*self.client.agreed_height().await?)
    }

    /// Asks each cloud for what it alone holds.
    pub async fn each_cloud<T, F>(&self, read: impl Fn(OneCloud) -> F) -> Vec<(CloudId, Reply<T>)>
    where
        F: Future<Output = Reply<T>>,
    {
        let patience = Patience::interactive(self.globals.timeout.unwrap_or(EACH_TIMEOUT));
        self.client.with_patience(patience).each_cloud(read).await
    }

    pub async fn object(&self, id: &ObjectId) -> Result<Option<Agreed<Object>>, Failure> {
        Ok(self.client.agreed_object(id).await?)
    }

    /// `None` if the object does not exist.
    pub async fn spec(&self, id: &ObjectId) -> Result<Option<serde_json::Value>, Failure> {
        Ok(self.object(id).await?.and_then(|object| object.into_inner().spec))
    }

    /// The specs of all objects of a kind that this account may see, by name.
    pub async fn specs<T: serde::de::DeserializeOwned>(&self, kind: &str) -> Result<BTreeMap<String, T>, Failure> {
        Ok(self.client.agreed_specs(kind).await?)
    }

    /// Returns an object, and fails if it was never declared.
    pub async fn known(&self, id: &ObjectId) -> Result<Agreed<Object>, Failure> {
        self.object(id).await?.ok_or_else(|| Failure::new(REFUSED, never_declared(id)))
    }

    /// Compares a file or folder with what the clouds have.
    pub async fn compare(&self, path: &Path) -> Result<Plan, Failure> {
        let (sources, entries) = Sources::read(&[path.to_owned()])?;
        self.compare_entries(sources, &entries).await
    }

    /// The plan of `apply` and `diff`.
    pub async fn compare_files(&self, args: &FileArgs, account: &AccountArgs) -> Result<Plan, Failure> {
        let (sources, mut entries) = Sources::read(&args.files)?;
        if args.restore {
            // A restore skips these kinds, because they refer to values, keys, events and invoices that another cluster
            // does not have.
            let skipped = [
                tercet_core::tenants::SEED,
                secrets::SECRET,
                secrets::SEALING_KEY,
                secrets::RESHARE,
                tercet_core::erasure::ERASURE,
                CANCELLATION,
                RELEASE,
            ];
            entries.retain(|entry| !skipped.contains(&entry.id.kind.as_str()) && !sets::is_by_clouds(entry));
            entries.iter_mut().for_each(|entry| entry.version = None);
        }
        let mut plan = self.compare_entries(sources, &entries).await?;
        if let Some(set) = &args.set {
            self.add_set(&mut plan, &entries, set, args.prune, account).await?;
        }
        Ok(plan)
    }

    async fn compare_entries(&self, sources: Sources, entries: &[file::Entry]) -> Result<Plan, Failure> {
        let after = self.height().await?;
        let there = self.objects_of(&entries.iter().map(|entry| &entry.id).collect::<Vec<_>>()).await?;
        let (mut steps, mut wrong, mut code) = (Vec::new(), Vec::new(), REFUSED);
        for (entry, before) in entries.iter().zip(there) {
            match Step::put(entry, before) {
                Ok(step) => steps.extend(step),
                Err(why) => {
                    code = code.min(why.code);
                    wrong.push(sources::place(Some(&sources), why.line, &why.why));
                }
            }
        }
        if !wrong.is_empty() {
            return Err(Failure::new(code, first_of(wrong)));
        }
        Ok(Plan { unchanged: entries.len() - steps.len(), steps, after, file: Some(sources), ..Plan::default() })
    }

    /// Returns the current object for each id, in the same order.
    async fn objects_of(&self, ids: &[&ObjectId]) -> Result<Vec<Option<Agreed<Object>>>, Failure> {
        let mut kinds: BTreeMap<&str, BTreeMap<&str, usize>> = BTreeMap::new();
        for (at, id) in ids.iter().enumerate() {
            kinds.entry(&id.kind).or_default().insert(&id.name, at);
        }
        let mut there = vec![None; ids.len()];
        for (kind, names) in kinds {
            let found = if names.len() <= MAX_ASKED_SINGLY {
                let asked = iter(names.values()).map(|at| self.object(ids[*at])).buffered(AT_ONCE);
                asked.try_collect::<Vec<_>>().await?.into_iter().flatten().collect()
            } else {
                self.client.agreed_objects(kind, true).await?
            };
            for object in found {
                if let Some(at) = names.get(object.name.as_str()) {
                    there[*at] = Some(object);
                }
            }
        }
        Ok(there)
    }

    /// An object as people name it on the command line: a role or an agent of the context's tenant needs no `TENANT/`.
    pub fn id(&self, kind: &str, name: Option<&str>) -> Result<ObjectId, Failure> {
        let kind = kinds::kind_of(kind);
        let name = match (name.or(kinds::only_name(&kind)), &self.context.tenant) {
            (None, _) => {
                let get = Command::new("tercet get").arg(&kind);
                return Err(Failure::usage(format!("the name of the {kind} is missing; see `{get}`")));
            }
            (Some(name), Some(tenant)) if kinds::is_in_tenant(&kind) && !name.contains('/') => {
                format!("{tenant}/{name}")
            }
            (Some(name), _) => name.to_owned(),
        };
        Ok(ObjectId::new(kind, name))
    }
}

pub fn never_declared(id: &ObjectId) -> String {
    let see = |kind: &tercet_api::kinds::Kind| format!("see `{}`", Command::new("tercet get").arg(kind.name));
    format!(
        "{id} was never declared, or you may not see it; {}",
        tercet_api::kinds::known(&id.kind).map_or_else(|why| why, see)
    )
}

/// A command for the user that names this object, such as `tercet history KIND NAME`.
pub fn command_for(words: &'static str, kind: &str, name: &str) -> Command {
    Command::new(words).arg(kind).arg(name)
}

/// Joins the first errors, one per line. The rest are only counted, because a generated file may repeat a mistake in
/// every object.
fn first_of(mut complaints: Vec<String>) -> String {
    if complaints.len() > MAX_TOLD {
        let more = complaints.split_off(MAX_TOLD).len();
        complaints.push(format!("... and {} more", grouped(more as u64)));
    }
    complaints.join("\n")
}
