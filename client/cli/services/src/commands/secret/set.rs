//! `tercet secret set`.

use clap::Args;
use serde_json::json;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};
use tercet::client::Route;
use tercet::objects::Author;
use tercet::secrets::NewSecret;
use tercet_api::dry_runs::DryRunRequest;
use tercet_cli_apply::declared::services::advice::Advice;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, in_force};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::declared::ObjectId;
use tercet_core::register::change::Operation;
use tercet_core::secrets::{MAX_VALUE_BYTES, SECRET};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  openssl rand -hex 24 | tercet secret set shop/db --file -
  tercet secret set shop/tls-key --file key.pem --why 'yearly rotation'
  tercet secret set shop/registry --file config.json

A value has 1 byte to 64 KiB and cannot be read back. If it is one line of text, its line ending is removed; anything else is stored \
exactly. Every run makes a new version, which starts a rollout of the services that use the secret. No option takes the value itself, \
because other users of a machine can read a command's arguments.

The value is encrypted, and only two clouds together can decrypt it.")]
pub struct Set {
    /// TENANT/NAME
    #[arg(value_name = "SECRET")]
    name: String,
    /// The file that holds the value, or - for stdin
    #[arg(short = 'f', long, value_name = "FILE")]
    file: PathBuf,
    /// Keep the line ending of a single line
    #[arg(long)]
    exact: bool,
    /// Store the value so that every cloud can read it
    #[arg(long)]
    whole: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Set) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let (id, bytes) = (cluster.id(SECRET, Some(&command.name))?, read(&command.file)?);
    let mut secret = NewSecret::new(&id.name, if command.exact { &bytes[..] } else { single_line(&bytes) })?;
    let tenant = ObjectId::new("tenant", id.in_tenant().map_err(Failure::usage)?.0.as_str());
    if cluster.object(&tenant).await?.is_none() {
        let why = format!(
            "{tenant} is not declared, or you may not see it; name the secret TENANT/NAME, with a tenant from `tercet get tenant`"
        );
        return Err(Failure::new(REFUSED, why));
    }
    (secret.after, secret.why) = (cluster.height().await?, command.change.why()?);
    let before = cluster.object(&id).await?;
    secret.replaces = before.as_ref().map(|before| tercet::plan::replaces(&id, before)).transpose()?;
    let version = before.map_or(0, |before| before.version) + 1;
    let advice = if version > 1 { Advice::of_secret(&cluster, &id.name).await } else { Advice::default() };
    let (author, mut change) = (command.change.account.author(&cluster.context)?, None);
    secret.whole = command.whole;
    cluster.client.seal_secret(&mut secret).await?;
    if command.change.plan {
        check_plan(&cluster, &author, vec![secret.operation()?]).await?;
    } else {
        let sent = tokio::time::Instant::now();
        let answer = cluster.client.set_secret(&Route::Any, &author, secret).await?;
        in_force(&answer)?;
        cluster.follow(&answer.id, sent).await.say_who_follows();
        change = Some(answer.id);
    }
    advice.tell(!command.change.plan);
    let is = if command.change.plan { "would be" } else { "is" };
    if command.whole {
        tercet::tell!("warning: {id} {is} stored whole, so every cloud can read it");
    }
    if globals.is_json() {
        let planned = command.change.plan;
        return output::json(
            &json!({ "name": id.name, "version": version, "planned": planned, "change": change, "whole": command.whole }),
        );
    }
    output::print(&format!("{id} {is} at version {version}"))
}

/// Fails if the register would refuse this change.
pub async fn check_plan(cluster: &Cluster<'_>, author: &Author, change: Vec<Operation>) -> Result<(), Failure> {
    let request = DryRunRequest::new(Some(author.public()), vec![change]);
    let refusals = cluster.client.dry_run_refusals(&request).await?;
    match refusals.into_iter().next() {
        Some(refusal) => Err(tercet::Error::Refused(Box::new(refusal.problem)).into()),
        None => Ok(()),
    }
}

/// Reads a little more than a value may have, so that a larger one is refused and never cut.
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let source: Box<dyn Read> = match path == Path::new("-") {
        true if std::io::stdin().is_terminal() => {
            return Err(Failure::usage("stdin is a terminal, which would show the value; pipe it in, or name a file"));
        }
        true => Box::new(std::io::stdin()),
        // The error does not quote the path, which may be the value given by mistake.
        false => Box::new(std::fs::File::open(path).map_err(|error| {
            Failure::usage(format!("cannot open the file of --file: {error}; it takes a path or -, never the value"))
        })?),
    };
    let mut bytes = Vec::new();
    let read = source.take(2 * MAX_VALUE_BYTES as u64).read_to_end(&mut bytes);
    read.map_err(|error| Failure::usage(format!("cannot read the value: {error}")))?;
    Ok(bytes)
}

/// Removes what `echo` and editors add to one line of text: the line ending and a byte order mark.
fn single_line(bytes: &[u8]) -> &[u8] {
    let Ok(text) = std::str::from_utf8(bytes) else { return bytes };
    let line = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
    let is_text = !line.contains(|it: char| it.is_control() && it != '\t');
    if is_text { line.strip_prefix('\u{feff}').unwrap_or(line).as_bytes() } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_of_text_loses_its_line_ending() {
        for given in ["pw ", "pw \n", "\u{feff}pw \r\n"] {
            assert_eq!(single_line(given.as_bytes()), b"pw ");
        }
        for exact in [&b"BEGIN\nkey\nEND\n"[..], b"\xff\xfe\n", b"a\0b\n", b"pw\n\n"] {
            assert_eq!(single_line(exact), exact);
        }
    }
}
