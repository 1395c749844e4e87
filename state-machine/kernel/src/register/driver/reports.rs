//! The statements that enter and leave a cloud: which of a peer's count, and which of its own it signs and sends.

use super::{era, me};
use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::opening::MAX_NODES_PER_CLOUD;
use crate::base::records::{Fatal, Records};
use crate::base::roots::Roots;
use crate::base::signer_set::SignerSet;
use crate::finality::evidence::{self, Evidence};
use crate::finality::ledger::{Ledger, Tx};
use crate::ordering::{Era, MAX_STATEMENTS, Orderer, Rank, Report, Signed, Statement};
use crate::register::{MAX_CHANGES, Register};
use serde::{Deserialize, Serialize};

/// What a cloud sends to each peer whenever it changes, and on each new connection (rule 8).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub report: Report,
    /// One block's worth of the oldest items that wait at the sender.
    pub waiting: Vec<Hash>,
}

/// What a cloud needs to judge one peer's reports. It borrows nothing, so signatures are verified without a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    peer: usize,
    is_convicted: bool,
    roots: Roots,
    era: Era,
    /// Each cloud's current epoch, and the serial of the latest signer set that it is known to use.
    keys: [Option<(EpochId, u32)>; CLOUDS],
    /// The peer's last admitted report, and this cloud's own statements and proofs.
    last: Report,
    relayed: Vec<Signed>,
}

/// The highest `Enter`, offer and accept that this cloud has signed in its epoch. It sends a statement only after it
/// has recorded it here, so a peer that holds a higher one shows that this state is an old copy.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct SignedRanks([Option<Rank>; 3]);

impl SignedRanks {
    pub fn note(&mut self, statement: &Statement) {
        if let Some((kind, rank)) = Self::place(statement) {
            self.0[kind] = self.0[kind].max(Some(rank));
        }
    }

    fn covers(&self, statement: &Statement) -> bool {
        Self::place(statement).is_none_or(|(kind, rank)| Some(rank) <= self.0[kind])
    }

    /// A complaint binds a cloud to nothing, so it may forget one.
    fn place(statement: &Statement) -> Option<(usize, Rank)> {
        match *statement {
            Statement::Enter { term, .. } => Some((0, Rank::Term { term, height: 0 })),
            Statement::Offer(block) => Some((1, block.rank)),
            Statement::Accept(block) => Some((2, block.rank)),
            Statement::Complain(_) => None,
        }
    }
}

impl Message {
    /// Whether no list is longer than a correct cloud makes it.
    pub fn is_bounded(&self) -> bool {
        let Report { statements, offer } = &self.report;
        statements.len() <= MAX_STATEMENTS
            && statements.iter().all(Signed::is_bounded)
            && offer.as_ref().is_none_or(|offer| offer.items.len() <= MAX_CHANGES)
            && self.waiting.len() <= MAX_CHANGES
    }

    /// The items that the sender offers or waits for.
    pub fn announced(&self) -> Vec<Hash> {
        let mut items =
            Vec::from_iter(self.report.offer.iter().flat_map(|offer| &offer.items).chain(&self.waiting).copied());
        items.sort_unstable();
        items.dedup();
        items
    }
}

impl Signed {
    /// Whether it has no more keys and signatures than a cloud has nodes.
    pub fn is_bounded(&self) -> bool {
        self.signers.is_bounded() && self.signatures.len() <= MAX_NODES_PER_CLOUD
    }
}

impl SignerSet {
    #[doc(hidden)]
    pub fn is_bounded(&self) -> bool {
        self.keys.len() <= MAX_NODES_PER_CLOUD
    }
}

impl Admission {
    /// The part of a peer's report that counts, or `None` if that has nothing new.
    pub fn admit(&self, report: &Report) -> Option<Report> {
        let mut report = report.clone();

        // A convicted cloud's offers and accepts count only in the other peer's proofs. A recovery needs its `Enter`.
        if self.is_convicted {
            report.statements.retain(|it| it.cloud == self.peer && matches!(it.statement, Statement::Enter { .. }));
            report.offer = None;
        }

        // Rule 9: the keys of a later era may not have been approved.
        report.statements.retain(|it| it.statement.term().is_some_and(|term| self.era.includes(&term.era)));
        report.statements.retain(|it| self.is_known(it) || it.is_valid(&self.roots));

        // Retired node keys alone must not order changes. A faulty cloud could void a proof by a rotation, though, so
        // one current signature vouches for the others about the same block or term.
        let subject = |signed: &Signed| (signed.statement.term(), signed.statement.block());
        let vouched = Vec::from_iter(report.statements.iter().filter(|it| self.is_current(it)).map(subject));
        report.statements.retain(|it| self.is_current(it) || (it.cloud != self.peer && vouched.contains(&subject(it))));

        let is_new = report.statements.iter().any(|it| !self.is_known(it))
            || (report.offer.is_some() && report.offer != self.last.offer);
        is_new.then_some(report)
    }

    /// The number of statements in a report that have to be verified.
    pub fn unknown(&self, report: &Report) -> usize {
        report.statements.iter().filter(|it| !self.is_known(it)).count()
    }

    fn is_known(&self, signed: &Signed) -> bool {
        self.last.statements.contains(signed) || self.relayed.contains(signed)
    }

    /// Whether a valid statement is of an earlier era, or has its cloud's latest keys. Another epoch id would also keep
    /// two contradictory statements from being evidence.
    fn is_current(&self, signed: &Signed) -> bool {
        let has_latest_keys = self.keys[signed.cloud].is_some_and(|(epoch, serial)| {
            signed.epoch == epoch && (signed.signers.serial >= serial || mutant!(OrderingRetiredKeysCount))
        });
        has_latest_keys || signed.statement.term().is_some_and(|term| term.era != self.era)
    }
}

/// Convicts a cloud if a statement in this report contradicts a known one.
pub(super) fn convict_contradictions(tx: &mut Tx<'_>, orderer: &Orderer, report: &Report) -> Result<(), Fatal> {
    for new in &report.statements {
        let is_proven = tx.ledger.memory.frozen.contains(&(new.signers.cloud.clone(), new.epoch));
        let found = orderer.known().chain(&report.statements).find_map(|known| Evidence::of_blocks(known, new));

        // Evidence must convince an outsider, who may not accept the keys of an earlier era.
        if let Some(found) = found.filter(|_| !is_proven)
            && found.verify_parts(&tx.ledger.genesis, &tx.ledger.trusted_keys()).is_ok()
        {
            evidence::convict(tx, found)?;
        }
    }
    Ok(())
}

impl Register {
    /// This cloud's message to its peers, unless the register is unused.
    pub fn message(&self, ledger: &Ledger, records: &dyn Records) -> Result<Option<Message>, Fatal> {
        let Some(orderer) = &self.driver.orderer else { return Ok(None) };

        // Nearly all that waits at a cloud which is far behind is in old blocks.
        let waiting = if self.is_far_behind() { Vec::new() } else { self.items_to_relay(ledger, records)? };
        Ok(Some(Message { report: orderer.report(), waiting }))
    }

    pub fn admission(&self, ledger: &Ledger, peer: usize) -> Admission {
        let cloud = |at: usize| &ledger.genesis.voters[at].cloud;

        // No serial is in use for this cloud itself, so its own earlier signatures still vouch. A peer may relay two
        // complaints after both their signers have rotated their keys, and this cloud must then follow.
        let keys = |at| Some((*ledger.memory.current.get(cloud(at))?, ledger.serial_in_use(cloud(at)).unwrap_or(0)));
        let orderer = self.driver.orderer.as_ref();

        Admission {
            peer,
            is_convicted: ledger.is_flagged(cloud(peer)),
            roots: ledger.roots.clone(),
            era: era(ledger),
            keys: std::array::from_fn(keys),
            last: orderer.map(|orderer| orderer.report_of(peer).clone()).unwrap_or_default(),
            relayed: orderer.map(|orderer| orderer.relayed().to_vec()).unwrap_or_default(),
        }
    }

    /// The statements that this cloud's nodes are to sign with their current keys. After a rotation, those include the
    /// ones that it still relays, because its peers no longer take the old signatures from it.
    pub fn statements_to_sign(&self, ledger: &Ledger) -> Vec<Statement> {
        let Some((orderer, keys)) = self.driver.orderer.as_ref().zip(ledger.signing_keys()) else { return Vec::new() };
        let me = me(ledger);

        let is_outdated = |it: &&Signed| {
            it.cloud == me
                && it.signers.serial < keys.serial()
                && it.statement.term().is_some_and(|term| term.era == orderer.term().era)
        };
        let mut statements = orderer.unsigned();
        statements.extend(orderer.relayed().iter().filter(is_outdated).map(|signed| signed.statement));

        // No other epoch's signature would be valid.
        statements.retain(|it| it.term().is_some_and(|term| term.era.epochs[me] == keys.epoch_number()));
        statements
    }

    /// The statements that this cloud holds of another. They show that one whether it runs on an old copy of its disks.
    pub fn statements_of(&self, ledger: &Ledger, cloud: &CloudId) -> Vec<Signed> {
        let Some(orderer) = &self.driver.orderer else { return Vec::new() };
        let epoch = ledger.memory.current.get(cloud);
        let mut statements = Vec::from_iter(
            orderer.known().filter(|signed| signed.signers.cloud == *cloud && Some(&signed.epoch) == epoch),
        );
        statements.sort_by_key(|signed| std::cmp::Reverse(SignedRanks::place(&signed.statement)));
        statements.dedup_by_key(|signed| SignedRanks::place(&signed.statement).map(|(kind, _)| kind));
        statements.into_iter().cloned().collect()
    }

    /// Whether this cloud has forgotten a statement that its current epoch has signed.
    pub fn has_forgotten(&self, ledger: &Ledger, signed: &Signed) -> bool {
        let is_own = signed.cloud == me(ledger) && ledger.memory.current.get(&ledger.me) == Some(&signed.epoch);
        is_own && !self.driver.signed.covers(&signed.statement)
    }
}
