//! The state of the replacement model, and the steps of the peers, the predecessor and the successor.

use super::Flaw;
use std::cmp::Reverse;

/// aws and azure. They are honest, and they replace gcp.
pub const PEERS: [usize; 2] = [0, 1];
pub const SUCCESSOR: usize = 2;
pub const PREDECESSOR: usize = 3;
pub const HONEST: [usize; 3] = [0, 1, SUCCESSOR];
/// The successor and the predecessor are one cloud, so together they are no quorum.
pub const QUORUMS: [[usize; 2]; 5] = [[0, 1], [0, SUCCESSOR], [1, SUCCESSOR], [0, PREDECESSOR], [1, PREDECESSOR]];
/// The first link number of the range that the replacement opens, as every renewal does.
pub const NEW_RANGE: u8 = 101;
pub const MAX_CONTENTS: usize = 3;

/// A set of contents, with one bit for each index into [`World::contents`].
pub type Set = u8;

pub fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..MAX_CONTENTS).filter(move |content| has(set, *content))
}

pub fn has(set: Set, content: usize) -> bool {
    set & (1 << content) != 0
}

/// One content of an event. A link is an event whose tag is its number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Content {
    pub tag: u8,
    /// The other contents with this tag.
    pub rivals: Set,
    /// The links that this one descends from.
    pub ancestors: Set,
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
    pub contents: [Content; MAX_CONTENTS],
    /// The entries of `contents` that are in use.
    pub all: Set,
    /// Whether the contents are links, to which the ordering rules apply.
    pub is_register: bool,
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
    /// The links in `signed` that the cloud had not passed over when it signed.
    pub upheld: [[Set; QUORUMS.len()]; 3],
}

impl World {
    pub fn register() -> Self {
        Self { is_register: true, ..Self::default() }
    }

    /// Adds a content that clouds may vote for. Links are added in the order of their numbers.
    pub fn with(mut self, tag: u8, parent: Option<usize>) -> Self {
        let new = members(self.all).count();
        let ancestors = parent.map_or(0, |parent| self.contents[parent].ancestors | (1 << parent));
        self.contents[new] = Content { tag, rivals: 0, ancestors };
        for rival in members(self.all) {
            if self.contents[rival].tag == tag {
                self.contents[rival].rivals |= 1 << new;
                self.contents[new].rivals |= 1 << rival;
            }
        }
        self.all |= 1 << new;
        self
    }

    /// Returns the state after an action, or `None` if the rules forbid the action or it changes nothing.
    pub fn step(&self, action: Action, flaw: Option<Flaw>) -> Option<Self> {
        let mut next = *self;
        match action {
            Action::Vote { at, content } if self.may_vote(at, content, flaw) => {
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
        HONEST.into_iter().for_each(|at| next.sign(at, flaw));
        (next != *self).then_some(next)
    }

    pub fn votes(&self, of: usize) -> Set {
        self.clouds[of].audited[of]
    }

    /// The contents that share a tag with a different one in `set`.
    pub fn rivals(&self, set: Set) -> Set {
        members(set).fold(0, |rivals, content| rivals | self.contents[content].rivals)
    }

    /// The predecessor's votes that some cloud stores.
    pub fn stored(&self) -> Set {
        self.clouds.iter().fold(0, |stored, cloud| stored | cloud.stored)
    }

    /// The votes of an honest cloud that the other honest clouds hold.
    pub fn mirrored(&self, of: usize) -> Set {
        HONEST.into_iter().filter(|at| *at != of).fold(0, |held, at| held | self.clouds[at].audited[of])
    }

    fn may_vote(&self, at: usize, content: usize, flaw: Option<Flaw>) -> bool {
        let (cloud, Content { tag, ancestors, .. }) = (&self.clouds[at], self.contents[content]);
        let is_barred = at == SUCCESSOR && (!cloud.has_admitted || has(cloud.barred, content));
        if is_barred || has(self.rivals(self.votes(at)), content) {
            return false;
        }
        if !self.is_register {
            return true;
        }
        let is_in_range = match at {
            SUCCESSOR => tag >= NEW_RANGE || flaw == Some(Flaw::VotesInOldRange),
            _ => tag < NEW_RANGE || cloud.has_closed,
        };
        // Rules 1 and 2 of ordering.md. The predecessor's votes are not the successor's own.
        let ascends = members(self.votes(at)).all(|voted| self.contents[voted].tag < tag);
        let tip = members(self.with_quorum(at, flaw)).max_by_key(|link| (self.contents[*link].tag, Reverse(*link)));
        is_in_range && ascends && tip == members(ancestors).last()
    }

    fn may_audit(&self, at: usize, of: usize, content: usize) -> bool {
        let cloud = &self.clouds[at];
        if of == PREDECESSOR {
            // A double vote within one branch convicts the predecessor, and is not audited.
            return at != SUCCESSOR && !cloud.has_closed && !has(self.rivals(cloud.audited[of]), content);
        }
        let is_next = members(self.votes(of) & !cloud.audited[of]).next() == Some(content);
        is_next && (cloud.has_admitted || (at != SUCCESSOR && of != SUCCESSOR))
    }

    /// The links for which a cloud knows the votes of a quorum.
    pub fn with_quorum(&self, at: usize, flaw: Option<Flaw>) -> Set {
        let cloud = &self.clouds[at];
        let unnamed = if flaw == Some(Flaw::CountsUnnamedVotes) { self.forged } else { 0 };
        let gcp = cloud.audited[SUCCESSOR] | self.ordering_votes(cloud.stored | unnamed, flaw);
        let [aws, azure, ..] = cloud.audited;
        (aws & azure) | ((aws | azure) & gcp)
    }

    /// Those of the predecessor's votes that count in the ordering rules.
    fn ordering_votes(&self, votes: Set, flaw: Option<Flaw>) -> Set {
        let counts = |link: &usize| self.contents[*link].tag < NEW_RANGE || flaw == Some(Flaw::CountsVotesAhead);
        members(votes).filter(counts).fold(0, |set, link| set | (1 << link))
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
            self.clouds[at].barred = fetched | self.rivals(fetched);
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
    fn sign(&mut self, at: usize, flaw: Option<Flaw>) {
        let audited = self.clouds[at].audited;
        // Rule 3 of ordering.md: a vote passes over each lower link that is not an ancestor.
        let passed_over = members(self.votes(at)).map(|voted| self.contents[voted]).fold(0, |passed, voted| {
            let lower = members(self.all & !voted.ancestors).filter(|link| self.contents[*link].tag < voted.tag);
            lower.fold(passed, |passed, link| passed | (1 << link))
        });
        // The old keys can stand in for the successor as the third cloud, so its audits matter only where it voted.
        let quorums = QUORUMS.into_iter().enumerate().filter(|(_, [_, other])| at != SUCCESSOR || *other == SUCCESSOR);
        for (quorum, [one, other]) in quorums {
            let both = audited[one] & audited[other];
            self.signed[at][quorum] |= both;
            if self.is_register {
                let counted = if other == PREDECESSOR { self.ordering_votes(both, flaw) } else { both };
                self.upheld[at][quorum] |= counted & !passed_over;
            }
        }
    }
}
