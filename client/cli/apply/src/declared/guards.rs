//! Runs the library's guards on a plan, and decides whether a plan that loses data or money goes on.

use super::kinds::ROLE;
use super::plan::Step;
use super::{AT_ONCE, Cluster, Plan, first_of, sources};
use clap::Args;
use futures::stream::{StreamExt, iter};
use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal, stderr, stdin};
use std::path::Path;
use tercet::context::read_signing_key;
use tercet::plan::{Guarded, LOSES};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_core::declared::{Declared, ObjectId};
use tercet_core::leases::ControlSpec;

/// The flags of the commands whose plan may lose more than the user expects.
#[derive(Debug, Clone, Args)]
pub struct LossArgs {
    /// Do not ask at a terminal either: exit with 3 if the plan loses or exposes data, or loses money
    #[arg(long)]
    refuse_loss: bool,
    /// Go on even if the plan loses or exposes data, or loses money
    #[arg(long, conflicts_with = "refuse_loss")]
    yes: bool,
}

/// What happens to a plan that loses data or money.
#[derive(Debug, Clone, Copy, Default)]
pub enum OnLoss {
    /// It goes on, because the command or a flag asks for that loss.
    #[default]
    Accept,
    /// A user at a terminal is asked, and a script is refused.
    Ask {
        /// Stdin held a file, so it does not tell whether there is a terminal.
        has_read_stdin: bool,
    },
    Refuse,
}

impl LossArgs {
    pub fn on_loss(&self, has_read_stdin: bool) -> OnLoss {
        match self {
            Self { refuse_loss: true, .. } => OnLoss::Refuse,
            Self { yes: true, .. } => OnLoss::Accept,
            _ => OnLoss::Ask { has_read_stdin },
        }
    }
}

impl Cluster<'_> {
    /// Refuses or amends the steps that would undo a deliberate removal or stop.
    pub async fn guard(&self, plan: &mut Plan, may_restore_keys: bool) -> Result<(), Failure> {
        self.expect_controlled_roles(plan).await?;

        let mut is_amended = false;
        for step in &mut plan.steps {
            match self.client.guard_edit(step, may_restore_keys).await? {
                Guarded::Allowed(warning) => is_amended |= self.warn_of_amendment(warning),
                Guarded::Refused(why) => {
                    return Err(Failure::new(REFUSED, sources::place(plan.file.as_ref(), step.line, &why)));
                }
            }
        }

        if is_amended {
            plan.drop_unchanged();
        }
        Ok(())
    }

    /// A freeze of a role that does not exist would be stored, and freeze nothing.
    async fn expect_controlled_roles(&self, plan: &Plan) -> Result<(), Failure> {
        for step in plan.steps.iter().filter(|step| step.id.kind == ControlSpec::KIND && step.after.is_some()) {
            let role = ObjectId::new(ROLE, &step.id.name);
            let exists = match plan.steps.iter().find(|other| other.id == role) {
                Some(other) => other.after.is_some(),
                None => self.object(&role).await?.is_some_and(|it| it.spec.is_some()),
            };
            if !exists {
                let why = format!("there is no {role}; declare it first, or in the same file");
                return Err(Failure::new(REFUSED, sources::place(plan.file.as_ref(), step.line, &why)));
            }
        }
        Ok(())
    }

    /// Like [`Self::guard`], for a comparison, which refuses nothing.
    pub async fn amend(&self, plan: &mut Plan) -> Result<(), Failure> {
        let mut is_amended = false;
        for step in &mut plan.steps {
            is_amended |= self.warn_of_amendment(self.client.amend_edit(step).await?);
        }

        if is_amended {
            plan.drop_unchanged();
        }
        Ok(())
    }

    fn warn_of_amendment(&self, warning: Option<String>) -> bool {
        warning.map(|warning| self.globals.warn(warning)).is_some()
    }

    /// Moves a key file aside if the deleted account `id` had its key, so that the next account of that name gets a new one.
    pub async fn retire_key_file(&self, id: &ObjectId, path: &Path) -> Result<(), Failure> {
        if !path.exists() {
            return Ok(());
        }

        // Any other key is left from an attempt that was interrupted, and may still take effect.
        let key = read_signing_key(path)?.public();
        if !self.client.former_keys(id).await?.contains(&key) {
            return Ok(());
        }

        let aside = path.with_extension(format!("deleted-{}.key", &key.to_string()[..16]));
        std::fs::rename(path, &aside)
            .map_err(|error| Failure::usage(format!("cannot move {} aside: {error}", path.display())))?;
        tercet::tell!("{id} was deleted, so it gets a new key; the old one is now {}", aside.display());
        Ok(())
    }

    /// Marks the steps that lose data or money.
    pub async fn find_losses(&self, steps: &mut [Step]) {
        let marked = iter(steps).for_each_concurrent(AT_ONCE, |step| async move {
            step.losses = self.client.edit_losses(step).await;
            for loss in
                step.unset.iter().map(|field| format!("`{field}` is unset, because the files no longer state it"))
            {
                step.losses.observed.push(loss.clone());
                step.losses.all.push(loss);
            }
        });
        marked.await;
    }
}

impl Plan {
    fn drop_unchanged(&mut self) {
        let count = self.steps.len();
        self.steps.retain(|step| step.changes() || !step.makes.is_empty());
        self.unchanged += count - self.steps.len();
    }
}

/// Fails unless the plan loses nothing, or may go on. A dry run asks nobody.
pub(super) fn confirm_losses(steps: &[Step], on_loss: OnLoss, is_plan: bool) -> Result<(), Failure> {
    let lines = steps.iter().flat_map(|step| step.losses.all.iter().map(|loss| format!("  {}: {loss}", step.id)));
    let losses = first_of(lines.collect());
    if losses.is_empty() {
        return Ok(());
    }

    let terminal = match on_loss {
        OnLoss::Ask { has_read_stdin } if !is_plan => terminal(has_read_stdin),
        OnLoss::Ask { .. } | OnLoss::Accept => return Ok(()),
        OnLoss::Refuse => None,
    };
    let Some(terminal) = terminal else {
        let why = format!("this plan {LOSES}, so nothing was changed\n{losses}\nif that is intended, pass --yes");
        return Err(Failure::new(REFUSED, why));
    };

    tercet::tell!("This plan {LOSES}:\n{losses}\nGo on? [y/N]");
    let answer = BufReader::new(terminal).lines().next().and_then(Result::ok).unwrap_or_default();
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(REFUSED, "nothing was changed; --yes applies this plan without the question")),
    }
}

/// The terminal, if a person can see a question there and answer it.
fn terminal(has_read_stdin: bool) -> Option<File> {
    // Some CI systems give a job a terminal that nobody watches.
    let is_ci = std::env::var_os("CI").is_some_and(|it| !it.is_empty());
    if is_ci || !stderr().is_terminal() || !(has_read_stdin || stdin().is_terminal()) {
        return None;
    }

    File::open("/dev/tty").ok().filter(|_| !is_in_background())
}

/// Whether another process group has the terminal, as under `timeout`. A read would then stop this process.
fn is_in_background() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = Vec::from_iter(stat.rsplit(')').next().unwrap_or_default().split_whitespace());
    matches!(fields[..], [_state, _parent, group, _session, _terminal, foreground, ..] if group != foreground)
}
