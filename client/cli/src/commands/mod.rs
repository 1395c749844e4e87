//! The command tree, and the commands that need the tree itself or several crates. The other commands are in the crates
//! beside `src/`, with one directory per noun and one file per verb. To add a noun, create a directory in one of them with a
//! `Command` enum (its doc comment is the help text) and a `run` function, and name it in that crate's `lib.rs`, in
//! `nouns!` here, and in a group in `help.rs`.

mod completions;
mod grammar;
mod help;
mod man;
mod proxy;
mod verify;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use tercet_backup::recovery::Watch;
use tercet_cli_apply::commands::{adopt, apply, delete, diff, explain, get, history, rollback, schema};
use tercet_cli_events::commands::{exec, guard, keep, watch, whoami};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;
use tercet_cli_lab::commands::demo;
use tercet_cli_operate::commands::{doctor, status, ui};
use tercet_cli_services::commands::agent;

/// The client for Tercet, a control plane that spans three clouds: events, leader election, services, DNS and queues.
#[derive(Debug, Parser)]
#[command(name = "tercet", version = tercet_api::program::Program::own_version())]
#[command(propagate_version = true, disable_help_subcommand = true)]
#[command(after_help = "Examples:
  tercet status
  tercet event submit --id order-17 --payload '{\"amount\": 5}' --wait sealed
  tercet event certificate order-17 --out order-17.cert
  tercet verify order-17.cert --trust trust.json

Exit codes: 0 ok, 2 usage, 3 refused, 4 no quorum, 5 not leader, 6 timed out with outcome unknown,
7 accepted but waiting for a cloud.
With -o json, errors are written to stderr as JSON: {\"error\": {\"exitCode\", \"message\", ...}}")]
pub struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    /// All commands, as help, manual pages and completions show them.
    pub fn polished() -> clap::Command {
        help::grouped(help::polished(grammar::extended(Self::command())))
    }

    pub fn read() -> Result<Self, clap::Error> {
        Self::from_words(&Vec::from_iter(std::env::args_os()))
    }

    fn from_words(words: &[std::ffi::OsString]) -> Result<Self, clap::Error> {
        let mut command = Self::polished();
        let mut matches = grammar::parse(&mut command, words)?;
        Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
    }

    /// Watches the context's folder, if this command may write keys or lists there.
    pub fn watch_folder(&self) -> Option<Watch> {
        use Noun::{account, agent, device, member, rotate, secret, tenant, token};
        match self.command {
            Command::Apply(_)
            | Command::Delete(_)
            | Command::Noun(account(_) | agent(_) | device(_) | member(_) | rotate(_))
            | Command::Noun(secret(_) | tenant(_) | token(_)) => Watch::begin(&self.globals.context_folder()?),
            _ => None,
        }
    }

    pub fn logs_json(&self) -> bool {
        matches!(&self.command, Command::Proxy(proxy) if proxy.logs_json())
    }

    pub fn globals(&self) -> &Globals {
        &self.globals
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Apply a configuration file to all clouds
    Apply(apply::Apply),
    /// Show what applying a file would change
    Diff(diff::Diff),
    /// Show declared objects
    Get(get::Get),
    /// Show an object's versions: who changed what, when and why
    History(history::History),
    /// Restore an earlier version of an object
    Rollback(rollback::Rollback),
    /// Delete an object on all clouds
    Delete(delete::Delete),
    /// Turn objects that were created on each cloud separately into declared objects
    Adopt(adopt::Adopt),
    /// Describe a kind of object and its fields
    Explain(explain::Explain),
    /// Print the JSON Schema of configuration files, for editors
    Schema(schema::Schema),
    /// Show your account and its permissions
    Whoami(whoami::Whoami),
    /// Verify a certificate, evidence, an audit bundle, a grant, a backup or an attestation offline
    Verify(verify::Verify),
    /// Show the status of every cloud and node
    Status(status::Status),
    /// Check the cluster's health, and say how to fix what is wrong
    Doctor(doctor::Doctor),
    /// Run a sample shop on three local clouds, and open the dashboard
    Demo(demo::Demo),
    /// Open the dashboard in a browser
    Ui(ui::Ui),
    /// Stream changes as they happen
    Watch(watch::Watch),
    /// Run a command only if a given candidate holds a role
    Guard(guard::Guard),
    /// Serve a local HTTP API that signs, fails over and verifies, for programs in any language
    Proxy(proxy::Proxy),
    #[command(flatten, next_display_order = None)]
    Noun(Noun),
    /// Print a shell completion script
    #[command(display_order = LAST)]
    Completions(completions::Completions),
    /// Write the manual pages to a directory
    #[command(display_order = LAST)]
    Man(man::Man),
    /// Stop a container when its lease expires
    #[command(hide = true)]
    AgentWatchdog(agent::watchdog::Watchdog),
    /// Execute a command that is killed when its parent exits
    #[command(hide = true)]
    ExecChild(exec::Exec),
    /// Supervise a command while a role is held
    #[command(hide = true)]
    KeepChild(keep::Keep),
    /// Serve one replica of the demo's shop
    #[command(hide = true)]
    DemoReplica(demo::Replica),
}

/// The display order that puts a command after the nouns, which are listed alphabetically.
const LAST: usize = 1000;

/// Declares the given nouns as subcommands. A value in parentheses is a further argument of the noun's entry point.
macro_rules! nouns {
    ($($package:ident::$noun:ident $(($further:expr))?,)*) => {
        // This enum has no doc comment, because clap would print it above all commands. Each noun supplies its own
        // help.
        #[derive(Debug, Subcommand)]
        #[allow(non_camel_case_types, reason = "each has the name of its folder")]
        enum Noun {
            $(#[command(subcommand)] $noun($package::commands::$noun::Command),)*
        }

        impl Noun {
            async fn run(self, globals: &Globals) -> Result<(), Failure> {
                match self {
                    $(Self::$noun(command) => $package::$noun(globals, command $(, $further)?).await,)*
                }
            }
        }
    };
}

// Completions offer them in this order.
nouns! {
    tercet_cli_events::account,
    tercet_cli_services::agent,
    tercet_cli_operate::alert,
    tercet_cli_events::audit,
    tercet_cli_operate::backup,
    tercet_cli_lab::bench(Cli::command),
    tercet_cli_billing::cost,
    tercet_cli_services::device,
    tercet_cli_lab::drill,
    tercet_cli_billing::economics,
    tercet_cli_events::event,
    tercet_cli_events::evidence,
    tercet_cli_billing::invoice,
    tercet_cli_events::key,
    tercet_cli_operate::member,
    tercet_cli_billing::pricing,
    tercet_cli_events::queue,
    tercet_cli_events::role,
    tercet_cli_operate::rotate,
    tercet_cli_services::route,
    tercet_cli_services::secret,
    tercet_cli_services::service,
    tercet_cli_events::tenant,
    tercet_cli_services::tier,
    tercet_cli_events::token,
    tercet_cli_billing::usage,
}

pub async fn run(cli: Cli) -> Result<(), Failure> {
    let globals = &cli.globals;
    match cli.command {
        Command::Noun(noun) => noun.run(globals).await,
        Command::Apply(command) => tercet_cli_apply::apply(globals, &command).await,
        Command::Diff(command) => tercet_cli_apply::diff(globals, &command).await,
        Command::Get(command) => tercet_cli_apply::get(globals, &command).await,
        Command::History(command) => tercet_cli_apply::history(globals, &command).await,
        Command::Rollback(command) => tercet_cli_apply::rollback(globals, &command).await,
        Command::Delete(command) => tercet_cli_apply::delete(globals, &command).await,
        Command::Adopt(command) => tercet_cli_apply::adopt(globals, &command).await,
        Command::Explain(command) => explain::run(globals, &command),
        Command::Schema(command) => schema::run(&command),
        Command::Whoami(command) => tercet_cli_events::whoami(globals, &command).await,
        Command::Verify(command) => verify::run(globals, &command),
        Command::Status(command) => tercet_cli_operate::status(globals, &command).await,
        Command::Demo(command) => tercet_cli_lab::demo(globals, &command).await,
        Command::DemoReplica(command) => tercet_cli_lab::demo_replica(command).await,
        Command::Ui(command) => tercet_cli_operate::ui(globals, command).await,
        Command::Doctor(command) => tercet_cli_operate::doctor(globals, &command).await,
        Command::Watch(command) => tercet_cli_events::watch(globals, command).await,
        Command::Guard(command) => tercet_cli_events::guard(globals, &command).await,
        Command::Proxy(command) => proxy::run(globals, command).await,
        Command::Completions(command) => completions::run(&command),
        Command::Man(command) => man::run(&command),
        Command::AgentWatchdog(_) => tercet_cli_services::agent_watchdog().await,
        Command::ExecChild(command) => exec::run(&command),
        Command::KeepChild(command) => tercet_cli_events::keep_child(&command).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub fn leaves(command: &clap::Command, path: &str, out: &mut Vec<(String, clap::Command)>) {
        let path = format!("{path} {}", command.get_name()).trim().to_owned();
        if !command.has_subcommands() {
            out.push((path, command.clone()));
            return;
        }
        for inner in command.get_subcommands() {
            leaves(inner, &path, out);
        }
    }

    #[test]
    fn the_arguments_are_consistent() {
        Cli::polished().debug_assert();
    }

    #[test]
    fn every_verb_shows_examples_that_name_it() {
        let mut found = Vec::new();
        leaves(&Cli::polished(), "", &mut found);
        assert!(found.len() >= 15, "{} verbs", found.len());
        for (path, command) in found {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.starts_with("Examples:") && help.contains(&path), "{path} has no examples of itself");
            assert!(command.get_about().is_some(), "{path} does not say what it does");
        }
    }

    /// A test of `tercet-cli-operate` checks that the list has every command that the doctor suggests.
    #[test]
    fn the_commands_that_the_doctor_suggests_parse() {
        for command in include_str!("../../operate/src/doctor/tests/commands.txt").lines() {
            // Placeholders are in capitals.
            let words = command.split(' ').map(|word| word.to_lowercase().replace('_', "-"));
            Cli::polished().try_get_matches_from(words).unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }
}
