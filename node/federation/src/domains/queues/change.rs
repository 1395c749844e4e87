//! The waits around a request that changes a queue: for the takeover before it, and for a second cloud's copy after it.

use super::serve::until;
use super::{Failed, QueueLeader, honest_clouds, refusal};
use crate::peers::Shared;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet_core::genesis::CloudSet;
use tercet_core::queues::{Done, Options, QueueName, QueueSpec, Request};
use tercet_core::records::Fatal;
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
    /// The token under which a second cloud must store the change. There is none for a target's own deliveries.
    token: Option<u64>,
    /// Whether the answer rests on this cloud alone, although it should not.
    pub is_alone: bool,
    /// Whether the request publishes. A cloud with a nearly full disk confirms only other requests.
    publishes: bool,
    /// The clouds whose copy counts. A convicted cloud's never returns, because its parcels are refused.
    trusted: CloudSet,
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
            Ok((spec, token, queues.has_merged(token)))
        })?;
        let spec = spec?;
        let token = request.is_for_home(&spec).then_some(token);
        let publishes = request.messages().is_some();
        let trusted = shared.directory.genesis.set(&shared.unconvicted_clouds());
        let mut change = Self { shared, leader, name, spec, options, token, is_alone: false, publishes, trusted };
        let Some(token) = token else { return Ok(change) };
        let is_reached = change.is_confirmed(unconfirmed);
        change.is_alone = !(has_merged && is_reached);
        if change.is_alone && (options.never_alone || (is_reached && unmerged < token)) {
            let ready = async {
                leader.until_stored(|| change.is_confirmed(unconfirmed)).await;
                until(shared, |view| view.state.queues().has_merged(token)).await
            };
            change.is_alone = timeout(MAX_WAIT, ready).await.is_err();
        }
        if change.is_alone {
            leader.unmerged.fetch_max(token, Relaxed);
            if options.never_alone && has_merged && !change.updated(unconfirmed).is_empty() {
                let why = format!("queue {name} cannot take more: no second cloud has disk space for a copy");
                return Err(refusal(
                    Code::QueueFull,
                    format!("{why}; consume or purge messages, or enlarge the disks"),
                ));
            }
            if options.never_alone {
                let why = format!("cloud {} reaches no other cloud that can store changes of queue {name}", shared.me);
                return Err(refusal(Code::HomeUnreachable, format!("{why}; try again, or use another cloud")));
            }
        }
        Ok(change)
    }

    pub async fn apply(&self, request: Request) -> Result<Done, Failed> {
        let never_alone = self.token.is_some() && !self.is_alone;

        // A successor drops an unconfirmed message only if the log shows that its publish could not be answered alone.
        let no_wait = self.options.no_wait || !self.options.never_alone;
        self.leader.request(self.name, request, Options { never_alone, no_wait, ..self.options }).await
    }

    /// Waits until a second cloud has stored the change, unless it is a target's own.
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

    pub fn own_pages(&self) -> Result<u64, Fatal> {
        self.shared.replica.read(|view| Ok(view.state.queues().own_pages()))
    }

    /// Waits until the queue's reachable targets and a second cloud have read the journal up to `page`. With `insists`, it waits for
    /// that cloud even if this one is alone. Returns the clouds that have read it, including this one.
    pub async fn await_copies(&mut self, page: u64, insists: bool) -> Result<CloudSet, Failed> {
        let Self { shared, leader, name, .. } = *self;
        let token = self.token.filter(|_| insists || !self.options.no_wait);
        let needs_copy = insists || (token.is_some() && !self.is_alone);
        let genesis = &shared.directory.genesis;
        let me = genesis.set([&shared.me]);
        let connected = if self.spec.fans_out() { honest_clouds(shared) } else { Vec::new() };
        let targets =
            genesis.set(connected.iter().filter(|it| self.spec.is_target(it) && shared.stall_of(it).is_none()));

        // A cloud that takes only updates may lack the message that has changed. So it is enough only if no other can do more.
        let has_copy = || {
            let updated = self.updated(page);
            let are_all_full = || !updated.is_empty() && updated.holds_all(genesis.set(&honest_clouds(shared)));
            !self.copied(page).is_empty() || (!self.publishes && are_all_full())
        };
        let is_enough = || me.union(self.holders(page)).holds_all(targets) && (!needs_copy || has_copy());
        if !is_enough() {
            leader.urge(page);
            let _ = timeout(MAX_WAIT, leader.until_stored(is_enough)).await;
        }

        let held_by = me.union(self.holders(page));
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

    fn is_confirmed(&self, page: u64) -> bool {
        !self.holders(page).is_empty()
    }

    /// The other clouds that have stored what this request needs of the journal up to `page`.
    fn holders(&self, page: u64) -> CloudSet {
        if self.publishes { self.copied(page) } else { self.copied(page).union(self.updated(page)) }
    }

    fn copied(&self, page: u64) -> CloudSet {
        let copied = *self.leader.copied.borrow();
        self.trusted.iter().filter(|cloud| copied[*cloud] >= page).collect()
    }

    fn updated(&self, page: u64) -> CloudSet {
        let updated = *self.leader.updated.borrow();
        self.trusted.iter().filter(|cloud| updated[*cloud] >= page.max(1)).collect()
    }
}
