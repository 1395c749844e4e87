//! Applies client requests at the cloud that is responsible for them. Consumers' requests are in `receive.rs`, and purges in `purge.rs`.

use super::MAX_BATCH;
use super::declared::{Declaration, Guarantee, QueueSpec};
use super::index::{Held, Stage};
use super::message::{GROUP, Key, Terms};
use super::request::{Done, Options, Request, Settlement, Signed, lease_within_limits};
use super::work::Work;
use crate::base::consent::{BatchTree, TenantSignature};
use crate::base::content::Content;
use crate::base::ids::Hash;
use crate::base::quote::shown;
use crate::base::rejection::{Answer, Code, Rejection, refuse, reply};
use crate::base::time::WallMillis;
use std::collections::BTreeMap;

/// The maximum number of a `global-quorum` queue's messages that wait at once for their events to become FINAL. More
/// would only cause each other to time out.
const MAX_VOTING: usize = 8_192;

impl Work<'_, '_> {
    pub fn serve(
        &mut self,
        declared: &Declaration,
        at: WallMillis,
        request: &Request,
        options: &Options,
    ) -> Answer<Done> {
        let spec = &declared.spec;
        self.pass_time(MAX_BATCH)?;
        request.expect_one_batch()?;
        self.needs_page |=
            self.stamp.is_some() && request.is_for_home(spec) && !matches!(request, Request::Receive { .. });
        match request {
            Request::Publish { messages, timeout_ms, .. } | Request::PublishSalted { messages, timeout_ms, .. } => {
                let timeout_ms = timeout_ms.unwrap_or_else(|| self.line.timeout_ms(spec));
                within("milliseconds for a quorum", timeout_ms, QueueSpec::MAX_TIMEOUT_MS)?;
                let hashes: Vec<Hash> = messages.iter().map(Content::hash).collect();
                let expand = |(key, bytes, salt): Signed| BatchTree::new(&hashes, salt.as_ref()).signatures(key, bytes);
                let signatures = request.signed().into_iter().flat_map(expand);
                let (mut signatures, mut full) = (signatures.fuse(), BTreeMap::new());
                // Targets deliver without the home, and a quorum outlives it, so such messages are never dropped.
                let mark = self.never_alone_mark(options).filter(|_| spec.guarantee == Guarantee::AtLeastOnce);
                let each = messages.iter().zip(&hashes).map(|(message, hash)| {
                    let event = (signatures.next(), at, timeout_ms);
                    // Once a message of a group is refused for lack of room, refuse the rest of that group too.
                    // Otherwise a smaller message could overtake it and break FIFO order.
                    let group = message.attributes.iter().find(|(name, _)| name == GROUP);
                    if let Some(refused) = group.and_then(|group| full.get(group)) {
                        return Ok(Err(Rejection::clone(refused)));
                    }
                    let result = reply(self.publish(spec, message, *hash, event, mark))?;
                    full.extend(group.zip(result.clone().err().filter(|refused| refused.code().retryable())));
                    Ok(result)
                });
                Ok(Done::Published(each.collect::<Answer<_>>()?))
            }
            Request::Receive { max, lease_ms } => {
                self.receive(declared, *max, lease_within_limits(lease_ms.unwrap_or(spec.lease_ms))?, options)
            }
            Request::Settle { receipts, settlement } => {
                let each = receipts.iter().map(|receipt| match settlement {
                    Settlement::Acknowledge if options.any_receipt => reply(self.delete(declared, receipt)),
                    _ => reply(self.settle(declared, receipt, *settlement)),
                });
                Ok(Done::Settled(each.collect::<Result<_, _>>()?))
            }
            Request::Redrive { keys } => Ok(self.redrive(keys.as_deref())),
            Request::Purge { dead: true } => Ok(self.purge_dead(options)?),
            Request::Purge { dead: false } => Ok(self.purge(options)?),
        }
    }

    /// Publishes one message. Returns `false` if it is a duplicate.
    fn publish(
        &mut self,
        spec: &QueueSpec,
        message: &Content,
        hash: Hash,
        (signature, at, timeout_ms): (Option<TenantSignature>, WallMillis, u64),
        mark: Option<u64>,
    ) -> Answer<bool> {
        let terms = self.name.terms(message).map_err(Rejection::InvalidContent)?;
        let key = Key::of(message.key.id());
        self.confirm_again(key, mark);
        match self.known(key)?.filter(|(stage, _)| !(mutant!(QueueRepeatsAreNew) && *stage == Stage::Acknowledged)) {
            Some((_, first)) if first == hash => {
                self.stamp_again(key);
                return Ok(false);
            }
            Some(_) => {
                let detail = format!(
                    "id {} is already used by a different message in queue {}; use a new id",
                    shown(message.key.id()),
                    self.name
                );
                return refuse(Code::IdReuse, detail);
            }
            None => self.expect_no_original(&terms)?,
        }
        let life_ms = terms.ttl_ms.or(spec.ttl_ms).or(spec.former_ttl_ms().filter(|_| !self.has_rules_13));
        if let Some(life_ms) = life_ms.filter(|life_ms| *life_ms <= terms.delay_ms) {
            let why = format!("the message would expire after {life_ms} ms, before its delay ends; use a longer ttl");
            return Err(Rejection::InvalidContent(why).into());
        }
        let mut held = self.draft(key, hash, message, &terms)?;
        if self.is_upgraded {
            self.expect_fit(spec, &held)?;
        }
        self.expect_room(spec, &held)?;
        held.targets = spec.targets_in(self.tx.ledger.genesis());
        held.expires = life_ms.map(|ms| self.after(ms));
        held.never_alone = mark;
        let needs_quorum = spec.guarantee == Guarantee::GlobalQuorum;
        held.has_quorum = needs_quorum && self.submit(message, hash, signature, at)?;
        self.admit(&mut held, message);
        self.stamp_place(&mut held);
        if needs_quorum && !held.has_quorum {
            held.until = Some(self.after(timeout_ms));
            self.keep(held);
        } else {
            self.news.push(key);
            self.place(held);
            self.end_wait_if_hopeless(key)?;
        }
        Ok(true)
    }

    /// Refuses a message that the queue has accepted under one of its aliases. Only the home can tell, because a request that its
    /// publisher has given up may arrive after its retry.
    fn expect_no_original(&self, terms: &Terms<'_>) -> Answer {
        for alias in terms.aliases.iter().filter(|_| self.has_rules_13) {
            let stage = self.known(Key::of(alias))?.map(|(stage, _)| stage);
            if stage.is_some_and(|stage| !matches!(stage, Stage::Purged | Stage::TimeoutExceeded)) {
                return refuse(Code::IdReuse, format!("queue {} has this message as {}", self.name, shown(alias)));
            }
        }
        Ok(())
    }

    /// Refuses a message that would not fit even if consumers emptied the queue. Retrying it would only block those behind it.
    fn expect_fit(&self, spec: &QueueSpec, new: &Held) -> Answer {
        let lacks_cause = new.after.iter().any(|cause| self.line.find(*cause).is_none());
        let why = if new.bytes > spec.max_bytes {
            format!("it has {} bytes, and max_bytes is {}; raise that or send less", new.bytes, spec.max_bytes)
        } else if lacks_cause && (new.bytes > spec.max_bytes / 2 || spec.max_messages / 2 == 0) {
            "messages that wait for others may use only half of max_bytes and max_messages; \
             raise those, or publish the messages in `after` first"
                .to_owned()
        } else {
            return Ok(());
        };
        refuse(Code::TooLarge, format!("the message cannot fit into queue {}: {why}", self.name))
    }

    /// Refuses a message if the queue is full. Messages that wait for others (named in `after`) may fill only half of
    /// the queue, so that the messages they wait for still find room.
    fn expect_room(&self, spec: &QueueSpec, new: &Held) -> Answer {
        let (line, waits) = (&self.line, !new.after.is_empty());
        let (waiting, voting) = (line.at(Stage::Waiting).len() as u64, line.at(Stage::Voting).len() as u64);
        for (applies, then, most, what) in [
            (true, line.held.len() as u64 + 1, spec.max_messages, "messages, including dead letters (max_messages)"),
            (true, line.bytes + new.bytes, spec.max_bytes, "bytes, including dead letters (max_bytes)"),
            (waits, waiting + 1, spec.max_messages / 2, "messages that wait for others (half of max_messages)"),
            (
                waits,
                line.waiting_bytes + new.bytes,
                spec.max_bytes / 2,
                "bytes of messages that wait for others (half of max_bytes)",
            ),
            (true, voting + 1, MAX_VOTING as u64, "messages that wait for their quorum"),
        ] {
            if applies && then > most {
                let detail = format!("queue {} is full: it holds at most {most} {what}; retry later", self.name);
                return refuse(Code::QueueFull, detail);
            }
        }
        Ok(())
    }

    /// Completes a message in this cloud. A message that each target cloud must deliver stays until the other targets
    /// have completed it too.
    pub(super) fn finish(&mut self, seq: u64, stage: Stage) {
        let mut held = self.line.remove(seq);
        if held.targets.is_empty() {
            return self.end(&held, stage);
        }
        held.done = held.done.with(self.me);
        self.news.push(held.key);
        self.place(held);
    }

    fn redrive(&mut self, keys: Option<&[Key]>) -> Done {
        let oldest = self.line.at(Stage::Dead).iter().take(MAX_BATCH).map(|seq| self.line.held[seq].key);
        let keys = keys.map_or_else(|| oldest.collect(), <[Key]>::to_vec);
        let mut count = 0;
        for key in keys {
            let Some(dead) = self.line.find(key).filter(|held| held.stage == Stage::Dead) else { continue };
            let (seq, turns) = (dead.seq, dead.turns.wrapping_add(1));
            let mut held = self.line.remove(seq);
            self.turn(&mut held, turns);
            self.stamp_place(&mut held);
            if !self.stamp(&mut held) {
                self.news.push(key);
            }
            self.place(held);
            count += 1;
        }
        Done::Moved { count, left: self.line.at(Stage::Dead).len() as u64 }
    }
}

impl Request {
    /// Whether the queue's home serves it. Each target serves its own consumers and dead letters.
    #[doc(hidden)]
    pub fn is_for_home(&self, spec: &QueueSpec) -> bool {
        !spec.fans_out() || self.messages().is_some() || *self == Self::Purge { dead: false }
    }

    /// Refuses a request with more than [`MAX_BATCH`] items.
    pub fn expect_one_batch(&self) -> Result<(), Rejection> {
        let (what, count) = match self {
            Self::Publish { messages, .. } | Self::PublishSalted { messages, .. } => {
                ("messages in a request", messages.len())
            }
            Self::Settle { receipts, .. } => ("receipts in a request", receipts.len()),
            Self::Redrive { keys } => ("ids in a request", keys.as_ref().map_or(0, Vec::len)),
            Self::Receive { .. } | Self::Purge { .. } => return Ok(()),
        };
        within(what, count as u64, MAX_BATCH as u64)
    }
}

pub(super) fn within(what: &str, count: u64, most: u64) -> Result<(), Rejection> {
    if count <= most {
        Ok(())
    } else {
        Err(Rejection::InvalidContent(format!("the limit is {most} {what}, but the request has {count}")))
    }
}
