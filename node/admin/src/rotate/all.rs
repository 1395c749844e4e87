//! `tercetd rotate --all`: takes the remaining steps, and sends each node its part through the API, signed by its cloud's root key.

use super::clients::Clients;
use super::{Answer, Rotate, Rotation, Step, Subject, ask};
use crate::access::Access;
use crate::machines::is_running;
use crate::root_keys;
use anyhow::{Context, Result, anyhow, ensure};
use reqwest::RequestBuilder;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use tercet_api::credentials::{LoadedCredentials, SignedUpdate};
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::quote::{abridge, inert};
use tercet_core::signature::SigningKey;
use tercetd_host::config::{ClusterFile, NodeSection};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{files, write_private};

pub(super) struct Run<'a> {
    pub args: &'a Rotate,
    pub file: &'a ClusterFile,
    pub genesis: Genesis,
    pub nodes: &'a [(&'a CloudId, &'a NodeSection)],
    pub rotation: &'a dyn Rotation,
    /// Only for the TLS authorities.
    pub clients: Option<Clients<'a>>,
}

impl Run<'_> {
    pub async fn all(&self, entropy: &dyn Entropy) -> Result<String> {
        let (roots, mut step) = (self.root_keys()?, self.rotation.done()?);
        let is_resumed = step != Step::Finish;
        if is_resumed {
            say!("Continuing the rotation after its step `{}`.", step.name());
            self.rotation.take(step, entropy)?;
        }
        // Also shows that every node answers, before anything is created.
        self.deliver(step, &roots).await?;
        // Only this file tells that the last step was interrupted. A node that could claim so could prevent every rotation.
        let name = if self.args.subject == Subject::Tls { "tls" } else { "token" };
        let finishing = self.file.root().join(format!("rotate-{name}.finishing"));
        let was_unfinished = finishing.exists() && !is_resumed;
        let mut is_done = was_unfinished;
        while !is_done {
            if step == self.rotation.clients_follow() {
                self.announce().await?;
                self.wait_for_clients(step)?;
                if let Some(clients) = &self.clients {
                    clients.await_devices().await?;
                }
            }
            step = step.next();
            say!("Step `{}` {}.", step.name(), self.rotation.describe(step).0);
            is_done = step == Step::Finish;
            if is_done {
                write_private(&finishing, b"")?;
            }
            self.rotation.take(step, entropy)?;
            self.deliver(step, &roots).await?;
        }
        self.announce().await?;
        files::remove(&finishing)?;
        let mut done = match was_unfinished {
            true => "Completed an earlier rotation, and began no new one.".to_owned(),
            false => "The rotation is complete; back up the cluster folder again.".to_owned(),
        };
        if self.args.subject == Subject::Tls {
            done += &format!(" {}", self.rotation.describe(Step::Finish).1);
        }
        for (_, node) in self.nodes.iter().filter(|(_, node)| self.args.skip.contains(node.id.get_ref())) {
            let copying =
                self.rotation.copying(if self.args.subject == Subject::Tls { Step::Switch } else { step }, node);
            done += &format!(
                "\n\n{} was skipped. If `tercetd renew` is to renew or replace its cloud, run that now. Otherwise run this, and \
                 then start or restart the node:\n\n{copying}",
                node.id.get_ref()
            );
        }
        Ok(done)
    }

    async fn announce(&self) -> Result<()> {
        let Some(clients) = &self.clients else { return Ok(()) };
        clients.announce().await
    }

    fn root_keys(&self) -> Result<BTreeMap<&CloudId, SigningKey>> {
        let roots = self.file.roots()?;
        let read = |cloud: &CloudId| {
            root_keys::load(self.file.root(), &roots, cloud)
                .context("--all needs the root key of each cloud whose nodes it does not --skip; without them, take the steps one by one")
        };
        let asked = self.nodes.iter().filter(|(_, node)| !self.args.skip.contains(node.id.get_ref()));
        asked.map(|(cloud, _)| Ok((*cloud, read(cloud)?))).collect()
    }

    /// The next step would lock out a client that has its own copy of the old file.
    fn wait_for_clients(&self, step: Step) -> Result<()> {
        let todo = self.rotation.describe(step).1;
        if self.args.yes {
            return Ok(());
        }
        ensure!(
            std::io::stdin().is_terminal(),
            "the rotation is paused, and all clients still work. {todo} Then repeat this command with --yes"
        );
        say!("\n{todo} Then press Enter.");
        ensure!(
            std::io::stdin().read_line(&mut String::new())? > 0,
            "the rotation is paused; repeat this command to continue"
        );
        Ok(())
    }

    /// Brings every node to `step`.
    async fn deliver(&self, step: Step, roots: &BTreeMap<&CloudId, SigningKey>) -> Result<()> {
        let (mut failures, mut down, mut must_revoke) = (String::new(), Vec::new(), false);
        let mut has_other_cause = false;
        for (cloud, node) in self.nodes.iter().filter(|(_, node)| !self.args.skip.contains(node.id.get_ref())) {
            let mut names_account = false;
            match self.deliver_to(step, cloud, node, &roots[cloud], &mut names_account).await {
                Ok(false) => {}
                Ok(true) => say!("  {}  updated", node.id.get_ref()),
                Err(why) => {
                    has_other_cause |= !names_account;
                    failures += &format!("\n  {}  {}", node.id.get_ref(), inert(&abridge(format!("{why:#}"))));
                    down.extend((!is_running(node.client_addr.get_ref())).then_some(node.id.get_ref()));
                }
            }
            must_revoke |= names_account;
        }
        if must_revoke {
            failures += &format!("\n\n{}", super::REVOKE);
        }
        if !down.is_empty() {
            let command = self.args.repeated().options("--skip", down);
            failures += &format!("\n\nTo go on without the nodes that are down:\n\n  {command}");
        }
        let advice = if has_other_cause {
            "Correct these nodes and repeat the command, or pass --skip NODE for one that is down or whose certificate cannot be used"
        } else {
            "Revoke the account's token and repeat the command"
        };
        ensure!(failures.is_empty(), "the rotation has stopped, and the cluster keeps working. {advice}:\n{failures}");
        Ok(())
    }

    async fn deliver_to(
        &self,
        step: Step,
        cloud: &CloudId,
        node: &NodeSection,
        root_key: &SigningKey,
        must_revoke: &mut bool,
    ) -> Result<bool> {
        let (access, tokens) = (Access::open(self.file)?, self.args.tokens(self.file.root())?);
        let lacks = |answer: &Answer| -> Result<Option<String>> {
            Ok(self.rotation.lacks(step, answer)?.or(answer.loaded.error.clone()))
        };
        let answer = ask(&access, cloud, node, &tokens).await.map_err(|why| anyhow!(why))?;
        let digest = answer.loaded.digest.context("names no digest of its files; see its log")?;
        let Some(why) = lacks(&answer)? else { return Ok(false) };
        // No file of the node changes that.
        if answer.previous_account.is_some() && answer.accepts.contains(&tercetd_host::keys::ADMIN_TOKEN) {
            *must_revoke = true;
            return Err(anyhow!(why));
        }
        let url = format!("https://{}/v1/credentials", node.client_addr.get_ref());
        let keys = match self.args.subject == Subject::Tls && step == Step::Switch {
            true => Some(send(cloud, access.client.post(format!("{url}/keys")).bearer_auth(&answer.bearer)).await?),
            false => None,
        };
        let update = self.rotation.update(cloud, node, keys)?;
        let signed = root_key
            .checked(|key| SignedUpdate::new(&update, &self.genesis.fed_id(), node.id.get_ref(), &digest, key))?;
        send::<LoadedCredentials>(cloud, access.client.put(url).bearer_auth(&answer.bearer).json(&signed)).await?;
        // Over a new connection, which shows the new certificate.
        let answer = ask(&Access::open(self.file)?, cloud, node, &tokens).await.map_err(|why| anyhow!(why))?;
        *must_revoke |= answer.previous_account.is_some();
        lacks(&answer)?.map_or(Ok(true), |why| Err(anyhow!(why)))
    }
}

async fn send<T: DeserializeOwned>(cloud: &CloudId, request: RequestBuilder) -> Result<T> {
    let answer = super::send(cloud, request).await.context("does not answer")?;
    ensure!(answer.status.is_success(), "refuses the files: {}", answer.detail());
    answer.json().context("its answer cannot be read")
}
