//! Advances the register: executes the blocks that came into force, and rolls back the blocks of a fork that a
//! Byzantine cloud caused.

use super::apply::{Head, Register, content, has_secrets, has_terms, named_secrets};
use super::change::{self, Change};
use super::execute::{Context, Listed, execute};
use super::link::{Block, Place, Results};
use super::objects::{LINKS, OBJECTS, OUTCOMES, Outcome, UNDO, Undo, key, key_of_link};
use super::{
    CHANGES, Changed, Effect, Fact, Kinds, RULES, SECRETS, SYSTEM, change_age, expiry, motion, rules, secret_values,
};
use crate::base::declared::{Declarer, ObjectId};
use crate::base::records::{Fatal, Records, RecordsMut, Row};
use crate::base::rejection::reply;
use crate::base::time::Millis;
use crate::base::wire::{Writer, domain};
use crate::domains::tenants::SeedSpec;
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;
use std::sync::Arc;

/// Once one Raft command has executed this many changes of the register, it starts no further block. Later commands
/// execute the remaining blocks.
const PAGE: usize = 4_096;
/// The number of executed blocks for which the hash of the execution results is kept, to compare it with the hash that
/// other clouds put into their blocks.
const MAX_RECENT: usize = 64;

/// Wraps the key-value store and saves the previous value of each row that is written, so that a block can be rolled
/// back.
struct UndoLog<'a> {
    records: &'a mut dyn RecordsMut,
    before: Vec<Row>,
    failed: Option<Fatal>,
}

impl Records for UndoLog<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.records.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        self.records.scan(from, to, limit)
    }
}

impl RecordsMut for UndoLog<'_> {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        match self.records.get(&key) {
            Ok(before) => self.before.push((key.clone(), before.unwrap_or_default())),
            Err(broken) => self.failed = Some(broken),
        }
        self.records.put(key, value);
    }
}

impl Register {
    /// Makes `best` the last executed block: rolls back the executed blocks that are not its ancestors, then executes
    /// the blocks up to it.
    pub(super) fn go_to(
        &mut self,
        tx: &mut Tx<'_>,
        best: Place,
        kinds: &dyn Kinds,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<(), Fatal> {
        // Walk back from `best`, the highest block in force, and from the last executed block to their common ancestor.
        let mut ahead = Vec::new();
        let mut back = 0;
        let mut at = best;
        let mut mine = self.head().place;
        let height = |place: Place| -> Result<u64, Fatal> {
            Ok(LINKS.get(tx.records, &key_of_link(&place))?.map_or(0, |written| written.link.height))
        };
        while at != mine {
            let there = height(at)?;
            let here = height(mine)?;
            if there >= here {
                let Some(written) = LINKS.get(tx.records, &key_of_link(&at))? else { return Ok(()) };
                ahead.push(at);
                at = written.link.parent;
            }
            if here >= there {
                let written = LINKS.get(tx.records, &key_of_link(&mine))?;
                mine = written.ok_or_else(|| Fatal("a link that was executed is gone".into()))?.link.parent;
                back += 1;
            }
        }

        // Executed blocks above that ancestor have lost a fork.
        if back > 0 {
            let kept = self.head().results.height.saturating_sub(back);
            // A sealed block is never rolled back, and its undo record is gone. A fork below a sealed block arises
            // only after two clouds lost their state, and execution then stops.
            if kept < self.sealed {
                self.work.stopped = Some(format!(
                    "the other clouds continue from link {kept}, but every cloud had seen link {}; replace a cloud that is \
                     convicted or gone (docs/operate/replacing.md), and then renew cloud {} (docs/operate/troubleshoot.md)",
                    self.sealed, tx.ledger.me
                ));
                return Ok(());
            }

            for _ in 0..back {
                self.roll_back(tx, kinds, changed)?;
            }

            self.work.has_rolled_back = true;
            facts.tell(Fact::ListTurned { height: self.head().results.height });
        }

        // Execute forwards. A block that must wait holds up all later ones, because every cloud needs the same order.
        let mut done = 0;
        for place in ahead.into_iter().rev() {
            let written = LINKS.get(tx.records, &key_of_link(&place))?;
            let Some(link) = written.map(|written| written.link).filter(|_| done < PAGE) else {
                self.work.is_behind = true;
                return Ok(());
            };
            if !self.may_execute(tx, kinds, &link)? {
                return Ok(());
            }

            done += link.changes.len();
            self.execute(tx, place, &link, kinds, facts, changed)?;
        }

        Ok(())
    }

    /// Whether this cloud can execute a block now. The cloud stops at an unknown version of the register rules, or if
    /// the block's hash of earlier execution results differs from its own, because its
    /// objects would otherwise diverge from the other clouds'.
    fn may_execute(&mut self, tx: &Tx<'_>, kinds: &dyn Kinds, link: &Block) -> Result<bool, Fatal> {
        self.work.stopped = match self.agrees(link) {
            _ if link.rules > RULES => {
                Some(format!("link {} needs rules {}, this program knows {RULES}: upgrade it", link.height, link.rules))
            }
            Some(false) => Some(format!(
                "the results up to link {} differ from those of the other clouds; check that all nodes run the same version",
                link.results.height
            )),
            _ => None,
        };

        Ok(self.work.stopped.is_none()
            && link.rules <= rules::learnt(tx.records)?
            && self.is_whole(tx, kinds, link, true)?)
    }

    /// Whether the hash of execution results in a block matches this cloud's hash at the same height. Returns `None` if
    /// this cloud has not executed that height yet, and `true` if the height is too old to compare.
    pub(super) fn agrees(&self, link: &Block) -> Option<bool> {
        if link.results.height > self.head().results.height {
            return None;
        }
        let known = self.recent.iter().find(|head| head.results.height == link.results.height);
        Some(known.is_none_or(|head| head.results == link.results))
    }

    /// Whether this cloud holds all of a block's changes, and their secrets. If the block `is_in_force`, the votes for
    /// its proposals need not be known here, because an honest cloud has checked them. Only `legacy/` asks about others.
    pub(super) fn is_whole(
        &self,
        tx: &Tx<'_>,
        kinds: &dyn Kinds,
        link: &Block,
        is_in_force: bool,
    ) -> Result<bool, Fatal> {
        for change in &link.changes {
            let waiting = self.waiting.get(change);

            // A change that does not wait here must have been executed, be a proposal that this cloud holds and a
            // quorum has voted for, or have expired here. Any other is missing.
            if !self.waits(tx.records, change)? {
                if OUTCOMES.get(tx.records, &change.0)?.is_some()
                    || ((is_in_force || motion::has_quorum(tx, change)?) && motion::held(tx, change)?.is_some())
                {
                    continue;
                }
                if !expiry::has_expired(tx, change)? {
                    return Ok(false);
                }
            }

            // A voter must hold the secret values that the change names. Execution does not wait for them.
            if !is_in_force && !secret_values::are_held(tx, change, link.rules)? {
                return Ok(false);
            }

            // Under the block's older register rules, some of the change's objects may be unknown, and the secrets that
            // they refer to are not required. Older versions of Tercet vote without those secrets, so this version must
            // not wait for them either.
            if !waiting.map_or(Ok(false), |waiting| has_secrets(tx, &waiting.secrets))?
                && !has_secrets(tx, &named_secrets(tx, kinds, change, rules::of_link(tx.records, link.rules)?)?)?
            {
                return Ok(false);
            }
        }

        Ok(true)
    }

    /// Executes one block, which becomes the head, and keeps what is needed to roll it back.
    fn execute(
        &mut self,
        tx: &mut Tx<'_>,
        place: Place,
        link: &Block,
        kinds: &dyn Kinds,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<(), Fatal> {
        // A change is executed at most once, even if several blocks list it. `may_execute` has checked that the others
        // are here.
        let mut changes = Vec::with_capacity(link.changes.len());
        for hash in &link.changes {
            if OUTCOMES.get(tx.records, &hash.0)?.is_some() {
                continue;
            }
            let found = content(tx, SYSTEM, &change::key(CHANGES, hash), None)?;
            let change = match found {
                Some((content, _)) => Change::read(&content).ok().map(|change| Listed::Change(change.into())),
                None => motion::held(tx, hash)?.map(Listed::Motion),
            };
            changes.push((*hash, change.ok_or_else(|| Fatal(format!("change {hash} was here and is gone")))?));
        }

        // Every write of the execution goes through the undo log, because a fork can roll the block back until it is
        // sealed.
        let before = self.head();
        let executed = changes.iter().map(|(hash, _)| *hash).collect();
        let mut results = Writer::new(domain::RESULTS).raw(&before.results.hash.0).raw(&place.link.0);
        let mut undo_log = UndoLog { records: &mut *tx.records, before: Vec::new(), failed: None };
        let rules = rules::enter(&mut undo_log, kinds, link.rules)?;
        change_age::note(&mut undo_log, link, rules)?;

        let mut carried_out = Vec::new();
        for (hash, change) in changes {
            let genesis = &tx.ledger.genesis;
            let result =
                reply(execute(&mut undo_log, &change, &Context { kinds, genesis, link, rules, change: hash }))?;

            // The results hash covers each written object, or the code of the refusal. Later blocks name it, so a cloud
            // that computed something else stops.
            results = results.raw(&hash.0);
            match &result {
                Ok(ids) => {
                    for id in ids {
                        let object = OBJECTS.get(&undo_log, &key(id))?.ok_or_else(|| Fatal(format!("{id} is gone")))?;
                        results = results.raw(&object.hash(id).0);
                    }
                    carried_out.extend(matches!(change, Listed::Motion(_)).then_some(hash));
                    let why: Arc<str> = change.why().into();
                    changed.extend(ids.iter().map(|id| (id.clone(), why.clone())));
                }
                Err(refusal) => results = results.lp(refusal.code().as_str().as_bytes()),
            }

            facts.tell(Fact::ChangeDone { change: hash, height: link.height, refused: result.is_err() });
            let outcome = Outcome { place, height: link.height, time: link.time, result };
            OUTCOMES.put(&mut undo_log, &hash.0, &outcome);
            self.work.has_executed = true;
        }

        // `put` cannot return an error, so a failed read of a previous value shows only here.
        if let Some(broken) = undo_log.failed {
            return Err(broken);
        }
        let undo = Undo { before, rows: undo_log.before, changes: executed };
        UNDO.put(tx.records, &link.height.to_be_bytes(), &undo);

        // An executed proposal may still need this cloud's vote to get its certificate.
        undo.changes.iter().try_for_each(|change| self.stop_waiting(tx, change))?;
        if !self.is_far_behind() {
            carried_out.iter().try_for_each(|id| motion::make_final(tx, id))?;
        }

        if self.recent.len() == MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(Head { place, results: Results { hash: results.hash(), height: link.height } });
        Ok(())
    }

    /// Rolls back the last executed block, and queues its changes again.
    fn roll_back(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, changed: &mut Changed) -> Result<(), Fatal> {
        let height = self.head().results.height;
        let undo = UNDO.get(tx.records, &height.to_be_bytes())?;
        let undo = undo.ok_or_else(|| Fatal(format!("link {height} contradicts one that every cloud had seen")))?;

        // The outcomes name the objects that change back. They must be read first, because the undo record deletes
        // them.
        for change in &undo.changes {
            let outcome = OUTCOMES.get(tx.records, &change.0)?;
            let ids = outcome.into_iter().filter_map(|outcome| outcome.result.ok()).flatten();
            changed.extend(ids.map(|id| (id, Arc::default())));
        }

        // In reverse, so that a row which was written twice gets its oldest value.
        for (key, before) in undo.rows.into_iter().rev() {
            tx.records.put(key, before);
        }
        UNDO.remove(tx.records, &height.to_be_bytes());

        self.recent.pop_back();
        if self.recent.is_empty() && undo.before != Head::default() {
            self.recent.push_back(undo.before);
        }

        // The changes of an abandoned block go into a later block.
        for change in undo.changes {
            self.take_change(tx, kinds, &change::key(CHANGES, &change))?;
            self.take_motion(tx, change)?;

            // They count as the oldest, or a faulty cloud could restart every wait with a rollback.
            if let Some(waiting) = self.waiting.get_mut(&change)
                && has_terms(tx.records)?
            {
                waiting.since = Millis(0);
            }
        }
        Ok(())
    }

    /// Marks the register as sealed up to this height. Sealed blocks are never rolled back, so their undo records
    /// are deleted.
    pub(super) fn seal(&mut self, tx: &mut Tx<'_>, sealed: u64) {
        for height in self.sealed + 1..=sealed {
            UNDO.remove(tx.records, &height.to_be_bytes());
        }
        self.sealed = self.sealed.max(sealed);
    }
}

/// Builds the notification for the domain (such as queues or roles) that owns a changed object, and emits
/// `Fact::ObjectChanged`.
pub(super) fn effect(
    tx: &Tx<'_>,
    kinds: &dyn Kinds,
    facts: &mut dyn Facts<Fact>,
    id: ObjectId,
    why: &str,
) -> Result<Effect, Fatal> {
    let object = OBJECTS.get(tx.records, &key(&id))?;
    let by = object.as_ref().map_or_else(Declarer::default, |object| Declarer {
        account: object.by.as_ref().map(ToString::to_string),
        at: object.time,
        why: why.to_owned(),
    });

    let written_by = object.as_ref().map(|object| object.change.0);
    let spec = object.and_then(|object| object.spec);
    let mut needs = spec.as_ref().and_then(|spec| kinds.needs(&id, spec).ok()).unwrap_or_default();

    // A tenant without a secret of its own gets the seed instead.
    let derives = needs.objects.contains(&SeedSpec::id());
    if derives {
        let seed = super::spec::<SeedSpec>(tx.records, &SeedSpec::id())?;
        needs.secrets.push(seed.ok_or_else(|| Fatal(format!("{id} needs a seed that is gone")))?.secret);
    }

    // `is_whole` lets no block be executed without its secrets, so a missing one is a broken invariant.
    let mut secrets = Vec::with_capacity(needs.secrets.len());
    for named in &needs.secrets {
        let found = content(tx, SYSTEM, &change::key(SECRETS, named), None)?;
        let secret = found.and_then(|(content, _)| change::read_secret(&content).ok());
        secrets.push(secret.ok_or_else(|| Fatal(format!("{id} names a secret that is not here")))?);
    }
    if derives && mutant!(SecretPerCreation) {
        secrets = Vec::from_iter(written_by);
    }

    // A deleted object has no spec, so its tenant is taken from its name. The tenant's watchers then see deletions too.
    let tenant = needs.tenant.or_else(|| id.in_tenant().ok().map(|(tenant, _)| tenant));
    facts.tell(Fact::ObjectChanged { tenant, kind: id.kind.clone(), name: id.name.clone() });
    Ok(Effect { id, spec, secrets, by })
}
