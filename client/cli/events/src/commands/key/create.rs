//! `tercet key create`.

use clap::Args;
use std::path::PathBuf;
use tercet::context::read_key_file;
use tercet::tenants::{read_or_make_key, write_secret};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::session::Globals;
use tercet_core::signature::PublicKey;
use tercet_keys::{External, KeyFile};

/// What a new command signs as a test. No signed statement of the protocol begins like this.
const TEST_MESSAGE: &[u8] = b"a test of a key for Tercet";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet key create keys/olga.key
  tercet key create keys/olga.key --public-key id_ed25519.pub -- tercet key ssh-agent
  tercet key create keys/olga.key --public-key olga.pem -- /usr/local/bin/sign-with-token

Without a command, it generates a private key. A command gets the message on stdin, and prints its Ed25519 signature: raw, in \
hexadecimal or in base64. It runs without a shell, in the directory /, for at most 30 s (TERCET_KEY_TIMEOUT). It is tested with one \
signature, and accepted for you on this machine. No file is ever replaced.")]
pub struct Create {
    /// The key file to write
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The public half of the command's key: its hexadecimal digits, or a file in PEM, DER or OpenSSH form
    #[arg(long, value_name = "KEY", value_parser = tercet_keys::public_key::from_argument, requires = "command")]
    public_key: Option<PublicKey>,
    /// The program that signs, and its arguments
    #[arg(value_name = "COMMAND", last = true, requires = "public_key")]
    command: Vec<String>,
}

pub fn run(globals: &Globals, Create { file, public_key, command }: Create) -> Result<(), Failure> {
    let wanted = public_key.map(|public_key| External { public_key, command });

    // Repeating the command is harmless, but another key must not pass for the one that was asked for.
    let is_new = !file.exists();
    if !is_new {
        let held = match read_key_file(&file)? {
            KeyFile::Seed(_) => None,
            KeyFile::External(key) => Some(key),
        };
        if held != wanted {
            return Err(Failure::new(
                REFUSED,
                format!("{} holds another key or command; name a new file", file.display()),
            ));
        }
    }

    tercet_keys::git::exclude(&file)
        .map_err(|error| Failure::usage(format!("cannot keep {} out of git: {error}", file.display())))?;
    match wanted {
        None => drop(read_or_make_key(&file)?),
        Some(key) => {
            key.sign(TEST_MESSAGE).map_err(|why| Failure::usage(format!("{why}. No file was written")))?;
            super::accept::record(&key.command)?;
            if is_new {
                write_secret(&file, KeyFile::External(key).to_text().as_bytes())?;
            }
        }
    }

    globals.tell(&format!("{} {}; its public key is:", if is_new { "wrote" } else { "kept" }, file.display()));
    super::show::run(globals, &file)
}
