//! The files of a token rotation. The new token is `admin.token.next`, then `admin.token`; the old one ends as `admin.token.previous`.

use super::{Answer, Rotation, Step};
use crate::config::NodeSection;
use crate::env::Entropy;
use crate::keys::{self, ADMIN_TOKEN, NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN, files, read_private, write_private};
use crate::up::machines::copying_files;
use anyhow::Result;
use std::path::Path;

/// The folder of `cluster.toml`.
pub(super) struct Token<'a>(pub &'a Path);

impl Rotation for Token<'_> {
    fn done(&self) -> Result<Step> {
        Ok(match [NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN].map(|file| self.0.join(file).exists()) {
            [true, _] => Step::Begin,
            [false, true] => Step::Switch,
            [false, false] => Step::Finish,
        })
    }

    fn take(&self, step: Step, entropy: &dyn Entropy) -> Result<()> {
        let [next, current, previous] =
            [NEXT_ADMIN_TOKEN, ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN].map(|file| self.0.join(file));
        match step {
            Step::Begin if !next.exists() => {
                write_private(&next, format!("{}\n", hex::encode(keys::random(entropy))).as_bytes())?;
            }
            Step::Switch if next.exists() => {
                write_private(&previous, &read_private(&current)?)?;
                files::rename(&next, &current)?;
            }
            Step::Finish => files::remove(&previous)?,
            Step::Begin | Step::Switch => {}
        }
        Ok(())
    }

    fn lacks(&self, step: Step, node: &Answer) -> Result<Option<String>> {
        let needed = if step == Step::Begin { NEXT_ADMIN_TOKEN } else { ADMIN_TOKEN };
        Ok(if !node.accepts.contains(&needed) {
            Some(format!("does not accept {needed}"))
        } else if let Some(account) = &node.previous_account {
            // `tercetd up` gives the first cluster token to the account admin, under the name `first`.
            Some(format!(
                "account {account} has the old token too; revoke it, as in `tercet token revoke first --account {account}`"
            ))
        } else {
            (step == Step::Finish && node.loaded.admin_tokens > 1).then(|| "still accepts another token".into())
        })
    }

    fn copying(&self, step: Step, node: &NodeSection) -> String {
        match step {
            Step::Begin => copying_files(self.0, node, &format!("{ADMIN_TOKEN} {NEXT_ADMIN_TOKEN}"), ""),
            Step::Switch => copying_files(self.0, node, &format!("{PREVIOUS_ADMIN_TOKEN} {ADMIN_TOKEN}"), ""),
            Step::Finish => copying_files(
                self.0,
                node,
                ADMIN_TOKEN,
                &format!(" && rm -f {NEXT_ADMIN_TOKEN} {PREVIOUS_ADMIN_TOKEN}"),
            ),
        }
    }

    fn describe(&self, step: Step) -> (&'static str, &'static str) {
        match step {
            Step::Begin => ("creates a new token, which nodes accept beside the old one", "Clients need nothing yet."),
            Step::Switch => (
                "puts the new token into admin.token",
                "Give the new admin.token to everyone who has a copy of the old one. Running programs reload it.",
            ),
            Step::Finish => ("revokes the old token", "Nodes that are up to date refuse the old token."),
        }
    }
}
