//! The files of a token rotation. The new token is `admin.token.next`, then `admin.token`; the old one ends as `admin.token.previous`.
//! Nodes get only the public part of each, in `admin.pub*`, and lose any token files that they had.

use super::{Answer, Rotation, Step};
use crate::machines::copying_files;
use anyhow::Result;
use std::path::Path;
use tercet_api::credentials::{NextKeys, Update};
use tercet_core::ids::{CloudId, FedId, Hash};
use tercetd_host::config::NodeSection;
use tercetd_host::env::Entropy;
use tercetd_host::keys::admin_tokens::{self, PUBLIC_FILES, TOKEN_FILES};
use tercetd_host::keys::{
    self, ADMIN_TOKEN, NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN, files, read_private, write_private,
};

/// What to do if an account has the old token. `tercetd up` gives it to admin, as `first`. The nodes do not report the name.
pub(crate) const REVOKE: &str = "Revoke the old token of that account: find its name with `tercet token list --account ACCOUNT`, and run \
    `tercet token revoke NAME --account ACCOUNT`. After `tercetd up`, that is `tercet token revoke first --account admin`.";

/// Replaces all tokens of a folder whose nodes do not run. `later` are tokens of the cluster that the folder has missed.
pub(crate) fn replace_token(root: &Path, fed: FedId, later: &[Hash], entropy: &dyn Entropy) -> Result<()> {
    let ended = admin_tokens::load_all(root)?.into_iter().map(|token| token.hash);
    let ended = Vec::from_iter(ended.chain(later.iter().copied()).map(|hash| hash.to_string()));

    keys::make_token(&root.join(ADMIN_TOKEN), fed, entropy)?;
    for file in [NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN] {
        files::remove(&root.join(file))?;
    }
    admin_tokens::publish(root)?;

    // This comes last, because it makes the folder count as current.
    crate::newer::retire(root, ended)
}

/// The folder of `cluster.toml`, and its federation.
pub(super) struct Token<'a>(pub &'a Path, pub FedId);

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
                // Without it, the public files cannot be written, and `switch` has no token to replace.
                keys::load_token(&current)?;
                keys::make_token(&next, self.1, entropy)?;
            }
            Step::Switch if next.exists() => {
                write_private(&previous, &read_private(&current)?)?;
                files::rename(&next, &current)?;
            }
            Step::Finish => {
                // A damaged file must not keep its token from being revoked.
                let old = admin_tokens::load_if_present(self.0, PREVIOUS_ADMIN_TOKEN).ok().flatten();
                crate::newer::retire(self.0, old.map(|token| token.hash.to_string()))?;
                files::remove(&previous)?;
            }
            Step::Begin | Step::Switch => {}
        }
        Ok(admin_tokens::publish(self.0)?)
    }

    fn lacks(&self, step: Step, node: &Answer) -> Result<Option<String>> {
        let needed = if step == Step::Begin { NEXT_ADMIN_TOKEN } else { ADMIN_TOKEN };
        Ok(if !node.accepts.contains(&needed) {
            Some(format!("does not accept {needed}"))
        } else if let Some(account) = &node.previous_account {
            Some(format!("account {} has the old token too", account.replace('\u{60}', "")))
        } else {
            (step == Step::Finish && node.loaded.admin_tokens > 1).then(|| "still accepts another token".into())
        })
    }

    fn copying(&self, step: Step, node: &NodeSection) -> String {
        let [next, current, previous] = PUBLIC_FILES;
        let (files, gone): (&[&str], &[&str]) = match step {
            Step::Begin => (&[current, next], &[previous]),
            Step::Switch => (&[previous, current], &[next]),
            Step::Finish => (&[current], &[next, previous]),
        };
        copying_files(self.0, node, files, &[&TOKEN_FILES, gone].concat())
    }

    fn update(&self, _: &CloudId, _: &NodeSection, _: Option<NextKeys>) -> Result<Update> {
        let [next, previous] =
            [NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN].map(|file| admin_tokens::load_if_present(self.0, file));
        Ok(Update::Tokens { previous: previous?, current: admin_tokens::load_current(self.0)?, next: next? })
    }

    fn clients_follow(&self) -> Step {
        Step::Switch
    }

    fn describe(&self, step: Step) -> (&'static str, &'static str) {
        match step {
            Step::Begin => ("creates a new token, which nodes accept beside the old one", "Clients need nothing yet."),
            Step::Switch => (
                "puts the new token into admin.token",
                "Give the new admin.token to everyone who has a copy of the old one. Running programs reload it.",
            ),
            Step::Finish => (
                "revokes the old token",
                "Nodes refuse the old token within 30 s of getting the new files; `tercetd rotate token` shows which do.",
            ),
        }
    }
}
