//! What one correct cloud fetches from another: `tercetd`'s federation without its transport. The liar is taken to keep
//! its connections open, so its log is relayed only where a node would relay it even then.

use crate::cloud::{Cloud, ingest};
use crate::ordering;
use std::collections::BTreeSet;
use tercet_core::command::Command;
use tercet_core::epochs;
use tercet_core::evidence::{self, Evidence, Statement};
use tercet_core::ids::{CloudId, EpochId, Tag};
use tercet_core::records::Fatal;
use tercet_core::register::{self, driver::Input};
use tercet_core::rules::KEPT_CHECKPOINTS_SINCE;
use tercet_core::state::MAX_TESTIMONY;
use tercet_core::transparency::SignedNote;

impl Cloud {
    /// Takes what a connection brings at once: the switch, keys, evidence, the other cloud's own log, and its message
    /// about the register.
    pub fn read(&mut self, from: &mut Cloud) -> Result<(), Fatal> {
        let rules = from.rules()?;
        if rules > self.rules()? {
            self.apply(Command::Register(register::Command::Learn { rules }))?;
        }
        self.take_keys(from.id(), from.state.trusted_keys(), from.approval.as_ref())?;
        for id in from.state.evidence_ids() {
            if !self.state.has_evidence(id) {
                self.accuse(from.state.find_evidence(&from.records, id)?)?;
            }
        }

        if let Some(note) = from.note() {
            let (cloud, epoch) = (from.id(), note.body.origin.epoch);
            if self.state.epoch_to_pull(&self.records, cloud, cloud)? == Some(epoch) {
                self.pull(from, cloud, &epoch, &note)?;
            }
        }
        self.read_message(from)
    }

    fn read_message(&mut self, from: &mut Cloud) -> Result<(), Fatal> {
        from.work()?;
        let Some(message) = from.state.register().message(&from.state, &from.records)? else { return self.work() };
        self.take_message(from.id(), &message)?;

        let fetched = ordering::fetch((&self.state, &self.records), (&from.state, &from.records), &message)?;
        let listed = (!fetched.listed.is_empty()).then_some(Input::Listed(fetched.listed));
        for input in fetched.inputs.into_iter().chain(listed) {
            self.offer(self.order(input))?;
        }
        self.take_bodies(from.id(), fetched.announced)?;
        self.work()
    }

    /// Reads a log up to a checkpoint. Returns whether it fits the mirror.
    pub fn pull(&mut self, from: &Cloud, cloud: &CloudId, epoch: &EpochId, note: &SignedNote) -> Result<bool, Fatal> {
        while self.state.note_in(cloud, epoch) != Some(note) {
            let Some(have) = self.state.log_size(cloud, epoch) else { break };
            let Some(chunk) = from.state.log_chunk(&from.records, cloud, have, note)? else { break };
            if !self.take_chunk(from.id(), chunk)? {
                return Ok(false);
            }
            if self.state.log_size(cloud, epoch).is_none_or(|size| size == have || size == note.body.size) {
                break;
            }
        }
        Ok(true)
    }

    /// Asks for what a node asks for after a pause: the log and checkpoints of `third`, testimony, and the bodies
    /// with these `tags`.
    pub fn repair(&mut self, from: &Cloud, third: &CloudId, tags: &[Tag]) -> Result<(), Fatal> {
        let me = self.id().clone();
        if let Some(epoch) = self.state.lost_epoch(&self.records)? {
            self.relay(from, &me, &epoch)?;
        }
        let is_wanted =
            self.state.is_behind(third, from.id()) || self.state.unfinished_past(&self.records, third)?.is_some();
        let epoch = self.state.epoch_to_pull(&self.records, third, from.id())?.filter(|_| is_wanted);
        let fits = epoch.map_or(Ok(true), |epoch| self.relay(from, third, &epoch))?;
        let is_disputed = self.state.disputes().iter().any(|it| it.cloud == *third && it.by == *from.id());
        if (!fits || is_disputed) && !self.state.is_frozen(third) {
            let evidence = fork(self, from, third)?;
            self.accuse(evidence)?;
        }

        let lags = self.state.coverage(third, from.id()).iter().any(|(size, covered)| covered < size);
        if lags && self.state.may_vote() && !self.state.is_frozen(third) {
            if self.state.has_unverified_audit(third) && self.rules()? >= KEPT_CHECKPOINTS_SINCE {
                from.state.stray_notes().into_iter().try_for_each(|chunk| self.take_note(chunk.note))?;
            }
            let note = from.state.note(third).filter(|note| self.state.is_news(third, note));
            note.map_or(Ok(()), |note| self.take_note(note.clone()))?;
        }
        self.fetch_retired(from)?;
        self.fetch_testimony(from)?;

        self.take_bodies(from.id(), from.state.bodies(&from.records, tags)?)?;
        if self.state.has_backlog() {
            self.apply(ingest(Vec::new(), Vec::new()))?;
        }
        Ok(())
    }

    /// The missing bodies to ask each of the `connected` clouds for now.
    pub fn due_bodies(&mut self, connected: &[CloudId]) -> Result<Vec<BTreeSet<Tag>>, Fatal> {
        let wanted = BTreeSet::from_iter(self.state.missing_bodies(usize::MAX));
        self.requests.update(&wanted, self.state.register().head().results.height);
        Ok(self.requests.take_due(connected, self.now))
    }

    fn relay(&mut self, from: &Cloud, cloud: &CloudId, epoch: &EpochId) -> Result<bool, Fatal> {
        let mut fits = true;
        for note in
            from.state.note_in(cloud, epoch).into_iter().chain(&from.state.tail_note(&from.records, cloud, epoch)?)
        {
            fits = fits && self.pull(from, cloud, epoch, note)?;
        }
        Ok(fits)
    }

    fn fetch_retired(&mut self, from: &Cloud) -> Result<(), Fatal> {
        for head in self.state.lacking_heads(&self.records)? {
            for cursor in self.state.cursors_of(&head) {
                let Some(chunk) = from.state.retired_chunk(&from.records, &head, cursor)? else { break };
                let is_last = cursor + chunk.leaves.len() as u64 == head.size;
                if self.offer(Command::Epochs(epochs::Command::StoreRetired(Box::new(chunk))))?.is_some() {
                    let mut notes = from.state.notes_in(&head.epoch).filter(|_| is_last);
                    notes.try_for_each(|note| self.take_note(note.clone()))?;
                    break;
                }
            }
        }
        Ok(())
    }

    fn fetch_testimony(&mut self, from: &Cloud) -> Result<(), Fatal> {
        let wanted = self.state.wanted_testimony(MAX_TESTIMONY);
        let has_liar = !self.state.evidence_ids().is_empty() || self.state.has_retired();
        if (wanted.is_empty() && !has_liar) || self.state.is_flagged(from.id()) {
            return Ok(());
        }
        for statement in from.state.testimony(&from.records, &wanted)? {
            self.take_testimony(from.id(), statement)?;
        }
        from.state.stray_notes().into_iter().try_for_each(|chunk| self.take_note(chunk.note))
    }

    pub fn take_testimony(&mut self, from: &CloudId, statement: Statement) -> Result<(), Fatal> {
        if self.state.takes_testimony(&self.records, from, &statement)? && self.verifies(&statement.note) {
            self.offer(Command::Evidence(evidence::Command::Testify(Box::new(statement))))?;
        }
        Ok(())
    }

    pub fn accuse(&mut self, evidence: Option<Evidence>) -> Result<(), Fatal> {
        let accuse = |evidence| self.offer(Command::Evidence(evidence::Command::Accuse(Box::new(evidence)))).map(drop);
        evidence.map_or(Ok(()), accuse)
    }
}

/// The proof that two clouds hold different leaves of one log.
fn fork(one: &mut Cloud, other: &Cloud, log: &CloudId) -> Result<Option<Evidence>, Fatal> {
    let longest = |at: &Cloud| at.state.longest_note(&at.records, log);
    let Some((ours, theirs)) = longest(one)?.zip(longest(other)?) else { return Ok(None) };
    if ours.body.origin != theirs.body.origin || !one.verifies(&theirs) {
        return Ok(None);
    }
    for index in 0..ours.body.size.min(theirs.body.size) {
        let leaf = |at: &Cloud| at.state.leaf(&at.records, log, index);
        let Some((here, there)) = leaf(one)?.zip(leaf(other)?).filter(|(here, there)| here != there) else { continue };
        let prove = |at: &Cloud, note: SignedNote, leaf| {
            let proof = at.state.proof(&at.records, log, index, note.body.size)?;
            Ok::<_, Fatal>(proof.map(|proof| Statement { note, index, leaf, proof }))
        };
        let both = prove(one, ours, here)?.zip(prove(other, theirs, there)?);
        return Ok(both.map(|(here, there)| Evidence::fork_at_index(here, there)));
    }
    Ok(None)
}
