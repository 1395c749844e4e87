//! The state of the replacement model, and the steps of the peers, the predecessor and the successor.

use super::Flaw;

/// aws and azure. They are honest, and they replace gcp.
pub const PEERS: [usize; 2] = [0, 1];
pub const SUCCESSOR: usize = 2;
pub const PREDECESSOR: usize = 3;
pub const HONEST: [usize; 3] = [0, 1, SUCCESSOR];
/// The successor and the predecessor are one cloud, so together they are no quorum.
pub const QUORUMS: [[usize; 2]; 5] = [[0, 1], [0, SUCCESSOR], [1, SUCCESSOR], [0, PREDECESSOR], [1, PREDECESSOR]];

/// A set of the event's two contents, with one bit for each.
pub type Set = u8;
pub const BOTH: Set = 0b11;

pub fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..2).filter(move |content| has(set, *content))
}

/// The contents that contradict one in `set`.
pub fn rivals(set: Set) -> Set {
    ((set << 1) | (set >> 1)) & BOTH
}

fn has(set: Set, content: usize) -> bool {
    set & (1 << content) != 0
}

/// The memory of an honest cloud. A loss of state erases it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Cloud {
    /// The votes that it audited in each log. The entry for its own log holds its own votes.
    pub audited: [Set; 4],
    /// The predecessor's votes that it stores, of either branch.
    pub stored: Set,
    /// For the successor: the contents on whose tags it must not vote.
    barred: Set,
    /// For a peer: whether it has closed the predecessor's log.
    has_closed: bool,
    /// Whether it has accepted the successor's first leaf. The successor accepts that leaf by writing it.
    has_admitted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Vote {
        at: usize,
        content: usize,
    },
    /// A cloud audits one more vote. The predecessor signs any vote for the occasion, on a branch for that cloud.
    Audit {
        at: usize,
        of: usize,
        content: usize,
    },
    Close {
        at: usize,
    },
    Open,
    Admit {
        at: usize,
    },
    /// The old keys sign a vote on a branch that no cloud audited, and publish it as evidence.
    Forge {
        content: usize,
    },
    Lose {
        at: usize,
    },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    pub clouds: [Cloud; 3],
    /// The audited head in each peer's latest closing, until the successor's first leaf names it.
    closings: [Option<Set>; 2],
    /// The votes under the two heads in the successor's first leaf, once that leaf exists.
    pub named: Option<Set>,
    pub forged: Set,
    pub losses: u8,
    /// For each cloud and quorum: the contents for which a checkpoint of that cloud covers both votes. Checkpoints
    /// outlive a loss of state, because a verifier may have kept them.
    pub signed: [[Set; QUORUMS.len()]; 3],
}

impl World {
    /// Returns the state after an action, or `None` if the rules forbid the action or it changes nothing.
    pub fn step(&self, action: Action, flaw: Option<Flaw>) -> Option<Self> {
        let mut next = *self;
        match action {
            Action::Vote { at, content } if self.may_vote(at, content) => {
                next.clouds[at].audited[at] |= 1 << content;
            }
            Action::Audit { at, of, content } if self.may_audit(at, of, content) => {
                next.clouds[at].audited[of] |= 1 << content;
                next.clouds[at].stored |= next.clouds[at].audited[PREDECESSOR];
            }
            Action::Close { at } => {
                next.clouds[at].has_closed = true;
                next.closings[at] = self.named.is_none().then_some(self.clouds[at].audited[PREDECESSOR]);
            }
            Action::Open if self.named.is_none() => next.open(flaw)?,
            Action::Admit { at } if self.clouds[at].has_closed => next.admit(at, flaw)?,
            Action::Forge { content } if self.named.is_some() && self.forged == 0 => next.forged = 1 << content,
            Action::Lose { at } if at != SUCCESSOR || self.named.is_some() => next.lose(at, flaw),
            _ => return None,
        }
        HONEST.into_iter().for_each(|at| next.sign(at));
        (next != *self).then_some(next)
    }

    pub fn votes(&self, of: usize) -> Set {
        self.clouds[of].audited[of]
    }

    /// The predecessor's votes that some cloud stores.
    pub fn stored(&self) -> Set {
        self.clouds.iter().fold(0, |stored, cloud| stored | cloud.stored)
    }

    /// The votes of an honest cloud that the other honest clouds hold.
    pub fn mirrored(&self, of: usize) -> Set {
        HONEST.into_iter().filter(|at| *at != of).fold(0, |held, at| held | self.clouds[at].audited[of])
    }

    fn may_vote(&self, at: usize, content: usize) -> bool {
        let cloud = &self.clouds[at];
        let is_barred = at == SUCCESSOR && (!cloud.has_admitted || has(cloud.barred, content));
        !is_barred && !has(rivals(self.votes(at)), content)
    }

    fn may_audit(&self, at: usize, of: usize, content: usize) -> bool {
        let cloud = &self.clouds[at];
        if of == PREDECESSOR {
            // A double vote within one branch convicts the predecessor, and is not audited.
            return at != SUCCESSOR && !cloud.has_closed && !has(rivals(cloud.audited[of]), content);
        }
        let is_next = members(self.votes(of) & !cloud.audited[of]).next() == Some(content);
        is_next && (cloud.has_admitted || (at != SUCCESSOR && of != SUCCESSOR))
    }

    /// The successor fetches both branches, and then writes its first leaf.
    fn open(&mut self, flaw: Option<Flaw>) -> Option<()> {
        let named = self.closings[0]? | self.closings[1]?;
        if named & !self.stored() != 0 {
            return None;
        }
        (self.named, self.closings) = (Some(named), [None; 2]);
        self.admit(SUCCESSOR, flaw)
    }

    /// A cloud checks that the first leaf covers all that it audited, and fetches the branches from the others.
    fn admit(&mut self, at: usize, flaw: Option<Flaw>) -> Option<()> {
        let named = self.named?;
        let fetched = named & self.stored();
        let cloud = &mut self.clouds[at];
        if cloud.has_admitted || cloud.audited[PREDECESSOR] & !named != 0 {
            return None;
        }
        cloud.has_admitted = true;
        if flaw != Some(Flaw::StoresOneBranch) {
            cloud.stored |= fetched;
        }
        if flaw == Some(Flaw::AuditsBothBranches) {
            cloud.audited[PREDECESSOR] |= fetched;
        }
        if at == SUCCESSOR && flaw != Some(Flaw::VotesAgain) {
            self.clouds[at].barred = fetched | rivals(fetched);
        }
        Some(())
    }

    /// A cloud loses its state, and recovers from the other honest clouds. Votes that neither holds are void.
    fn lose(&mut self, at: usize, flaw: Option<Flaw>) {
        let mut audited = [self.votes(0), self.votes(1), self.votes(SUCCESSOR), 0];
        audited[at] = self.mirrored(at);
        self.clouds[at] = Cloud { audited, ..Cloud::default() };
        let knows_successor = self.named.is_some() || self.clouds.iter().any(|cloud| cloud.has_closed);
        self.clouds[at].has_closed = at != SUCCESSOR && knows_successor;
        self.admit(at, flaw);
        self.losses += 1;
    }

    /// A cloud signs a checkpoint of its present state.
    fn sign(&mut self, at: usize) {
        let audited = self.clouds[at].audited;
        // The old keys can stand in for the successor as the third cloud, so its audits matter only where it voted.
        let quorums = QUORUMS.into_iter().enumerate().filter(|(_, [_, other])| at != SUCCESSOR || *other == SUCCESSOR);
        for (quorum, [one, other]) in quorums {
            self.signed[at][quorum] |= audited[one] & audited[other];
        }
    }
}
