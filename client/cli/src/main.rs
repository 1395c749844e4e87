//! The `tercet` command line. Commands are a noun and a verb. Data goes to stdout and all other output to stderr. The logic is in the
//! library; this program parses arguments, prints results and chooses the exit code. It has no Rust API.

// Tests may believe a cloud that they play.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod commands;
mod declared;
mod doctor;
mod everywhere;
mod exit;
mod output;
mod session;
mod sheet;
mod signers;
mod stdin;

use std::process::ExitCode;
use tercet_core::quote::escape;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

fn main() -> ExitCode {
    let cli = match commands::Cli::read() {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() && output::asks_for_json(std::env::args_os()) => {
            let failure = exit::Failure::usage(error.render().to_string().trim_end());
            tercet::tell!("{}", serde_json::json!({ "error": failure }));
            return ExitCode::from(exit::USAGE);
        }
        // Clap would repeat the argument unescaped.
        Err(error) if error.use_stderr() && std::env::args_os().any(|it| needs_escaping(&it.to_string_lossy())) => {
            let plain = error.to_string();
            output::error(plain.trim_start_matches("error: ").trim_end());
            return ExitCode::from(exit::USAGE);
        }
        Err(error) => error.exit(),
    };
    let filter = tracing_subscriber::EnvFilter::try_from_env("TERCET_LOG").unwrap_or_else(|_| "off".into());
    let colour = std::io::IsTerminal::is_terminal(&std::io::stderr());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(colour)
        .fmt_fields(EscapedFields)
        .log_internal_errors(false)
        .init();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tercet::tell!("error: cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let globals = cli.globals().clone();
    let watch = cli.watch_folder();
    let ended = runtime.block_on(commands::run(cli));
    if let Some(note) = watch.and_then(tercet_backup::recovery::Watch::end) {
        globals.tell(note);
    }
    // Do not wait for blocking threads, because one that reads stdin may never return.
    runtime.shutdown_background();
    match ended {
        Ok(()) => {
            globals.warn_of_stale_json();
            ExitCode::SUCCESS
        }
        Err(mut failure) => {
            failure.message = globals.advice(failure.message);
            if globals.is_json() && !failure.message.is_empty() {
                tercet::tell!("{}", serde_json::json!({ "error": failure }));
            } else if !failure.message.is_empty() {
                output::error(&failure.text());
            }
            ExitCode::from(failure.code)
        }
    }
}

fn needs_escaping(text: &str) -> bool {
    escape(text) != text
}

/// Keeps each log entry on one line and free of control characters, whatever it quotes.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&text))
    }
}
