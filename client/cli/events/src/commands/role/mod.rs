//! `tercet role`: leader election.

mod change;
mod create;
mod history;
mod list;
mod run;
mod schedule;
mod show;
pub mod verify;

pub use run::default_candidate;

use clap::{Args, Subcommand};
use serde_json::json;
use tercet::leases::Views;
use tercet::plan::Edit;
use tercet_cli_apply::declared::{AccountArgs, Cluster};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_core::declared::{Declared, ObjectId};
use tercet_core::ids::LeaseId;
use tercet_core::leases::{Asked, ControlSpec, Spec};
use tercet_core::quote;

/// Leader election: create, acquire and hand over roles
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a role on every cloud
    Create(create::Create),
    /// List the roles and who holds them
    List(list::List),
    /// Show a role's holder, each cloud's vote, and its job's last run
    Show(show::Show),
    /// Show who held a role, since when and why
    History(history::History),
    /// Acquire a role and run a command for as long as it is held
    Run(run::Run),
    /// Suspend failover: only the current holder may keep the role
    Freeze(change::Freeze),
    /// Resume failover of a frozen role
    Thaw(change::Thaw),
    /// Set the preferred holder of a role
    Prefer(change::Prefer),
    /// Hand a role over to an agent that is ready and caught up
    Handover(change::Handover),
    /// Verify a grant offline
    Verify(verify::Verify),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create(command) => create::run(globals, command).await,
        Command::List(command) => list::run(globals, &command).await,
        Command::Show(command) => show::run(globals, &command).await,
        Command::History(command) => history::run(globals, &command).await,
        Command::Run(command) => run::run(globals, command).await,
        Command::Freeze(command) => change::freeze(globals, &command).await,
        Command::Thaw(command) => change::thaw(globals, &command).await,
        Command::Prefer(command) => change::prefer(globals, &command).await,
        Command::Handover(command) => change::handover(globals, &command).await,
        Command::Verify(command) => verify::run(globals, &command),
    }
}

/// What the history says of who changed a role.
#[derive(Debug, Args)]
struct AskedArgs {
    /// The name to record in the role's history if your token belongs to no account (USER@HOST by default)
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// The reason to record in the role's history
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,
}

/// The role, and whether only to say what would be done.
#[derive(Debug, Args)]
struct Which {
    /// The role, as TENANT/NAME or NAME
    #[arg(value_name = "ROLE")]
    name: LeaseId,
    /// Show what would be done, and change nothing
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    asked: AskedArgs,
    #[command(flatten)]
    account: AccountArgs,
    #[command(flatten)]
    tenant: TenantArgs,
}

impl AskedArgs {
    /// Returns the author and reason of a change to a role. `otherwise` is the default reason.
    fn asked(&self, otherwise: Option<String>) -> Result<Asked, Failure> {
        let by = self.by.clone().unwrap_or_else(|| {
            let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
            let user = user.unwrap_or_else(|_| nix::unistd::getuid().to_string());
            let host = nix::unistd::gethostname().map_or_else(|_| String::new(), |host| host.to_string_lossy().into());
            format!("{user}@{host}")
        });
        let asked = Asked { by: Some(by), why: self.why.clone().or(otherwise), ..Asked::default() };
        asked.check().map_err(Failure::usage)?;
        Ok(asked)
    }
}

/// Says on stderr which clouds did not answer.
fn complain(views: &Views) {
    for (cloud, error) in &views.silent {
        tercet::tell!("cloud {cloud}: {error}");
    }

    // A request to one cloud can freeze the role there, which would bar the next holder once a second cloud is lost.
    let frozen = Vec::from_iter(views.views.iter().filter(|view| view.frozen).map(|view| view.cloud.as_str()));
    if let Some(view) = views.views.iter().find(|view| !view.frozen).filter(|_| !frozen.is_empty()) {
        let [thaw, freeze] = ["tercet role thaw", "tercet role freeze"]
            .map(|words| quote::Command::new(words).arg(&view.name).option("--tenant", &view.tenant));
        tercet::tell!("warning: the role is frozen only at {}; run `{thaw}` or `{freeze}` again", frozen.join(" and "));
    }
}

fn warn_if_unconfirmed(globals: &Globals, views: &Views, clouds: usize) {
    if let Some(why) = views.unconfirmed(clouds).filter(|_| views.holder(clouds).is_some()) {
        globals.warn(format!("the holder is one cloud's word: {why}"));
    }
}

/// Writes a role's freeze and preferred holder to the register. With `is_forced`, it writes them even if the register has them, which
/// overrides what a handover or a request to one cloud has left there.
async fn control(cluster: &Cluster<'_>, which: &Which, spec: &Spec, is_forced: bool) -> Result<(), Failure> {
    let id = ObjectId::new(ControlSpec::KIND, format!("{}/{}", spec.tenant, spec.lease));
    let wanted = json!(ControlSpec { frozen: spec.frozen, preferred: spec.preferred.clone() }).as_object().cloned();
    let steps = async || {
        let edit = Edit::new(id.clone(), cluster.object(&id).await?, wanted.clone());
        Ok(Vec::from_iter((is_forced || edit.changes()).then(|| edit.into())))
    };

    let why = which.asked.asked(None)?.why.unwrap_or_default();
    cluster.make(&cluster.declarer(&which.account).await?, &why, &id, steps).await.map(drop)
}
