//! The reports that the liar and the network can bring about. Both have seen all that a correct cloud has signed. The
//! liar adds what its keys can sign, also after it was replaced.

use super::chain::{FORBIDDEN, Stored, item};
use super::keys::{self, NAMES, Signer};
use super::world::{Fault, World, legacy_block};
use fastrand::Rng;
use std::rc::Rc;
use tercet_kernel::base::ids::Hash;
use tercet_kernel::base::rules::RULES;
use tercet_kernel::base::time::DAY_MS;
use tercet_kernel::ordering::{Block, BlockId, Chain, Header, Report, Signed, Statement};

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Lie {
    /// The complaints about the receiver's term, with the liar's.
    Complain,
    /// The liar has entered the receiver's term with this block.
    Enter(BlockId),
    /// The offer of a block and the correct clouds' accepts, with or without the liar's.
    Show { block: BlockId, accepts: bool },
    /// The offer of a block that exists, from its leader, with all statements about its parent.
    Repeat(BlockId),
    /// A new block in the receiver's term, with all statements about its parent, and with or without the liar's accept.
    Offer { parent: BlockId, kind: Kind, accepts: bool },
}

/// What the liar writes into a block. The first four kinds are valid.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    /// Lists an item of the liar's, and none that waits.
    Plain,
    /// Lists another one, so that it is a rival of the plain block.
    Rival,
    /// Lists the items that wait at the receiver, which then has no reason to complain.
    Serving,
    /// Is dated four minutes ahead.
    Ahead,
    /// Lists items if it is the term's first block, and none otherwise.
    Length,
    Forbidden,
    Height,
    Rules,
    Results,
    Sealed,
    Past,
    Future,
    /// Extends a legacy block that the liar has invented.
    Invented,
}

pub const KINDS: [Kind; 13] = {
    use Kind::*;
    [Plain, Rival, Serving, Ahead, Length, Forbidden, Height, Rules, Results, Sealed, Past, Future, Invented]
};

impl World {
    /// Sends the lies in one report. If the liar `supplies`, the receiver then gets all bodies that it asks for.
    pub fn lie(&mut self, to: usize, lies: &[Lie], supplies: bool) -> Result<(), Fault> {
        let mut from = self.setup.liar.filter(|liar| *liar != to).unwrap_or((to + 1) % NAMES.len());
        let mut report = Report::default();
        let mut blocks = self.blocks.clone();
        let term = self.cloud(to).orderer.term();

        for lie in lies {
            let statements = match *lie {
                Lie::Complain => self.copies(Statement::Complain(term), true),
                Lie::Enter(highest) => self.by_liar(Statement::Enter { term, highest }),
                Lie::Show { block, accepts } => self.proof(block, accepts),
                Lie::Repeat(id) => {
                    let Stored { parent, header, items } = (*self.blocks.0[&id]).clone();
                    let Some(term) = id.term().filter(|term| term.leader() != to) else { continue };
                    from = term.leader();
                    report.offer = Some(Block { term, parent, rules: RULES, header, items });
                    [self.copies(Statement::Offer(id), true), self.proof(parent, true)].concat()
                }
                Lie::Offer { parent, kind, accepts } => {
                    let block = self.write(to, parent, kind);
                    let (id, stored) = (block.id(), Stored::from(&block));
                    self.tell(|story| format!("the liar offers {} to {}", story.describe(id, &stored), NAMES[to]));
                    blocks.0.insert(id, Rc::new(stored));
                    blocks.0.entry(block.parent).or_insert_with(|| Rc::new(invented_block()));
                    report.offer = Some(block);
                    [self.proof(id, accepts), self.proof(parent, true)].concat()
                }
            };
            report.statements.extend(statements);
        }

        // The default id names no block.
        blocks.0.remove(&BlockId::default());
        self.deliver(from, to, report)?;
        if supplies { self.supply(from, to, &blocks) } else { Ok(()) }
    }

    /// A lie that is likely to matter: about one of the highest blocks, or about the receiver's executed one.
    pub fn random_lie(&self, to: usize, rng: &mut Rng) -> Lie {
        let executed = self.cloud(to).chain.executed;
        let depth = if rng.bool() { rng.usize(..2) } else { rng.usize(..=self.blocks.0.len()) };
        let block = self.blocks.0.keys().rev().nth(depth).copied().unwrap_or_default();
        let kind = KINDS[if rng.u8(..3) == 0 { rng.usize(..KINDS.len()) } else { rng.usize(..4) }];
        let accepts = rng.u8(..3) > 0;

        match rng.u8(..10) {
            0 | 1 => Lie::Complain,
            2 => Lie::Enter(block),
            3 if block != BlockId::default() => Lie::Repeat(block),
            4..8 if self.liar_leads(to) => {
                Lie::Offer { parent: if rng.bool() { executed } else { block }, kind, accepts }
            }
            _ => Lie::Show { block, accepts },
        }
    }

    /// Whether the liar or its successor leads a cloud's term.
    pub fn liar_leads(&self, at: usize) -> bool {
        Some(self.cloud(at).orderer.term().leader()) == self.setup.liar && Some(at) != self.setup.liar
    }

    fn write(&mut self, to: usize, parent: BlockId, kind: Kind) -> Block {
        let term = self.cloud(to).orderer.term();
        let (parent, before) = match kind {
            Kind::Invented => (legacy_block(9), invented_block().header),
            _ => (parent, self.blocks.header(parent)),
        };
        let height = before.height + 1;
        let mut block = Block { term, parent, rules: RULES, header: Header { height, ..before }, items: Vec::new() };

        let is_first = parent.term() != Some(term);
        let own_items = vec![item(&format!("{}{height}", if kind == Kind::Rival { "y" } else { "x" }))];
        if !is_first {
            let ahead_ms = if kind == Kind::Ahead { 240_000 } else { 0 };
            block.header.time.0 = before.time.0.max(self.wall().0 + ahead_ms);
            block.header.results = self.blocks.results(parent);
            block.items.clone_from(&own_items);
        }

        let waiting = self.cloud(to).chain.waiting_items().unwrap();
        match kind {
            Kind::Serving if !is_first && !waiting.is_empty() => return Block { items: waiting, ..block },
            Kind::Plain | Kind::Rival | Kind::Serving | Kind::Ahead => return block,
            Kind::Length => block.items = if is_first { own_items } else { Vec::new() },
            Kind::Forbidden => block.items.push(item(FORBIDDEN)),
            Kind::Height => block.header.height += 1,
            Kind::Rules => block.rules -= 1,
            Kind::Results => block.header.results.hash = Hash([1; 32]),
            Kind::Sealed => block.header.sealed = height,
            Kind::Past => block.header.time.0 = before.time.0.wrapping_sub(1),
            Kind::Future => block.header.time.0 = self.wall().0 + 365 * DAY_MS,
            Kind::Invented => _ = self.invalid.insert(parent),
        }
        self.invalid.insert(block.id());
        block
    }

    fn proof(&self, block: BlockId, liar_accepts: bool) -> Vec<Signed> {
        [self.copies(Statement::Offer(block), true), self.copies(Statement::Accept(block), liar_accepts)].concat()
    }

    /// A statement by each correct cloud that has signed it, and perhaps by the liar.
    fn copies(&self, statement: Statement, with_liar: bool) -> Vec<Signed> {
        let signers = (0..NAMES.len()).filter_map(|cloud| self.signed.get(&(statement, cloud)));
        let mut copies = Vec::from_iter(signers.map(|signer| keys::sign(&self.roots, *signer, statement)));
        copies.extend(if with_liar { self.by_liar(statement) } else { Vec::new() });
        copies
    }

    /// In its successor's era, the liar tries both its own epoch and one that it certifies with its old root key.
    fn by_liar(&self, statement: Statement) -> Vec<Signed> {
        let (Some(cloud), Some(term)) = (self.setup.liar, statement.term()) else { return Vec::new() };
        let signers = (0..=term.era.epochs[cloud]).map(|epoch| Signer { cloud, epoch, is_successor: false });
        signers.map(|signer| keys::sign(&self.roots, signer, statement)).collect()
    }
}

fn invented_block() -> Stored {
    Stored { header: Header { height: 1, ..Header::default() }, ..Stored::default() }
}
