//! The `jepsen` command line. Each subcommand has a file in `commands/`.

mod commands;

use clap::{Parser, Subcommand};
use commands::{Failed, NotShown};
use std::process::ExitCode;

/// The simulated nodes use the allocator of `tercetd`, which is faster than glibc's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NOT_SHOWN: u8 = 1;
/// Also what wrong arguments end with.
const COULD_NOT_RUN: u8 = 2;

#[derive(Debug, Parser)]
#[command(
    name = "jepsen",
    version,
    about = "Fault injection for Tercet: simulation, model checking, real processes",
    after_help = "Exit codes: 0 if no invariant failed, 1 if one failed or could not be checked, 2 if the command could not run."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Inject faults into nine real processes under load, and check the history
    Real(commands::real::Args),
    /// Show which faults this machine can inject, and which are not covered
    Doctor(commands::doctor::Args),
    /// Run the whole system in a seeded simulation, many seeds
    Sim(commands::sim::Args),
    /// Run one seed again and show what happened
    Replay(commands::replay::Args),
    /// Model-check all interleavings within bounds, with Byzantine clouds, crashes and lost state
    Model(commands::model::Args),
    /// Show which layer catches each planted bug
    Mutants(commands::mutants::Args),
    /// Check a saved history
    Check(commands::check::Args),
    /// Write the HTML report of a saved history
    Report(commands::report::Args),
}

fn main() -> ExitCode {
    let command = Cli::parse().command;

    // A run without the bug would pass, and seem to have missed it.
    if !cfg!(feature = "mutants") && std::env::var_os("TERCET_MUTANT").is_some_and(|name| !name.is_empty()) {
        eprintln!("jepsen: TERCET_MUTANT needs a build with `--profile mutants --features mutants`");
        return ExitCode::from(COULD_NOT_RUN);
    }

    let outcome = match command {
        Command::Sim(args) => commands::sim::run(&args),
        Command::Replay(args) => commands::replay::run(&args),
        Command::Model(args) => commands::model::run(&args),
        Command::Mutants(args) => commands::mutants::run(&args),
        Command::Real(args) => commands::real::run(&args),
        Command::Doctor(args) => commands::doctor::run(&args),
        Command::Check(args) => commands::check::run(&args),
        Command::Report(args) => commands::report::run(&args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<Failed>() => ExitCode::from(NOT_SHOWN),
        Err(error) => {
            eprintln!("jepsen: {error:#}");
            ExitCode::from(if error.is::<NotShown>() { NOT_SHOWN } else { COULD_NOT_RUN })
        }
    }
}
