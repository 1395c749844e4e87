//! All that the liar and the environment can do. A step names no number or hash, so it still means something after
//! others are removed from a trace. `{A}` and `{B}` stand for the correct clouds, and `{L}` for the liar.

use std::fmt::{self, Display};
use std::mem::discriminant;
use std::str::FromStr;
use std::sync::LazyLock;

/// Chooses among so many options, which have the same standing if the flag is set. Otherwise the first is the usual one.
pub type Pick<'a> = &'a mut dyn FnMut(usize, bool) -> usize;

macro_rules! options {
    ($($name:ident $are_equal:literal: $($option:ident $words:literal),+;)+) => {$(
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($option),+ }

        impl $name {
            fn pick(pick: Pick<'_>) -> Self {
                let all = [$(Self::$option),+];
                all[pick(all.len(), $are_equal)]
            }
        }

        impl Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$option => $words),+ })
            }
        }
    )+};
}

options! {
    Side true: A "{A}", B "{B}";
    To true: A "to {A}", B "to {B}", Both "to both";
    How false: Whole "", Forked ", on a branch of its own", Cut ", in a chunk that ends before its checkpoint",
        Bare ", without bodies", Later ", to be sent later";
    Whose false: Both "both logs", Own "the receiver's log", Peer "the other cloud's log";
    Votes false: All "votes", Blocks "votes on blocks", Latest "latest vote on a block", Proposals "votes on proposals",
        Events "votes on events and changes";
    Claim true: True "true", Huge "huge", Stale "stale", False "false", Ahead "slightly overstated", Absent "absent";
    Number true: Next "the next number", Range "a number of the next range", Last "the last allowed number",
        Same "the receiver's latest number", Beyond "a number beyond the allowed ones";
    Parent false: Head "the last executed block", Voted "the block of the receiver's latest vote or accept",
        Below "the parent of the last executed block", Own "its own latest block", Missing "no known block";
    Twist false: Plain "lists the waiting changes", Empty "is empty", Reversed "lists the waiting changes backwards",
        Proposals "lists all known proposals", Unknown "lists an unknown change", Results "names the receiver's results",
        Wrong "names false results", Sealed "names a wrong sealed height", Early "is dated five minutes ahead",
        Old "lists all known proposals under its parent's date", Rules "names newer rules";
    Burst true: Votes "votes on invented events", Proposals "meaningless proposals",
        Held "notices of invented events",
        Checkpoints "true checkpoints that are earlier, and contradict each other",
        Twins "legacy blocks of one number", Forks "proofs of its own forks, with legacy blocks of one number";
    Dissent true: Other "votes for another content of each event", Reject "rejects each event",
        Held "announces each event as QUARANTINED", Future "votes on the next events ahead of time", Twice "votes a second time on the latest event or block",
        Again "votes like the other cloud on each event, also where it has voted", Invented "votes on an invented event",
        Testimony "proves a fork in its oldest log, and testifies to the receiver's latest vote on an event in a third branch";
    Date false: Now "now", Ahead "a day ahead", Behind "an hour ago";
    Renewal true: Approved "an epoch certificate that the operator signed too", Next "its next epoch certificate",
        All "all its remaining epoch certificates";
    Past false: Adopting ", after voting on all that it knows without sending that", Whole "",
        Voiding ", and drops the leaves that the receiver lacks",
        Contradicting ", and contradicts each vote that the receiver has not audited, newest first";
    Sets true: Next "its next signer set", All "all its remaining signer sets", Same "a signer set of its present keys",
        Wider "a signer set that also needs a new key beside its present ones, with which it goes on signing",
        Invalid "a signer set whose key is no point of the curve";
    Age true: Oldest "the oldest of its checkpoints that the receiver has not audited",
        All "all its earlier checkpoints, oldest first";
    Prefix false: All "the other cloud's log",
        Checkpoint "the other cloud's log up to its next checkpoint", Leaf "one leaf of the other cloud's log";
    Span true: Moment "0.5 s", Second "2 s", Overdue "7 s", Long "25 s", Minute "70 s";
    Clock true: Behind "goes ten minutes behind", Ahead "goes ten minutes ahead", Near "goes four minutes ahead",
        Term "jumps by a leader's term";
    Contest true: Alone "", Contested ", and the other cloud gets a conflicting one";
    Subject false: Peer "the other correct cloud", Liar "{L}";
    Successor true: Starts "has started", Votes "votes", Lies "votes, and then becomes the liar";
}

/// What the liar does for one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    Serve,
    Bridge,
    Echo(Votes, Whose),
    Audit(Claim, Whose),
    Close(Claim),
    Offer(Parent, Twist),
    Accept(Whose),
    Complain,
    Block(Number, Parent, Twist),
    Burst(Burst),
    Dissent(Dissent),
    Motion(Subject, Date),
    Renew(Renewal, Past),
    Signers(Sets),
    Recall(Age),
    Relay(Prefix),
    Join,
    Supply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Lie(Act, To, How),
    Repeat,
    Change(Side, Contest),
    Delegate(Side),
    Event(Side, Contest),
    Propose(Side, Subject),
    Send(Side),
    Wait(Span),
    Cut,
    Heal,
    Skew(Side, Clock),
    Day,
    Restart(Side),
    Stop(Side),
    Lose(Side, Claim),
    Replace(Side, Successor),
    Switch(Side),
}

/// The name of a kind of step, and how to choose its options.
pub type Kind = (&'static str, fn(Pick<'_>) -> Step);

fn lie(act: Act, pick: Pick<'_>) -> Step {
    Step::Lie(act, To::pick(pick), How::pick(pick))
}

pub const LIES: [Kind; 18] = [
    ("bridge", |p| Step::Lie(Act::Bridge, To::pick(p), How::Whole)),
    ("serve", |p| lie(Act::Serve, p)),
    ("echo", |p| lie(Act::Echo(Votes::pick(p), Whose::pick(p)), p)),
    ("audit", |p| lie(Act::Audit(Claim::pick(p), Whose::pick(p)), p)),
    ("close", |p| lie(Act::Close(Claim::pick(p)), p)),
    ("block", |p| lie(Act::Block(Number::pick(p), Parent::pick(p), Twist::pick(p)), p)),
    ("offer", |p| Step::Lie(Act::Offer(Parent::pick(p), Twist::pick(p)), To::pick(p), How::Whole)),
    ("accept", |p| Step::Lie(Act::Accept(Whose::pick(p)), To::pick(p), How::Whole)),
    ("complain", |p| Step::Lie(Act::Complain, To::pick(p), How::Whole)),
    ("burst", |p| lie(Act::Burst(Burst::pick(p)), p)),
    ("dissent", |p| lie(Act::Dissent(Dissent::pick(p)), p)),
    ("motion", |p| lie(Act::Motion(Subject::pick(p), Date::pick(p)), p)),
    ("renew", |p| lie(Act::Renew(Renewal::pick(p), Past::pick(p)), p)),
    ("signers", |p| lie(Act::Signers(Sets::pick(p)), p)),
    ("recall", |p| Step::Lie(Act::Recall(Age::pick(p)), To::pick(p), How::Whole)),
    ("relay", |p| lie(Act::Relay(Prefix::pick(p)), p)),
    ("join", |p| lie(Act::Join, p)),
    ("supply", |p| Step::Lie(Act::Supply, To::pick(p), How::Whole)),
];

pub const OTHERS: [Kind; 16] = [
    ("delegate", |p| Step::Delegate(Side::pick(p))),
    ("repeat", |_| Step::Repeat),
    ("change", |p| Step::Change(Side::pick(p), Contest::pick(p))),
    ("event", |p| Step::Event(Side::pick(p), Contest::pick(p))),
    ("propose", |p| Step::Propose(Side::pick(p), Subject::pick(p))),
    ("send", |p| Step::Send(Side::pick(p))),
    ("wait", |p| Step::Wait(Span::pick(p))),
    ("cut", |_| Step::Cut),
    ("heal", |_| Step::Heal),
    ("skew", |p| Step::Skew(Side::pick(p), Clock::pick(p))),
    ("day", |_| Step::Day),
    ("restart", |p| Step::Restart(Side::pick(p))),
    ("stop", |p| Step::Stop(Side::pick(p))),
    ("lose", |p| Step::Lose(Side::pick(p), Claim::pick(p))),
    ("replace", |p| Step::Replace(Side::pick(p), Successor::pick(p))),
    ("switch", |p| Step::Switch(Side::pick(p))),
];

/// Every step with its kind, and with the number of its unusual options, in ascending order of that number.
pub static ALL: LazyLock<Vec<(Step, &str, usize)>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for (kind, make) in LIES.iter().chain(&OTHERS) {
        let mut open = vec![Vec::new()];
        while let Some(mut chosen) = open.pop() {
            let mut at = 0;
            let mut unusual = 0;
            let step = make(&mut |count, are_equal| {
                if at == chosen.len() {
                    open.extend((1..count).rev().map(|option| [&chosen[..], &[option]].concat()));
                    chosen.push(0);
                }
                at += 1;
                unusual += usize::from(!are_equal && chosen[at - 1] > 0);
                chosen[at - 1]
            });
            all.push((step, *kind, unusual));
        }
    }
    all.sort_by_key(|(_, _, unusual)| *unusual);
    all
});

impl To {
    /// The receivers, as indexes of the correct clouds.
    pub fn sides(self) -> std::ops::Range<usize> {
        match self {
            Self::A => 0..1,
            Self::B => 1..2,
            Self::Both => 0..2,
        }
    }
}

impl Step {
    /// The step in a command line, such as `audit-huge-both-b`.
    pub fn code(self) -> String {
        let text = format!("{self:?}").to_lowercase();
        let words = text.split(|it: char| !it.is_alphabetic()).filter(|it| !["", "lie", "whole"].contains(it));
        Vec::from_iter(words).join("-")
    }

    /// Whether the step concerns the liar's votes on events, or the checkpoints and keys that cover them.
    pub fn is_about_events(self) -> bool {
        let Self::Lie(act, _, How::Whole | How::Forked | How::Cut) = self else {
            return matches!(self, Self::Heal | Self::Replace(_, Successor::Lies));
        };
        match act {
            Act::Echo(votes, whose) => votes == Votes::Events && whose != Whose::Both,
            Act::Audit(claim, whose) => matches!(claim, Claim::True | Claim::Huge) && whose == Whose::Both,
            Act::Dissent(dissent) => !matches!(dissent, Dissent::Held | Dissent::Future),
            Act::Renew(renewal, _) => renewal == Renewal::Approved,
            Act::Signers(sets) => sets != Sets::All,
            Act::Serve | Act::Bridge | Act::Recall(_) | Act::Join => true,
            _ => false,
        }
    }

    /// Whether two steps do the same, whichever clouds they concern and however they are delivered.
    pub fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Lie(one @ (Act::Burst(_) | Act::Audit(..)), ..), Self::Lie(other, ..)) => one == other,
            (Self::Lie(one, ..), Self::Lie(other, ..)) => discriminant(&one) == discriminant(&other),
            _ => discriminant(&self) == discriminant(&other),
        }
    }

    /// The steps that differ from this one only by fewer unusual options.
    pub fn simpler(self) -> Vec<Self> {
        let words = |step: Self| Vec::from_iter(format!("{step:?}").split([',', '(', ')']).map(str::to_owned));
        let Some((_, kind, unusual)) = ALL.iter().find(|(step, ..)| *step == self) else { return Vec::new() };
        let own = words(self);
        let changed = |step: Self| words(step).iter().zip(&own).filter(|(one, other)| one != other).count();
        let simpler = ALL.iter().filter(|it| it.1 == *kind && it.2 < *unusual && changed(it.0) == unusual - it.2);
        simpler.map(|(step, ..)| *step).collect()
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(code: &str) -> Result<Self, String> {
        let found = ALL.iter().find(|(step, kind, _)| code.starts_with(kind) && step.code() == code);
        found.map(|(step, ..)| *step).ok_or_else(|| "there is no such step; copy the steps from a trace".into())
    }
}

impl Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Serve => write!(f, "votes and accepts like the receiver, and audits both logs truly"),
            Self::Bridge => {
                write!(f, "passes each cloud's log on to the other, and votes and audits like the receiver")
            }
            Self::Echo(votes, whose) => write!(f, "copies the {votes} from {whose}"),
            Self::Audit(claim, whose) => write!(f, "signs a checkpoint whose audit of {whose} is {claim}"),
            Self::Close(claim) => write!(f, "signs a checkpoint whose closings are {claim}"),
            Self::Block(number, parent, twist) => {
                write!(f, "writes a legacy block with {number} on {parent}, which {twist}")
            }
            Self::Offer(parent, twist) => write!(f, "offers, if it leads, a block on {parent}, which {twist}"),
            Self::Accept(whose) => write!(f, "accepts and relays the blocks of the clouds that write {whose}"),
            Self::Complain => write!(f, "complains about the receiver's term"),
            Self::Burst(burst) => write!(f, "appends a burst of {burst}"),
            Self::Dissent(dissent) => write!(f, "{dissent}"),
            Self::Motion(subject, date) => write!(f, "proposes that {subject} is down, dated {date}"),
            Self::Renew(renewal, past) => write!(f, "shows {renewal}{past}"),
            Self::Signers(sets) => write!(f, "shows {sets}"),
            Self::Recall(age) => write!(f, "sends {age}"),
            Self::Relay(prefix) => write!(f, "passes on {prefix}"),
            Self::Join => write!(f, "changes to the branch and keys that the other cloud gets"),
            Self::Supply => write!(f, "sends its log, and all missing bodies"),
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lie(act, to, how) => write!(f, "{{L}}, {to}{how}: {act}"),
            Self::Repeat => write!(f, "{{L}} repeats its last lie from now on, until it is replaced"),
            Self::Change(at, contest) => write!(f, "{at} gets a change{contest}"),
            Self::Delegate(at) => write!(f, "{at} gets a change from the account that was created last"),
            Self::Event(at, contest) => write!(f, "{at} gets an event{contest}"),
            Self::Propose(at, subject) => write!(f, "{at} proposes, once, that {subject} is down"),
            Self::Send(from) => write!(f, "the other correct cloud reads the log of {from}"),
            Self::Wait(span) => write!(f, "{span} pass"),
            Self::Cut => write!(f, "the link between {{A}} and {{B}} is cut"),
            Self::Heal => write!(f, "the link returns"),
            Self::Skew(at, clock) => write!(f, "the clock of {at} {clock}"),
            Self::Day => write!(f, "a day passes, with {{A}} and {{B}} connected"),
            Self::Restart(at) => write!(f, "{at} restarts"),
            Self::Stop(at) => write!(f, "{at} stops, and starts again a day later"),
            Self::Lose(at, claim) => write!(f, "{at} loses its state and is renewed; the closing of {{L}} is {claim}"),
            Self::Replace(at, successor) => write!(f, "{{L}} is replaced through {at}, and its successor {successor}"),
            Self::Switch(at) => write!(f, "{at} gets the switch"),
        }
    }
}

/// Random lies, for the simulation.
pub fn lies(seed: u64, count: usize) -> Vec<Step> {
    draw(&mut fastrand::Rng::with_seed(seed), &LIES, count)
}

/// Random steps. Each trace uses only a few kinds, so that it repeats and combines them.
pub fn draw(random: &mut fastrand::Rng, kinds: &[Kind], count: usize) -> Vec<Step> {
    let (mut bag, scale) = (Vec::new(), random.u8(100..250));
    while bag.is_empty() {
        for kind in kinds {
            let (percent, weight) = match kind.0 {
                "serve" | "offer" | "change" => (80, 2),
                "echo" | "audit" | "accept" | "renew" | "wait" => (55, 2),
                "skew" | "event" | "propose" | "bridge" | "switch" | "complain" | "burst" => (50, 1),
                _ => (30, 1),
            };
            bag.extend(std::iter::repeat_n(kind, if random.u8(..scale) < percent { weight } else { 0 }));
        }
    }
    let unusual = random.u8(20..70);
    let mut step = |_| {
        let (_, make) = bag[random.usize(..bag.len())];
        make(&mut |count, are_equal| if are_equal || random.u8(..100) < unusual { random.usize(..count) } else { 0 })
    };
    (0..count).map(&mut step).collect()
}
