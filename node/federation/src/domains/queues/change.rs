//! The waits around a request that changes a queue: for the takeover before it, and for a second cloud's copy after it.

use super::serve::until;
use super::takeover::is_fenced;
use super::{Failed, QueueLeader, honest_clouds, refusal};
use crate::federation::Shared;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet_core::genesis::{CLOUDS, CloudSet};
use tercet_core::queues::{Done, Options, QueueName, QueueSpec, Request};
use tercet_core::records::Broken;
use tercet_core::rejection::Code;
use tokio::time::timeout;

/// How long each wait lasts. After one in vain, this cloud is alone until what it waited for has happened.
const MAX_WAIT: Duration = Duration::from_secs(3);

pub(super) const NO_CHANGE: Request = Request::Redrive { keys: Some(Vec::new()) };

pub(super) struct Change<'a> {
    pub shared: &'a Shared,
    pub leader: &'a QueueLeader,
    pub name: &'a QueueName,
    pub spec: QueueSpec,
    pub options: Options,
    /// The token under which a second cloud must store the change. There is none before rules 11, and for a target's own deliveries.
    token: Option<u64>,
    /// Whether the answer rests on this cloud alone, although it should not.
    pub is_alone: bool,
}

impl<'a> Change<'a> {
    /// Fails if this cloud is alone and may not be. A request that changes nothing then uses up no deliveries.
    pub async fn begin(
        (shared, leader): (&'a Shared, &'a QueueLeader),
        name: &'a QueueName,
        request: &Request,
        mut options: Options,
    ) -> Result<Self, Failed> {
        let (unmerged, unconfirmed) = (leader.unmerged.load(Relaxed), leader.unconfirmed.load(Relaxed));
        let (spec, token, has_merged) = shared.replica.read(|view| {
            let (queues, token) = (view.state.queues(), view.state.queues().token(name));
            options.never_alone |= !queues.may_serve_alone(name);
            let spec = queues.declaration(name).map(|it| it.spec.clone());
            Ok((spec, is_fenced(view).then_some(token), queues.has_merged(token)))
        })?;
        let spec = spec?;
        let token = token.filter(|_| request.is_for_home(&spec));
        let mut change = Self { shared, leader, name, spec, options, token, is_alone: false };
        let Some(token) = token else { return Ok(change) };
        let trusted = change.trusted();
        let is_copied = |copied: &[u64; CLOUDS]| trusted.iter().any(|cloud| copied[cloud] >= unconfirmed);
        let is_reached = is_copied(&leader.copied.borrow());
        change.is_alone = !(has_merged && is_reached);
        if change.is_alone && (options.never_alone || (is_reached && unmerged < token)) {
            let ready = async {
                let _ = leader.copied.subscribe().wait_for(is_copied).await;
                until(shared, |view| view.state.queues().has_merged(token)).await
            };
            change.is_alone = timeout(MAX_WAIT, ready).await.is_err();
        }
        if change.is_alone {
            leader.unmerged.fetch_max(token, Relaxed);
            if options.never_alone {
                let why = format!("cloud {} reaches no other cloud that can store changes of queue {name}", shared.me);
                return Err(refusal(Code::HomeUnreachable, format!("{why}; try again, or use another cloud")));
            }
        }
        Ok(change)
    }

    pub async fn apply(&self, request: Request) -> Result<Done, Failed> {
        let never_alone = self.token.is_some() && !self.is_alone;
        self.leader.request(self.name, request, Options { never_alone, ..self.options }).await
    }

    /// Waits until a second cloud has stored the change, where the rules ask for that.
    pub async fn confirm(&mut self) -> Result<(), Failed> {
        if self.token.is_some() {
            self.await_copies(self.own_pages()?, false).await?;
        }
        Ok(())
    }

    /// Has a second cloud confirm that this one is still the home, before a step that its successor could not overrule.
    pub async fn confirm_home(&mut self) -> Result<(), Failed> {
        if self.token.is_some() && self.options.never_alone && !self.spec.fans_out() {
            self.apply(NO_CHANGE).await?;
            self.confirm().await?;
        }
        Ok(())
    }

    pub fn own_pages(&self) -> Result<u64, Broken> {
        self.shared.replica.read(|view| Ok(view.state.queues().own_pages()))
    }

    /// Waits until the queue's reachable targets and a second cloud have read the journal up to `page`. With `insists`, it waits for
    /// that cloud under any rules, and even if this one is alone. Returns the clouds that have read it, including this one.
    pub async fn await_copies(&mut self, page: u64, insists: bool) -> Result<CloudSet, Failed> {
        let Self { shared, leader, name, .. } = *self;
        let token = self.token.filter(|_| insists || !self.options.no_wait);
        let needs_copy = insists || (token.is_some() && !self.is_alone);
        let genesis = &shared.directory.genesis;
        let (me, trusted) = (genesis.set([&shared.me]), self.trusted());
        let connected = if self.spec.fans_out() { honest_clouds(shared) } else { Vec::new() };
        let targets =
            genesis.set(connected.iter().filter(|it| self.spec.is_target(it) && shared.stall_of(it).is_none()));
        let holders =
            |copied: &[u64; CLOUDS]| me.union(trusted.iter().filter(|cloud| copied[*cloud] >= page).collect());
        let is_enough =
            |copied: &[u64; CLOUDS]| holders(copied).holds_all(targets) && (!needs_copy || holders(copied) != me);
        if !is_enough(&leader.copied.borrow()) {
            leader.urge(page);
            let _ = timeout(MAX_WAIT, leader.copied.subscribe().wait_for(is_enough)).await;
        }
        let held_by = holders(&leader.copied.borrow());
        let Some(token) = token else { return Ok(held_by) };
        if held_by == me && !std::mem::replace(&mut self.is_alone, true) {
            leader.unconfirmed.fetch_max(page, Relaxed);
        }
        // While the token is unchanged here, every parcel has named it.
        let why = if shared.replica.read(|view| Ok(view.state.queues().token(name)))? != token {
            format!("queue {name} moved during the request")
        } else if self.is_alone && self.options.never_alone {
            format!("no other cloud has stored the change that {} made to queue {name}", shared.me)
        } else {
            return Ok(held_by);
        };
        Err(refusal(Code::OutcomeUnknown, format!("{why}; it is safe to retry with the same ids")))
    }

    /// A convicted cloud's copy never returns, because its parcels are refused.
    fn trusted(&self) -> CloudSet {
        self.shared.directory.genesis.set(&self.shared.unconvicted_clouds())
    }
}
