//! The liar's part in the ordering protocol. It signs each statement for one receiver.

use crate::liar::{JUNK, Seen};
use crate::ordering;
use crate::steps::{Act, Parent, Twist, Whose};
use tercet_core::epochs::SignerSet;
use tercet_core::ids::{EpochId, Hash, NodeId};
use tercet_core::ordering::{Block, BlockId, Header, MAX_STATEMENTS, Report, Results, Statement, Term};
use tercet_core::register::RULES;
use tercet_core::register::driver::{self, AnyBlock, Message};
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;

/// The liar's epoch and signer set, with the keys of the nodes that sign.
type Keys<'a> = ((EpochId, &'a SignerSet), &'a [(NodeId, SigningKey)]);

/// What the liar tells one receiver about the register.
#[derive(Clone, Default)]
pub struct Orders {
    pub message: Option<Message>,
    offer: Option<Block>,
}

impl Orders {
    /// Replaces the message. An act that does not concern the protocol leaves it as it is.
    pub(crate) fn act(&mut self, act: Act, side: usize, [seen, peer]: [Seen<'_>; 2], (epoch, nodes): Keys<'_>) {
        let Some(term) = seen.state.register().term() else { return };
        let highest = seen.state.register().executed_id(seen.records).unwrap_or_default();
        let leads = term.leader() == ordering::position(seen.state, &epoch.1.cloud);

        let mut own = vec![Statement::Enter { term, highest }];
        let mut relayed = Vec::new();
        let mut offered = None;
        match act {
            Act::Complain => own.push(Statement::Complain(term)),
            Act::Offer(parent, twist) if leads => offered = self.block(seen, term, side, parent, twist),
            Act::Serve | Act::Accept(Whose::Own) => relayed = report(seen).statements,
            Act::Accept(Whose::Peer) => relayed = report(peer).statements,
            Act::Bridge | Act::Accept(Whose::Both) => relayed = [seen, peer].map(|it| report(it).statements).concat(),
            _ => return,
        }

        // It accepts whatever it relays, also two blocks of one rank.
        own.extend(relayed.iter().filter_map(|it| it.statement.block()).map(Statement::Accept));
        own.extend(offered.iter().flat_map(|block| [Statement::Offer(block.id()), Statement::Accept(block.id())]));
        own.sort();
        own.dedup();
        self.offer = offered.or(self.offer.take());

        let signed = own.into_iter().map(|statement| ordering::sign(seen.state, statement, epoch, nodes));
        let statements = signed.chain(relayed).take(MAX_STATEMENTS).collect();
        self.message = Some(Message { report: Report { statements, offer: self.offer.clone() }, waiting: Vec::new() });
    }

    /// A block of this term, which is valid but for its twist if it extends the receiver's last executed block.
    fn block(&self, seen: Seen<'_>, term: Term, side: usize, parent: Parent, twist: Twist) -> Option<Block> {
        let register = seen.state.register();
        let head = register.executed_id(seen.records).ok()?;
        let held = |id| Some((id, load(seen, &id)?.header()));
        let (parent, before) = match parent {
            Parent::Head => held(head)?,
            Parent::Voted => held(accepted(seen).max()?)?,
            Parent::Below => held(load(seen, &head)?.parent())?,
            Parent::Own => self.offer.as_ref().map(|block| (block.id(), block.header))?,
            Parent::Missing => (BlockId { hash: JUNK, ..head }, held(head)?.1),
        };

        let header = Header { height: before.height + 1, ..before };
        let mut block = Block { term, parent, rules: RULES, header, items: Vec::new() };
        if parent.term() == Some(term) {
            // Each receiver gets another block.
            block.header.time = WallMillis(seen.wall.0.max(before.time.0) + side as u64);
            block.header.results = register.head().results;
            block.items = register.waiting_ids().copied().collect();
        }

        match twist {
            Twist::Plain => {}
            Twist::Empty => block.items.clear(),
            Twist::Reversed => block.items.reverse(),
            Twist::Proposals => block.items = seen.proposals(),
            Twist::Old => (block.items, block.header.time) = (seen.proposals(), before.time),
            Twist::Unknown => block.items.push(JUNK),
            Twist::Results => block.header.results = register.head().results,
            Twist::Wrong => block.header.results = Results { hash: JUNK, ..register.head().results },
            Twist::Sealed => block.header.sealed = before.height,
            Twist::Early => block.header.time = WallMillis(seen.wall.0 + 299_000),
            Twist::Rules => block.rules += 1,
        }
        Some(block)
    }
}

fn report(of: Seen<'_>) -> Report {
    of.state.register().message(of.state, of.records).ok().flatten().unwrap_or_default().report
}

fn load(at: Seen<'_>, id: &BlockId) -> Option<AnyBlock> {
    driver::ancestors(at.records, id, 0, 1).ok()?.pop()
}

/// The latest blocks that a cloud has offered or accepted.
fn accepted(by: Seen<'_>) -> impl Iterator<Item = BlockId> {
    let own = report(by).statements.into_iter().filter(move |it| it.signers.cloud == *by.state.me());
    own.filter_map(|signed| signed.statement.block())
}

pub(crate) fn accepted_items(by: Seen<'_>) -> Vec<Hash> {
    accepted(by).filter_map(|id| load(by, &id)).flat_map(|block| block.items().to_vec()).collect()
}
