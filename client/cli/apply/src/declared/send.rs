//! Shows a plan and submits its changes, wave by wave.

use super::adopt::Left;
use super::guards::confirm_losses;
use super::kinds::TENANT;
use super::make::{Made, omit_unusable_agent_keys};
use super::one::no_secret;
use super::plan::{self, Shown, Step};
use super::seed;
use super::sources::{self, Sources};
use super::split::split;
use super::{ChangeArgs, Cluster, Plan, first_of, money};
use futures::stream::{StreamExt, iter};
use serde::Serialize;
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet::error::Outcome;
use tercet::objects::{Author, Draft};
use tercet::tenants::described;
use tercet::terminal::grouped;
use tercet::{Client, Error, OneCloud, Reply, Unverified};
use tercet_api::kinds;
use tercet_api::objects::{ChangeAnswer, Standing};
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT, WAITING};
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_core::ids::{CloudId, Hash, TenantId};
use tercet_core::register::change::Operation;
use tokio::time::{Instant, sleep};

/// How many changes are in flight at a time.
const AT_ONCE: usize = 8;
/// How long a cloud may take to report the status of a change.
const LOOK: Duration = Duration::from_secs(1);
/// The pause between polls for whether every cloud has seen a change.
const PAUSE: Duration = Duration::from_millis(100);
/// How long the last cloud may take to see a change that a quorum has seen.
const LAST_CLOUD: Duration = Duration::from_secs(3);
/// The minimum interval between progress lines for a large file.
const TELL: Duration = Duration::from_secs(2);

/// A change that a cloud has accepted.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Sent {
    #[serde(flatten)]
    answer: ChangeAnswer,
    /// The clouds that the change is waiting for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits_for: Vec<CloudId>,
    #[serde(skip)]
    waits: bool,
}

/// Everything that one change needs beside its steps.
pub(super) struct Sender<'a> {
    pub cluster: &'a Cluster<'a>,
    why: String,
    after: u64,
    pub file: Option<&'a Sources>,
    begun: Instant,
}

/// Shows the plan, and submits it unless `--plan` was given.
pub async fn carry_out(cluster: &Cluster<'_>, args: &ChangeArgs, plan: Plan) -> Result<(), Failure> {
    let (globals, why) = (cluster.globals, args.why()?);
    let Plan { mut steps, unchanged, after, file, left, exposed_at, on_loss } = plan;
    omit_unusable_agent_keys(&mut steps);
    cluster.plan_seed(&mut steps).await?;
    cluster.find_losses(&mut steps).await;
    let mut sender = Sender { cluster, why, after, file: file.as_ref(), begun: Instant::now() };
    let billing = sender.billing_effect(&steps).await.unwrap_or_else(|failure| {
        tercet::tell!("warning: cannot show the effect in money: {}", failure.message);
        None
    });
    if !globals.is_json() {
        output::print(&plan::text(&steps, unchanged))?;
        billing.iter().try_for_each(|effect| output::print(&money::text(effect, &steps)))?;
        for Left { id, why } in left.iter().flatten() {
            output::print(&format!("{} {why}", paint(Colour::Yellow, &format!("! {id} is skipped:"))))?;
        }
    }
    let shown = |steps: &[Step], sent: &[Sent]| {
        if !globals.is_json() {
            return Ok(());
        }
        let objects: Vec<Shown<'_>> = steps.iter().map(Step::shown).collect();
        let mut value =
            serde_json::json!({ "objects": objects, "unchanged": unchanged, "planned": args.plan, "changes": sent });
        if let Some(left) = &left {
            value["left"] = serde_json::json!(left);
        }
        if let Some(clouds) = &exposed_at {
            value["exposedAt"] = serde_json::json!(clouds);
        }
        if let Some(effect) = &billing {
            value["billing"] = serde_json::json!(effect);
        }
        output::json(&value)
    };
    if steps.is_empty() {
        return shown(&steps, &[]);
    }
    confirm_losses(&steps, on_loss, args.plan)?;
    // The time for an answer does not count towards the timeout.
    sender.begun = Instant::now();
    if args.plan {
        sender.dry_run(&split(steps.clone())?, &args.account).await?;
        return shown(&steps, &[]);
    }
    let author = args.account.author(&cluster.context)?;
    let (mut applied, seeded) = sender.send_seed(&author, &mut steps).await?;
    let (total, mut done, mut told) = (steps.len() as u64, 0, Instant::now());
    let (mut sent, mut failures) = (Vec::from_iter(seeded), Vec::new());
    for wave in split(steps)? {
        // A change that waits could come into force after those that depend on it.
        let is_waiting = sent.iter().any(|sent| sent.answer.standing == Standing::Waiting);
        if is_waiting || wave.needs_success && !failures.is_empty() {
            tercet::tell!("{} objects were not sent; apply the files again", grouped(total - done));
            break;
        }
        let mut changes = iter(wave.changes).map(|steps| sender.send(&author, steps)).buffered(AT_ONCE);
        while let Some((steps, result)) = changes.next().await {
            done += steps.len() as u64;
            match result {
                Ok(one) => {
                    applied.extend(steps);
                    sent.push(one);
                }
                Err(failure) => failures.push(failure),
            }
            if done < total && told.elapsed() >= TELL {
                told = Instant::now();
                tercet::tell!("applied {} of {} objects", grouped(applied.len() as u64), grouped(total));
            }
        }
    }
    shown(&applied, &sent)?;
    let waiting = sent.iter().find(|sent| sent.waits).map(Sent::waiting);
    if waiting.is_none() && failures.is_empty() {
        // Wait for the third cloud too. Two clouds put a change in force, but the user's next command may ask the
        // third.
        if let Some(last) = sent.iter().max_by_key(|sent| sent.answer.height) {
            cluster.follow(&last.answer.id, sender.begun).await.say_who_follows();
        }
        tercet::tell!("in force");
    }
    let all = failures.len() + sent.len();
    summed_up(failures, all, "failed; correct the file and apply it again")?;
    match waiting {
        // The usual exit code would say that the whole plan was accepted.
        Some(waiting) if done < total => Err(Failure::new(TIMED_OUT, waiting.message)),
        waiting => waiting.map_or(Ok(()), Err),
    }
}

/// Returns the last failure, and prints the others. `all` is the total number of changes.
pub(super) fn summed_up(mut failures: Vec<Failure>, all: usize, verdict: &str) -> Result<(), Failure> {
    let Some(mut worst) = failures.pop() else { return Ok(()) };
    if !failures.is_empty() {
        tercet::tell!("{}", first_of(failures.iter().map(|failure| failure.message.clone()).collect()));
    }
    if all > 1 {
        worst.message += &format!("\n{} of {all} changes {verdict}", failures.len() + 1);
    }
    Err(worst)
}

/// Submits one change without printing it, for a command that reports the result itself.
pub async fn send_one(
    cluster: &Cluster<'_>,
    author: &Author,
    why: &str,
    after: u64,
    mut steps: Vec<Step>,
) -> Result<ChangeAnswer, Failure> {
    omit_unusable_agent_keys(&mut steps);
    cluster.plan_seed(&mut steps).await?;
    let sender = Sender { cluster, why: why.to_owned(), after, file: None, begun: Instant::now() };
    if let (_, Some(seeded)) = sender.send_seed(author, &mut steps).await?
        && steps.is_empty()
    {
        return Ok(seeded.answer);
    }

    let (_, sent) = sender.send(author, steps).await;
    let sent = sent?;
    if sent.waits { Err(sent.waiting()) } else { Ok(sent.answer) }
}

/// Fails with a distinct exit code if a change is still waiting.
pub fn in_force(answer: &ChangeAnswer) -> Result<(), Failure> {
    let sent = Sent { answer: answer.clone(), waits_for: Vec::new(), waits: answer.standing == Standing::Waiting };
    if sent.waits { Err(sent.waiting()) } else { Ok(()) }
}

impl Sent {
    fn awaited(&self) -> String {
        let names: Vec<&str> = self.waits_for.iter().map(CloudId::as_str).collect();
        if names.is_empty() { "the clouds to agree".into() } else { names.join(" and ") }
    }

    fn waiting(&self) -> Failure {
        let who = self.awaited();
        let why = match self.answer.standing {
            // Only one cloud has reported the change, so the message promises nothing.
            Standing::Waiting => format!(
                "a cloud accepted the change, but it is not in force yet: it waits for {who}, and may still be dropped or \
                 refused; check the result, or repeat the command, once two clouds are up"
            ),
            Standing::InForce => format!(
                "the change is in force, but new administrators take effect only once every cloud has seen it: it waits for \
                 {who}, and completes automatically"
            ),
        };
        Failure::new(WAITING, why)
    }
}

impl Sender<'_> {
    /// Takes the seed's creation out of the steps, if they have it, and waits until it is sealed.
    async fn send_seed(&self, author: &Author, steps: &mut Vec<Step>) -> Result<(Vec<Step>, Option<Sent>), Failure> {
        let creation = Vec::from_iter(steps.extract_if(.., |step| seed::is_created_by(step)));
        if creation.is_empty() {
            return Ok((creation, None));
        }

        let (creation, sent) = self.send(author, creation).await;
        let sent = sent?;
        if sent.waits {
            let why = "a new tenant needs the cluster's seed, which counts once every cloud has seen it";
            return Err(Failure::new(REFUSED, format!("{why}; it waits for {}, so try again later", sent.awaited())));
        }
        Ok((creation, Some(sent)))
    }

    async fn send(&self, author: &Author, mut steps: Vec<Step>) -> (Vec<Step>, Result<Sent, Failure>) {
        let mut made = Made::default();
        let filled = match self.check_tenants(&steps, false).await {
            Ok(()) => steps.iter_mut().try_for_each(|step| made.fill(&self.cluster.context, step)),
            Err(failure) => Err(failure),
        };
        let sent = match filled {
            Ok(()) => self.send_filled(author, &steps, &made).await,
            Err(failure) => Err((failure, true)),
        };
        let result = match sent {
            Ok(sent) => {
                let written = made.files.iter().filter(|file| file.exists());
                written.for_each(|file| tercet::tell!("wrote {} (secret, keep it)", file.display()));
                Ok(sent)
            }
            Err((failure, is_nothing)) => {
                if is_nothing {
                    made.undo();
                }
                Err(failure)
            }
        };
        (steps, result)
    }

    /// Checks that the local files have the secret of each tenant that was created on each cloud separately, since a
    /// tenant's secret never changes. Verifying a secret writes to a cloud, which `is_plan` skips.
    pub(super) async fn check_tenants(&self, steps: &[Step], is_plan: bool) -> Result<(), Failure> {
        if !is_plan {
            super::make::recognise_agent_keys(self.cluster, steps).await?;
            super::make::retire_deleted_keys(self.cluster, steps).await?;
        }
        let context = &self.cluster.context;
        for step in steps.iter().filter(|step| step.id.kind == TENANT && step.makes.contains(&"secret")) {
            let tenant = TenantId::new(&step.id.name)?;
            if !self.cluster.knows_tenant(&tenant).await? {
                continue;
            }
            let (_, description) = context.tenant_files(&tenant);
            let refuse = |why: String| Failure::new(REFUSED, sources::place(self.file, step.line, &why));
            let Some(known) = described(context, &tenant)? else {
                return Err(refuse(no_secret(&tenant, &description)));
            };
            if is_plan {
                continue;
            }
            if !self.cluster.is_secret_of(&known).await? {
                let why = format!("{} does not hold the secret of the clouds' tenant {tenant}", description.display());
                return Err(refuse(format!("{why}; restore the right file, or choose another name")));
            }
        }
        Ok(())
    }

    /// Sends a change whose generated fields are filled in. The flag in an error is true if the change certainly had no
    /// effect.
    async fn send_filled(&self, author: &Author, steps: &[Step], made: &Made) -> Result<Sent, (Failure, bool)> {
        let operations = steps.iter().map(|step| self.operation(step)).collect::<Result<_, _>>();
        let operations = operations.map_err(|failure| (failure, true))?;
        let draft = Draft { after: self.after, operations, secrets: made.secrets.clone(), why: self.why.clone() };
        let client = &self.cluster.client;
        let mut answer = client.change(&Route::Any, author, draft).await.map_err(|error| {
            let is_nothing = error.outcome() == Outcome::None;
            (self.refused(steps, error), is_nothing)
        })?;
        if answer.standing == Standing::InForce {
            self.cluster.log_revocations(steps.iter().map(|step| &**step));
        }

        let needs_seal = steps.iter().any(|step| step.names_administrators() || seed::is_created_by(step));
        if answer.standing == Standing::InForce && needs_seal {
            answer = self.until_seen(answer).await;
        }
        let waits = answer.standing == Standing::Waiting || (needs_seal && !answer.sealed);
        let waits_for = if waits { missing(client, &answer.id).await } else { Vec::new() };
        Ok(Sent { answer, waits_for, waits })
    }

    pub(super) fn operation(&self, step: &Step) -> Result<Operation, Failure> {
        step.operation().map_err(|error| Failure::usage(sources::place(self.file, step.line, &error.to_string())))
    }

    /// Names the line of the object that a refusal is about, and its fields as files write them.
    pub(super) fn refused(&self, steps: &[Step], error: Error) -> Failure {
        let mut failure = Failure::from(error);
        let Some(step) = culprit(steps, &failure.message) else { return failure };
        let message = match (kinds::find(&step.id.kind), kinds::suggestion(&step.id.kind)) {
            (Some(kind), _) => kind.in_file_terms(&failure.message),
            (None, Some(suggestion)) => {
                format!("{}; {suggestion}", failure.message.trim_end_matches("; check the spelling"))
            }
            (None, None) => failure.message.clone(),
        };
        failure.message = sources::place(self.file, step.line, &message);
        failure
    }

    async fn until_seen(&self, mut answer: ChangeAnswer) -> ChangeAnswer {
        let client = &self.cluster.client;
        let mut deadline = self.begun + client.patience().total.unwrap_or_default();
        loop {
            let looks = Vec::from_iter(standings(client, &answer.id).await.into_iter().filter_map(|(_, it)| it.ok()));
            let sealed = Vec::from_iter(looks.iter().filter(|look| says(look, |it| it.sealed)).map(Unverified::cloud));
            if !answer.sealed && client.is_quorum(sealed.iter().copied()) {
                (answer.sealed, deadline) = (true, deadline.min(Instant::now() + LAST_CLOUD));
            }
            // Wait until every reachable cloud has seen the change, because any of them may write the link of the next
            // change, which is judged by that cloud's state.
            if (answer.sealed && sealed.len() == looks.len()) || Instant::now() + PAUSE >= deadline {
                return answer;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Returns the step that an error message is about: the one whose object it names first.
fn culprit<'a>(steps: &'a [Step], text: &str) -> Option<&'a Step> {
    let place = |step: &Step| {
        let name = step.id.to_string();
        let is_end = |rest: &str| !rest.starts_with(|char: char| char.is_ascii_alphanumeric() || "-/".contains(char));
        text.match_indices(&name).map(|(at, _)| at).find(|at| is_end(&text[at + name.len()..]))
    };
    let named = steps.iter().filter_map(|step| place(step).map(|at| (at, step)));
    named.min_by_key(|(at, _)| *at).map(|(_, step)| step).or(if steps.len() == 1 { steps.first() } else { None })
}

/// Returns the status of a change at each cloud.
async fn standings(client: &Client, change: &Hash) -> Vec<(CloudId, Reply<ChangeAnswer>)> {
    let look =
        |cloud: OneCloud| async move { cloud.change_standing(change, Duration::ZERO, Patience::once(LOOK)).await };
    client.each_cloud(look).await
}

fn says(look: &Unverified<ChangeAnswer>, claim: impl Fn(&ChangeAnswer) -> bool) -> bool {
    claim(look.as_ref().believe("it counts towards a quorum, or makes the command wait for that cloud and name it"))
}

/// The clouds that a change waits for: those that do not answer, else those that do not have it in force.
async fn missing(client: &Client, change: &Hash) -> Vec<CloudId> {
    let looks = standings(client, change).await;
    let names = |wanted: &dyn Fn(&Reply<ChangeAnswer>) -> bool| -> Vec<CloudId> {
        looks.iter().filter(|(_, look)| wanted(look)).map(|(name, _)| name.clone()).collect()
    };
    let silent = names(&|look| look.as_ref().is_err_and(|error| error.cloud().is_none()));
    let in_force = |look: &Unverified<ChangeAnswer>| says(look, |it| it.standing == Standing::InForce);
    if silent.is_empty() { names(&|look| !look.as_ref().is_ok_and(in_force)) } else { silent }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declared::split::tests::{TEXT, steps};

    #[test]
    fn a_change_that_is_not_in_force_is_not_promised_to_complete() {
        let answer = ChangeAnswer { id: Hash([7; 32]), standing: Standing::Waiting, height: None, sealed: false };
        let Failure { code, message, .. } = in_force(&answer).unwrap_err();
        assert_eq!(code, WAITING);
        assert!(message.contains("may still be dropped or refused") && !message.contains("completes"), "{message}");
    }

    #[test]
    fn a_refusal_is_about_the_object_that_it_names_first() {
        let steps = steps(TEXT);
        let line = |text| culprit(&steps, text).map(|step| step.line);
        assert_eq!(line("missing_reference: account ann names tenant shop, which is not there"), Some(7));
        assert_eq!(line("forbidden: bob may not change tenant shop; for that ..."), Some(1));
        assert_eq!(line("tenant shopping is not there"), None);
    }
}
