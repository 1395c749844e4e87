//! What the clouds say about a role, taken together. Each cloud votes independently, so no single answer tells who holds it.

use super::LeaseView;
use crate::client::Client;
use crate::error::{Error, OperationError};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Asked, Scope, Spec};
use tokio::time::{Instant, timeout_at};

/// How long the other clouds are waited for once enough have answered.
const GRACE: Duration = Duration::from_millis(300);

/// Every cloud's answer about one role.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Views {
    pub views: Vec<LeaseView>,
    pub silent: BTreeMap<CloudId, Error>,
}

/// Who holds a role, by the votes that some clouds report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Holder<'a> {
    /// With its fencing token.
    Held(&'a HolderId, u64),
    Vacant,
    /// Too few of the clouds that vote on the role have answered.
    Unknown,
}

impl<'a> Holder<'a> {
    /// `votes` has each answering cloud with its unexpired vote. A quorum is counted in `clouds` of equal weight, which is how a reader
    /// without the trust bundle sees it; only the grant decides.
    pub fn of(scope: &Scope, clouds: usize, votes: &[(&CloudId, Option<(&'a HolderId, u64)>)]) -> Self {
        let needed = votes_needed(scope, clouds);
        let mut named = votes.iter().filter_map(|(_, vote)| *vote);
        match named.find(|named| votes.iter().filter(|(_, vote)| *vote == Some(*named)).count() >= needed) {
            Some((holder, token)) => Self::Held(holder, token),
            None if votes.iter().filter(|(cloud, _)| is_voter(scope, cloud)).count() >= needed => Self::Vacant,
            None => Self::Unknown,
        }
    }
}

impl Views {
    /// Asks all clouds; at least one has to know the role. Once enough have answered, a cloud that is away is not waited for.
    pub async fn ask(client: &Client, tenant: &TenantId, lease: &LeaseId) -> Result<Self, Error> {
        let (patience, clouds, mut this) = (client.patience(), client.clouds().len(), Self::default());
        let answers = client.gather(
            |cloud| async move {
                let view = client.lease(&cloud, tenant, lease, None, patience).await?;
                // Otherwise a change that is based on this view would go to another role.
                if (&view.cloud, &view.tenant, &view.name) != (&cloud, tenant, lease) {
                    return Err(Error::Protocol {
                        node: cloud.to_string(),
                        why: "it is about another role or cloud".into(),
                    });
                }
                Ok(view)
            },
            |cloud, answer| {
                match answer {
                    Ok(view) => this.views.push(view),
                    Err(error) => drop(this.silent.insert(cloud, error)),
                }
                this.standing(clouds) != Holder::Unknown
            },
        );
        answers.await;
        if this.views.is_empty() {
            let refused = this.silent.into_values().max_by_key(|error| matches!(error, Error::Refused(_)));
            return Err(refused.unwrap_or_else(|| Error::Invalid("the context names no cloud".into())));
        }
        this.views.sort_by(|a, b| a.cloud.cmp(&b.cloud));
        Ok(this)
    }

    /// What the role shall be like on all clouds after this change. What the change leaves alone they have to agree on:
    /// else one cloud's answer would be put on the others.
    pub fn changed(&self, change: impl Fn(&mut Spec)) -> Result<Spec, OperationError> {
        self.expect_one_kind()?;
        let before: Vec<Spec> = self.views.iter().map(LeaseView::spec).collect();
        let mut specs = before.clone();
        specs.iter_mut().for_each(change);
        let mut spec = specs[0].clone();
        // As typed, also where another tenant is the context's.
        let name = format!("{} --tenant {}", spec.lease, spec.tenant);
        let refuse = |what: &str, said: &dyn Fn(&Spec) -> String, repair: String| {
            let said: Vec<String> =
                self.views.iter().zip(&specs).map(|(view, spec)| format!("{}: {}", view.cloud, said(spec))).collect();
            Err(OperationError::Refused(format!(
                "the clouds disagree {what} ({}); run {repair} first",
                said.join(", ")
            )))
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
            crate::tell!("the clouds also disagree on the preferred holder, so the preference is removed");
            spec.preferred = None;
        }
        Ok(spec)
    }

    /// Refuses the word of one cloud, for a change that will be sent to the others.
    pub fn expect_two(&self) -> Result<(), Error> {
        let [only] = &self.views[..] else { return Ok(()) };
        let others: String = self.silent.iter().map(|(cloud, error)| format!("\n  {cloud}: {error}")).collect();
        let (cloud, name) = (&only.cloud, &only.name);
        Err(Error::NoQuorum(format!("only {cloud} answers, and two clouds must agree on role {name}{others}")))
    }

    /// Scope and lease never change: where clouds were told different ones somebody has to choose another name.
    pub fn expect_one_kind(&self) -> Result<(), OperationError> {
        let kind = |view: &LeaseView| (view.scope.clone(), view.lease_duration_ms);
        if self.views.iter().all(|view| kind(view) == kind(&self.views[0])) {
            return Ok(());
        }
        let said =
            self.views.iter().map(|view| format!("{}: {}, {} ms", view.cloud, view.scope, view.lease_duration_ms));
        let said = said.collect::<Vec<_>>().join("; ");
        let why = format!("{} was created on the clouds with different scopes or leases ({said})", self.views[0].name);
        Err(OperationError::Refused(format!("{why}, which never change; create another role")))
    }

    pub fn scope(&self) -> Scope {
        self.views[0].scope.clone()
    }

    /// Who holds the role in a cluster of so many clouds, and with which fencing token.
    pub fn holder(&self, clouds: usize) -> Option<(&HolderId, u64)> {
        if let Holder::Held(holder, token) = self.standing(clouds) { Some((holder, token)) } else { None }
    }

    /// Why these answers do not tell that nobody holds the role: too many of those who vote on it are silent.
    pub fn unknown(&self, clouds: usize) -> Option<Error> {
        let silent = Vec::from_iter(self.silent.keys().map(CloudId::as_str)).join(", ");
        let why = format!("the role's holder is unknown: no answer from {silent}; see `tercet status`");
        (self.standing(clouds) == Holder::Unknown).then_some(Error::NoQuorum(why))
    }

    fn standing(&self, clouds: usize) -> Holder<'_> {
        let votes = self.views.iter().map(|view| (&view.cloud, view.holder_identity.as_ref().zip(view.fencing_token)));
        self.views.first().map_or(Holder::Unknown, |first| Holder::of(&first.scope, clouds, &Vec::from_iter(votes)))
    }
}

impl Client {
    /// Asks every cloud at once. Once `take` says that enough have answered, the others get a moment more and then count as silent.
    pub async fn gather<T, F>(
        &self,
        ask: impl Fn(CloudId) -> F,
        mut take: impl FnMut(CloudId, Result<T, Error>) -> bool,
    ) where
        F: Future<Output = Result<T, Error>>,
    {
        let (mut asked, mut left, mut until) = (FuturesUnordered::new(), BTreeSet::new(), None);
        for cloud in self.clouds() {
            let (name, answer) = (cloud.name.clone(), ask(cloud.name.clone()));
            left.insert(name.clone());
            asked.push(async move { (name, answer.await) });
        }
        loop {
            let answer = match until {
                None => asked.next().await,
                Some(until) => timeout_at(until, asked.next()).await.unwrap_or(None),
            };
            let Some((cloud, answer)) = answer else { break };
            left.remove(&cloud);
            if take(cloud, answer) {
                until = until.or(Some(Instant::now() + GRACE));
            }
        }
        for cloud in left {
            take(cloud, Err(Error::NoQuorum(format!("no answer within {GRACE:?} of the others"))));
        }
    }

    /// Changes a lease on every cloud that answers; more than half have to. Returns the others, each with its error.
    pub async fn put_lease_at_majority(&self, spec: &Spec, asked: &Asked) -> Result<Vec<(CloudId, Error)>, Error> {
        let mut puts = Vec::new();
        for cloud in self.clouds() {
            puts.push(async move { Some((cloud.name.clone(), self.put_lease(&cloud.name, spec, asked).await.err()?)) });
        }
        let mut failed = Vec::from_iter(join_all(puts).await.into_iter().flatten());
        match failed.iter().position(|(_, error)| matches!(error, Error::Refused(_))) {
            Some(at) => Err(failed.swap_remove(at).1),
            None if 2 * failed.len() >= self.clouds().len() && !failed.is_empty() => Err(failed.swap_remove(0).1),
            None => Ok(failed),
        }
    }
}

fn votes_needed(scope: &Scope, clouds: usize) -> usize {
    match scope {
        Scope::Cloud(_) => 1,
        Scope::Global => clouds / 2 + 1,
        Scope::Strict => clouds,
    }
}

fn is_voter(scope: &Scope, cloud: &CloudId) -> bool {
    !matches!(scope, Scope::Cloud(only) if only != cloud)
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
        assert!(matches!(refused, OperationError::Refused(_)));
        for part in ["aws: web-1, gcp: nobody", "tercet role prefer primary"] {
            assert!(refused.to_string().contains(part), "{refused}");
        }
        assert_eq!(views.changed(|spec| spec.preferred = None).unwrap().preferred, None);
    }

    #[test]
    fn clouds_that_disagree_on_everything_can_be_repaired() {
        let views = views(&[("aws", true, Some("web-1")), ("gcp", false, None)]);
        let refused = views.changed(|spec| spec.preferred = None).unwrap_err();
        assert!(refused.to_string().contains("tercet role thaw primary"), "{refused}");
        let thawed = views.changed(|spec| spec.frozen = false).unwrap();
        assert_eq!((thawed.frozen, thawed.preferred), (false, None));
    }
}
