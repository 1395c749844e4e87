//! `tercet role`: leader election. The API calls a role a lease.

mod change;
mod create;
mod history;
mod list;
mod run;
mod show;

pub use run::{stopped, stopping};

use crate::everywhere::{self, Told};
use crate::exit::{Failure, NO_QUORUM, REFUSED};
use crate::session::{Globals, TenantArgs};
use clap::{Args, Subcommand};
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet::leases::LeaseView;
use tercet::{Client, Error};
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Asked, Scope, Spec};
use tokio::time::{Instant, timeout_at};

/// How long the other clouds are waited for once enough have answered.
const GRACE: Duration = Duration::from_millis(300);

/// Leader election: create, acquire and hand over roles
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a role on every cloud
    Create(create::Create),
    /// List the roles and who holds them
    List(list::List),
    /// Show a role's holder and each cloud's vote
    Show(show::Show),
    /// Show who held a role, since when and why
    History(history::History),
    /// Acquire a role and run a command for as long as it is held
    Run(run::Run),
    /// Suspend failover: only the current holder may keep the role
    Freeze(change::Freeze),
    /// Resume failover of a frozen role
    Thaw(change::Thaw),
    /// Set the preferred holder of a role
    Prefer(change::Prefer),
    /// Hand a role over to an agent that is ready and caught up
    Handover(change::Handover),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create(command) => create::run(globals, command).await,
        Command::List(command) => list::run(globals, &command).await,
        Command::Show(command) => show::run(globals, &command).await,
        Command::History(command) => history::run(globals, &command).await,
        Command::Run(command) => run::run(globals, command).await,
        Command::Freeze(command) => change::freeze(globals, &command).await,
        Command::Thaw(command) => change::thaw(globals, &command).await,
        Command::Prefer(command) => change::prefer(globals, &command).await,
        Command::Handover(command) => change::handover(globals, &command).await,
    }
}

pub fn parse_lease(text: &str) -> Result<LeaseId, String> {
    if let Some((tenant, name)) = text.split_once('/') {
        return Err(format!("pass the role's tenant as an option: {name} --tenant {tenant}"));
    }
    LeaseId::new(text).map_err(|error| error.to_string())
}

pub fn parse_holder(text: &str) -> Result<HolderId, String> {
    HolderId::new(text).map_err(|error| error.to_string())
}

/// What the history says of who changed a role.
#[derive(Debug, Args)]
struct AskedArgs {
    /// The name to record in the role's history if your token belongs to no account (USER@HOST by default)
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// The reason to record in the role's history
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,
}

/// The role, and whether only to say what would be done.
#[derive(Debug, Args)]
struct Which {
    /// The role's name
    #[arg(value_name = "NAME", value_parser = parse_lease)]
    name: LeaseId,
    /// Show what would be done, and change nothing
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    asked: AskedArgs,
    #[command(flatten)]
    tenant: TenantArgs,
}

impl AskedArgs {
    /// `otherwise` is the reason if none was named.
    fn asked(&self, otherwise: Option<String>) -> Result<Asked, Failure> {
        let by = self.by.clone().unwrap_or_else(|| {
            let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
            let user = user.unwrap_or_else(|_| nix::unistd::getuid().to_string());
            let host = nix::unistd::gethostname().map_or_else(|_| String::new(), |host| host.to_string_lossy().into());
            format!("{user}@{host}")
        });
        let asked = Asked { by: Some(by), why: self.why.clone().or(otherwise), ..Asked::default() };
        asked.check().map_err(Failure::usage)?;
        Ok(asked)
    }
}

/// Every cloud's answer about one role.
pub struct Views {
    pub views: Vec<LeaseView>,
    pub silent: BTreeMap<CloudId, Error>,
}

impl Views {
    /// Asks all clouds; at least one has to know the role. Once enough have answered, a cloud that is away is not waited
    /// for.
    pub async fn ask(client: &Client, tenant: &TenantId, lease: &LeaseId) -> Result<Self, Failure> {
        let patience = client.patience();
        let clouds = client.clouds().len();
        let mut this = Self { views: Vec::new(), silent: BTreeMap::new() };
        let answers = gather(
            client,
            |cloud| client.lease(cloud, tenant, lease, None, patience),
            |cloud, answer| {
                match answer {
                    Ok(view) => this.views.push(view),
                    Err(error) => drop(this.silent.insert(cloud, error)),
                }
                this.is_told(clouds)
            },
        );
        answers.await;
        if this.views.is_empty() {
            let refused = this.silent.into_values().max_by_key(|error| matches!(error, Error::Refused(_)));
            return Err(refused.map_or_else(|| Failure::usage("the context names no cloud"), Failure::from));
        }
        this.views.sort_by(|a, b| a.cloud.cmp(&b.cloud));
        Ok(this)
    }

    /// What the role shall be like on all clouds after this change. What the change leaves alone they have to agree on:
    /// else one cloud's answer would be put on the others.
    fn changed(&self, change: impl Fn(&mut Spec)) -> Result<Spec, Failure> {
        let before: Vec<Spec> = self.views.iter().map(LeaseView::spec).collect();
        let mut specs = before.clone();
        specs.iter_mut().for_each(change);
        let mut spec = specs[0].clone();
        // As typed, also where another tenant is the context's.
        let name = format!("{} --tenant {}", spec.lease, spec.tenant);
        let refuse = |what: &str, said: &dyn Fn(&Spec) -> String, repair: String| {
            let said: Vec<String> =
                self.views.iter().zip(&specs).map(|(view, spec)| format!("{}: {}", view.cloud, said(spec))).collect();
            Err(Failure::new(REFUSED, format!("the clouds disagree {what} ({}); run {repair} first", said.join(", "))))
        };
        if specs.iter().any(|other| other.frozen != spec.frozen) {
            let repair = format!("`tercet role freeze {name}` or `tercet role thaw {name}`");
            return refuse("whether the role is frozen", &|spec| spec.frozen.to_string(), repair);
        }
        if specs.iter().any(|other| other.preferred != spec.preferred) {
            // Whoever settles that the role is frozen could not settle this first: each would wait for the other.
            if before.iter().all(|other| other.frozen == before[0].frozen) {
                let repair = format!("`tercet role prefer {name} ID` (or --nobody in place of ID)");
                let said = |spec: &Spec| spec.preferred.as_ref().map_or("nobody", HolderId::as_str).to_owned();
                return refuse("who is preferred", &said, repair);
            }
            tercet::tell!("the clouds also disagree on the preferred holder, so the preference is removed");
            spec.preferred = None;
        }
        Ok(spec)
    }

    /// Scope and lease never change: where clouds were told different ones somebody has to choose another name.
    fn expect_one_kind(&self) -> Result<(), Failure> {
        let kind = |view: &LeaseView| (view.scope.clone(), view.lease_duration_ms);
        if self.views.iter().all(|view| kind(view) == kind(&self.views[0])) {
            return Ok(());
        }
        let said =
            self.views.iter().map(|view| format!("{}: {}, {} ms", view.cloud, view.scope, view.lease_duration_ms));
        let said = said.collect::<Vec<_>>().join("; ");
        let why = format!("{} was created on the clouds with different scopes or leases ({said})", self.views[0].name);
        Err(Failure::new(REFUSED, format!("{why}, which never change; create another role")))
    }

    pub fn scope(&self) -> Scope {
        self.views[0].scope.clone()
    }

    /// How many of so many clouds have to name the holder.
    fn needed(&self, clouds: usize) -> Option<usize> {
        Some(match &self.views.first()?.scope {
            Scope::Cloud(_) => 1,
            Scope::Global => clouds / 2 + 1,
            Scope::Strict => clouds,
        })
    }

    /// Who holds the role: the one whom enough clouds name. A quorum is counted in clouds of equal weight, which is
    /// how a reader without the trust bundle sees it; what decides is the grant.
    pub fn holder(&self, clouds: usize) -> Option<(&HolderId, u64)> {
        let needed = self.needed(clouds)?;
        let mut named: BTreeMap<(&HolderId, u64), usize> = BTreeMap::new();
        for view in &self.views {
            if let (Some(holder), Some(token)) = (&view.holder_identity, view.fencing_token) {
                *named.entry((holder, token)).or_default() += 1;
            }
        }
        named.into_iter().find(|(_, count)| *count >= needed).map(|(named, _)| named)
    }

    /// Whether enough of those who vote on the role have answered.
    fn is_told(&self, clouds: usize) -> bool {
        let votes = |view: &&LeaseView| !matches!(&view.scope, Scope::Cloud(cloud) if view.cloud != *cloud);
        self.needed(clouds).is_some_and(|needed| self.views.iter().filter(votes).count() >= needed)
    }

    /// Why these answers do not tell that nobody holds the role: too many of those who vote on it are silent.
    pub fn unknown(&self, clouds: usize) -> Option<Failure> {
        if self.holder(clouds).is_some() || self.is_told(clouds) {
            return None;
        }
        let silent: Vec<&str> = self.silent.keys().map(CloudId::as_str).collect();
        Some(Failure::new(
            NO_QUORUM,
            format!("the role's holder is unknown: no answer from {}; see `tercet status`", silent.join(", ")),
        ))
    }

    /// Tells on stderr who did not answer.
    pub fn complain(&self) {
        for (cloud, error) in &self.silent {
            tercet::tell!("cloud {cloud}: {error}");
        }
    }
}

/// Asks every cloud at once. As soon as `take` says that enough have answered the others are not waited for any more;
/// they count as silent.
async fn gather<'a, T, F>(
    client: &'a Client,
    ask: impl Fn(&'a CloudId) -> F,
    mut take: impl FnMut(CloudId, Result<T, Error>) -> bool,
) where
    F: Future<Output = Result<T, Error>>,
{
    let ask = async |cloud: &'a CloudId| (cloud, ask(cloud).await);
    let mut asked: FuturesUnordered<_> = client.clouds().iter().map(|cloud| ask(&cloud.name)).collect();
    let mut left: BTreeSet<&CloudId> = client.clouds().iter().map(|cloud| &cloud.name).collect();
    let mut until = None;
    loop {
        let answer = match until {
            None => asked.next().await,
            Some(until) => timeout_at(until, asked.next()).await.unwrap_or(None),
        };
        let Some((cloud, answer)) = answer else { break };
        left.remove(cloud);
        if take(cloud.clone(), answer) {
            until = until.or(Some(Instant::now() + GRACE));
        }
    }
    for cloud in left {
        take(cloud.clone(), Err(Error::NoQuorum(format!("no answer within {GRACE:?} of the others"))));
    }
}

/// Tells every cloud what the role shall be like.
async fn put(client: &Client, spec: &Spec, asked: &Asked) -> Told {
    everywhere::tell(client, async |cloud| client.put_lease(cloud, spec, asked).await.map(drop)).await
}

/// Tells every cloud that answers, and says which do not; more than half have to.
async fn put_where_they_answer(client: &Client, spec: &Spec, asked: &Asked) -> Result<(), Failure> {
    let mut told = put(client, spec, asked).await;
    if let Some(at) = told.failed.iter().position(|(_, error)| matches!(error, Error::Refused(_))) {
        return Err(told.failed.swap_remove(at).1.into());
    }
    told.complain();
    match told.failed.pop() {
        Some((_, error)) if told.done.len() <= client.clouds().len() / 2 => Err(error.into()),
        _ => Ok(()),
    }
}

/// Tells every cloud, and says which one did not take it.
async fn put_everywhere(client: &Client, spec: &Spec, asked: &Asked) -> Result<(), Failure> {
    let told = put(client, spec, asked).await;
    told.complain();
    told.sum_up()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn views(said: &[(&str, bool, Option<&str>)]) -> Views {
        let view = |(cloud, frozen, preferred): &(&str, bool, Option<&str>)| {
            let view = json!({ "tenant": "shop", "name": "primary", "cloud": cloud, "scope": "global",
                "leaseDurationMs": 3000, "leaseTransitions": 0, "leastToken": 1, "frozen": frozen,
                "preferredHolder": preferred });
            serde_json::from_value(view).unwrap()
        };
        Views { views: said.iter().map(view).collect(), silent: BTreeMap::new() }
    }

    #[test]
    fn what_one_cloud_says_is_not_put_on_the_others() {
        let views = views(&[("aws", false, Some("web-1")), ("gcp", false, None)]);
        let refused = views.changed(|spec| spec.frozen = true).unwrap_err();
        assert_eq!(refused.code, REFUSED);
        for part in ["aws: web-1, gcp: nobody", "tercet role prefer primary"] {
            assert!(refused.message.contains(part), "{}", refused.message);
        }
        assert_eq!(views.changed(|spec| spec.preferred = None).unwrap().preferred, None);
    }

    #[test]
    fn clouds_that_disagree_on_everything_can_be_repaired() {
        let views = views(&[("aws", true, Some("web-1")), ("gcp", false, None)]);
        let refused = views.changed(|spec| spec.preferred = None).unwrap_err();
        assert!(refused.message.contains("tercet role thaw primary"), "{}", refused.message);
        let thawed = views.changed(|spec| spec.frozen = false).unwrap();
        assert_eq!((thawed.frozen, thawed.preferred), (false, None));
    }
}
