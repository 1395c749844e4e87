//! Notes: a cloud's checkpoint and its audits of the other logs, signed by exactly `threshold` of its nodes.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, EpochId, FedId, Hash, NodeId};
use crate::base::opening::{Closing, Opening, OpeningError};
use crate::base::quote::shorten;
use crate::base::roots::Roots;
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::signer_set::signers_among;
use crate::base::wire::{Reader, WireError, sha256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum length in bytes of a checkpoint's text that is parsed. It leaves room for hundreds of closings.
pub const MAX_NOTE_BYTES: usize = 64 << 10;

/// The byte that identifies Ed25519 signatures in the C2SP signed-note format.
const ED25519: u8 = 1;

/// The prefix of a signature line in a checkpoint's text: an em dash and a space.
const SIGNATURE_PREFIX: &str = "\u{2014} ";

/// The name of a log, `fed_id/cloud/epoch`, which is the first line of the log's checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The federation that the log belongs to.
    pub fed: FedId,
    /// The cloud that writes the log.
    pub cloud: CloudId,
    /// The cloud's epoch. Each epoch has its own log.
    pub epoch: EpochId,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.fed, self.cloud, self.epoch)
    }
}

/// A cloud's statement that it recomputed this root of another cloud's log from the leaves, and found no double vote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// The cloud whose log was audited.
    pub cloud: CloudId,
    /// The id of the epoch whose log was audited.
    pub epoch: EpochId,
    /// The number of leaves of the other cloud's log that were audited.
    pub size: u64,
    /// The Merkle root of the log's first `size` leaves.
    pub root: Hash,
}

/// The signed part of a checkpoint: the size and root of the cloud's own log, its audits sorted by cloud and epoch, and
/// its closings in the order in which it promised them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteBody {
    /// The log that this checkpoint is about.
    pub origin: Origin,
    /// The number of leaves in the cloud's own log.
    pub size: u64,
    /// The Merkle root of the log's first `size` leaves.
    pub root: Hash,
    /// How far the cloud has audited each log of the other clouds.
    pub audits: Vec<Audit>,
    /// The cloud's closings: its promises to accept no more of the other clouds' old epochs.
    pub closings: Vec<Closing>,
}

/// One node's signature on a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSignature {
    /// The node that signed the checkpoint.
    pub node: NodeId,
    /// The C2SP key id, by which standard signed-note tools select the key. Verification fails if the id does not match
    /// the node's key.
    pub key_id: [u8; 4],
    /// The node's Ed25519 signature of the checkpoint's text.
    pub signature: Signature,
}

/// A checkpoint and the nodes' signatures on it, sorted by node id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedNote {
    /// The content of the checkpoint, which the cloud's nodes signed.
    pub body: NoteBody,
    /// The nodes' signatures. A valid checkpoint has exactly as many as its signer set requires.
    pub signatures: Vec<NodeSignature>,
}

/// The reason why a signed checkpoint is malformed or fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// The text is not a checkpoint in canonical form.
    #[error("not a checkpoint: {0}")]
    Malformed(String),
    /// The checkpoint is about another log than the expected one.
    #[error("the checkpoint is from {found}, not from {expected}")]
    OtherOrigin { found: String, expected: String },
    /// The checkpoint has more or fewer signatures than its signer set requires.
    #[error("the checkpoint carries {found} signatures, exactly {threshold} are needed")]
    WrongCount { found: usize, threshold: u32 },
    /// This node signed the checkpoint but is not in the signer set, or signed it twice.
    #[error("node {0} is not a signer of this epoch, or signs twice")]
    UnknownNode(NodeId),
    /// This node's signature on the checkpoint, or the key id beside it, is wrong.
    #[error("the signature of node {0} does not verify")]
    BadSignature(NodeId),
    /// The trust bundle lacks the certificate of the epoch that the checkpoint names.
    #[error("the epoch {0} is unknown; get a newer trust bundle")]
    UnknownEpoch(String),
    /// The epoch certificate or the signer set is invalid.
    #[error(transparent)]
    Opening(#[from] OpeningError),
}

impl Origin {
    /// The name of the log that this epoch certificate starts.
    pub fn of(fed: &FedId, opening: &Opening) -> Self {
        Self { fed: *fed, cloud: opening.cloud.clone(), epoch: opening.id(fed) }
    }

    /// The name of a node's key in the signature lines of this log's checkpoints, as the C2SP signed-note format
    /// defines it.
    pub fn key_name(&self, node: &NodeId) -> String {
        format!("{self}/{node}")
    }

    /// A node's C2SP verifier key, with which standard signed-note tools check its signatures.
    pub fn vkey(&self, node: &NodeId, key: &PublicKey) -> String {
        let name = self.key_name(node);
        let mut typed = vec![ED25519];
        typed.extend_from_slice(&key.to_bytes());
        format!("{name}+{}+{}", hex::encode(key_id(&name, key)), BASE64.encode(typed))
    }

    /// Checks that `keys` (an epoch certificate or a signer set) belong to this log's cluster, cloud and epoch. A
    /// signer set names its epoch only by number, so for a set the caller must have matched the epoch.
    fn check(&self, fed: &FedId, keys: &Opening) -> Result<(), NoteError> {
        let epoch = if keys.is_epoch() { keys.id(fed) } else { self.epoch };
        let expected = Self { fed: *fed, cloud: keys.cloud.clone(), epoch };
        if *self == expected {
            return Ok(());
        }
        Err(NoteError::OtherOrigin { found: self.to_string(), expected: expected.to_string() })
    }

    fn parse(text: &str) -> Result<Self, NoteError> {
        let malformed = || NoteError::Malformed(format!("{:?} is not fed/cloud/epoch", shorten(text)));
        let mut parts = text.split('/');
        let (Some(fed), Some(cloud), Some(epoch), None) = (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed());
        };
        Ok(Self {
            fed: fed.parse().map_err(|_| malformed())?,
            cloud: cloud.parse().map_err(|_| malformed())?,
            epoch: epoch.parse().map_err(|_| malformed())?,
        })
    }
}

impl NoteBody {
    /// The text of the checkpoint that nodes sign: a C2SP tlog-checkpoint with extension lines, ending in a newline.
    pub fn text(&self) -> String {
        let fed = &self.origin.fed;
        let mut out = format!("{}\n{}\n{}\n", self.origin, self.size, BASE64.encode(self.root.0));
        let mut line = |word: &str, cloud: &CloudId, epoch: &EpochId, size: u64, root: &Hash| {
            out.push_str(&format!("{word} {fed}/{cloud}/{epoch} {size} {}\n", BASE64.encode(root.0)));
        };
        for audit in &self.audits {
            line("audited", &audit.cloud, &audit.epoch, audit.size, &audit.root);
        }
        for closing in &self.closings {
            line("closed", &closing.cloud, &closing.epoch, closing.size, &closing.root);
        }
        out
    }

    /// Whether this checkpoint extends the checkpoint `before`, as PROTOCOL.md section 12 defines it. Within an epoch,
    /// an honest cloud's log, audits and closings only grow.
    pub fn grew_from(&self, before: &Self) -> bool {
        let grew = |is: (u64, &Hash), was: (u64, &Hash)| is.0 > was.0 || is == was;
        let audited = before.audits.iter().all(|was| {
            let same = |is: &&Audit| (&is.cloud, is.epoch) == (&was.cloud, was.epoch);
            self.audits.iter().find(same).is_some_and(|is| grew((is.size, &is.root), (was.size, &was.root)))
        });

        self.origin == before.origin
            && grew((self.size, &self.root), (before.size, &before.root))
            && audited
            && self.closings.starts_with(&before.closings)
    }

    /// Whether two checkpoints contradict each other: they belong to the same log, and neither extends the other. No
    /// honest cloud signs both (PROTOCOL.md section 12).
    pub fn diverges_from(&self, other: &Self) -> bool {
        self.origin == other.origin && !self.grew_from(other) && !other.grew_from(self)
    }

    /// Signs this checkpoint with one node's key.
    pub fn sign(&self, node: &NodeId, key: &SigningKey) -> NodeSignature {
        let key_id = key_id(&self.origin.key_name(node), &key.public());
        NodeSignature { node: node.clone(), key_id, signature: key.sign(self.text().as_bytes()) }
    }

    /// Verifies one node's signature on this checkpoint. The Raft leader does so before it counts the signature towards
    /// the number that the checkpoint needs.
    pub fn verify_one(&self, signature: &NodeSignature, opening: &Opening) -> Result<(), NoteError> {
        self.check_form()?;
        self.check_signature(&self.text(), signature, opening)
    }

    /// Parses a checkpoint's text without its signatures. It accepts only the exact form that `text` writes.
    pub fn parse(text: &str) -> Result<Self, NoteError> {
        if text.len() > MAX_NOTE_BYTES {
            return Err(NoteError::Malformed(format!("{} bytes, at most {MAX_NOTE_BYTES} are allowed", text.len())));
        }

        let mut lines = text.split_terminator('\n');
        let mut next = |what: &str| lines.next().ok_or_else(|| NoteError::Malformed(format!("the {what} is missing")));
        let origin = Origin::parse(next("origin line")?)?;
        let size = parse_size(next("size line")?)?;
        let root = parse_root(next("root line")?)?;

        let mut body = Self { origin, size, root, audits: Vec::new(), closings: Vec::new() };
        for line in lines {
            body.parse_extension(line)?;
        }

        // Checkpoints are compared by their signed text, so each must have exactly one (PROTOCOL.md section 9).
        body.check_form()?;
        if body.text() != text {
            return Err(NoteError::Malformed("the text is not in canonical form".into()));
        }
        Ok(body)
    }

    fn parse_extension(&mut self, line: &str) -> Result<(), NoteError> {
        let fields: Vec<&str> = line.split(' ').collect();
        let [word, origin, size, root] = fields[..] else {
            return Err(NoteError::Malformed(format!("{:?} is not an extension line", shorten(line))));
        };

        let Origin { fed, cloud, epoch } = Origin::parse(origin)?;
        if fed != self.origin.fed {
            return Err(NoteError::Malformed("an extension line names another federation".into()));
        }

        let size = parse_size(size)?;
        let root = parse_root(root)?;
        match word {
            "audited" => self.audits.push(Audit { cloud, epoch, size, root }),
            "closed" => self.closings.push(Closing { cloud, epoch, size, root }),
            _ => {
                return Err(NoteError::Malformed(format!("unknown extension {:?}", shorten(word))));
            }
        }
        Ok(())
    }

    /// Checks the form that PROTOCOL.md section 9 requires of a checkpoint: audits are sorted, no log is audited twice
    /// or closed twice, and no audit or closing names the checkpoint's own cloud. Otherwise one checkpoint could state
    /// two different sizes or roots for the same log.
    fn check_form(&self) -> Result<(), NoteError> {
        let audits: Vec<_> = self.audits.iter().map(|audit| (&audit.cloud, &audit.epoch)).collect();
        let mut closings: Vec<_> = self.closings.iter().map(|closing| (&closing.cloud, &closing.epoch)).collect();
        if audits.windows(2).any(|pair| pair[0] >= pair[1]) {
            return Err(NoteError::Malformed("its audits are not sorted, or name a log twice".into()));
        }

        closings.sort_unstable();
        if closings.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(NoteError::Malformed("its closings name a log twice".into()));
        }

        if audits.iter().chain(&closings).any(|(cloud, _)| **cloud == self.origin.cloud) {
            return Err(NoteError::Malformed("a cloud cannot audit or close its own log".into()));
        }
        Ok(())
    }

    fn check_signature(&self, text: &str, signed: &NodeSignature, opening: &Opening) -> Result<(), NoteError> {
        self.origin.check(&self.origin.fed, opening)?;
        let node = &signed.node;
        let key = opening.key(node).ok_or_else(|| NoteError::UnknownNode(node.clone()))?;
        if signed.key_id != key_id(&self.origin.key_name(node), key) {
            return Err(NoteError::BadSignature(node.clone()));
        }
        key.verify(text.as_bytes(), &signed.signature).map_err(|_| NoteError::BadSignature(node.clone()))
    }
}

impl SignedNote {
    /// Encodes the signed checkpoint in the C2SP signed-note format: text, empty line, signature lines.
    pub fn text(&self) -> String {
        let mut out = self.body.text();
        out.push('\n');
        for NodeSignature { node, key_id, signature } in &self.signatures {
            let mut blob = key_id.to_vec();
            blob.extend_from_slice(&signature.0);
            let name = self.body.origin.key_name(node);
            out.push_str(&format!("{SIGNATURE_PREFIX}{name} {}\n", BASE64.encode(blob)));
        }
        out
    }

    /// Parses a checkpoint with its signatures. It accepts only the exact form that `text` writes.
    pub fn parse(text: &str) -> Result<Self, NoteError> {
        if text.len() > MAX_NOTE_BYTES {
            return Err(NoteError::Malformed(format!("{} bytes, at most {MAX_NOTE_BYTES} are allowed", text.len())));
        }
        let Some(end) = text.find("\n\n") else {
            return Err(NoteError::Malformed("no empty line before the signatures".into()));
        };
        let body = NoteBody::parse(&text[..=end])?;
        let lines = text[end + 2..].split_terminator('\n');
        let signatures = lines.map(|line| parse_signature(&body.origin, line)).collect::<Result<Vec<_>, _>>()?;
        let note = Self { body, signatures };
        note.check_order()?;
        if note.text() != text {
            return Err(NoteError::Malformed("the text is not in canonical form".into()));
        }
        Ok(note)
    }

    /// Reads and parses a signed checkpoint that is a field of a certificate or of evidence.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Self::parse(reader.text(MAX_NOTE_BYTES)?).map_err(|error| WireError(error.to_string()))
    }

    /// Verifies that the checkpoint names the expected log, and has exactly `threshold` valid signatures by distinct
    /// nodes of one signer set (PROTOCOL.md section 9). With fewer, a minority of a cloud's nodes could speak for the
    /// cloud. `opening` is the checkpoint's epoch certificate or a later signer set of that epoch, and must already be
    /// trusted. A caller that does not know which set signed must use [`Self::verify_among`].
    pub fn verify(&self, fed: &FedId, opening: &Opening) -> Result<(), NoteError> {
        self.body.origin.check(fed, opening)?;
        self.body.check_form()?;

        // Exactly the threshold of nodes must sign, each once (PROTOCOL.md section 9). With fewer, a minority of a
        // cloud's nodes could speak for it.
        let one_less = mutant!(ThresholdOneLess) && self.signatures.len() + 1 == opening.threshold as usize;
        if self.signatures.len() != opening.threshold as usize && !one_less {
            return Err(NoteError::WrongCount { found: self.signatures.len(), threshold: opening.threshold });
        }
        self.check_order()?;

        let text = self.body.text();
        self.signatures.iter().try_for_each(|signed| self.body.check_signature(&text, signed, opening))
    }

    /// Verifies the checkpoint starting from the genesis. It finds the checkpoint's epoch certificate and signer set in
    /// `openings`, and trusts them only if the cloud's root key signed them (PROTOCOL.md section 3). Otherwise anyone
    /// could supply keys and forge a checkpoint.
    pub fn verify_among(&self, genesis: &Genesis, openings: &[Opening]) -> Result<(), NoteError> {
        let roots = Roots::among(genesis, openings);
        self.verify_in_any_set(roots.fed_id(), openings, |keys| check_root_signature(keys, &roots))
    }

    /// Like [`Self::verify_among`], for epoch certificates and signer sets that the caller already trusts.
    pub fn verify_trusted(&self, fed: &FedId, openings: &[Opening]) -> Result<(), NoteError> {
        self.verify_in_any_set(fed, openings, |_| Ok(()))
    }

    /// [`Self::verify_among`] for Raft entries from before rules 13, which try only one signer set.
    pub(crate) fn verify_before_rules_13(&self, genesis: &Genesis, openings: &[Opening]) -> Result<(), NoteError> {
        let roots = Roots::among(genesis, openings);
        let check_root = |keys: &Opening| check_root_signature(keys, &roots);
        let epoch = self.epoch_among(roots.fed_id(), openings)?;
        check_root(epoch)?;
        self.verify_in_newest_set(roots.fed_id(), epoch, openings, check_root)
    }

    /// Accepts the checkpoint if any signer set of its epoch signed it, and `check_root` accepts both.
    fn verify_in_any_set(
        &self,
        fed: &FedId,
        openings: &[Opening],
        check_root: impl Fn(&Opening) -> Result<(), OpeningError>,
    ) -> Result<(), NoteError> {
        let epoch = self.epoch_among(fed, openings)?;
        check_root(epoch)?;
        self.body.check_form()?;

        // The key ids spare the sets that cannot have signed. Usually one is left.
        let named = epoch.with_signer_sets(openings).filter(|set| self.names_keys_of(set));
        let named = named.take(if mutant!(OnlyNewestSignersTried) { 1 } else { usize::MAX });
        let signatures = Vec::from_iter(self.signatures.iter().map(|signed| (&signed.node, &signed.signature)));
        let text = self.body.text();
        if signers_among(named, text.as_bytes(), &signatures).any(|set| set.is_epoch() || check_root(set).is_ok()) {
            return Ok(());
        }

        // No set signed it. The newest one gives the reason.
        self.verify_in_newest_set(fed, epoch, openings, check_root)
    }

    /// Verifies the checkpoint against the last of the sets that its key ids name, or else its epoch certificate.
    fn verify_in_newest_set(
        &self,
        fed: &FedId,
        epoch: &Opening,
        openings: &[Opening],
        check_root: impl Fn(&Opening) -> Result<(), OpeningError>,
    ) -> Result<(), NoteError> {
        let set = epoch.with_signer_sets(openings).find(|set| self.names_keys_of(set)).unwrap_or(epoch);
        if !set.is_epoch() {
            check_root(set)?;
        }
        self.verify(fed, set)
    }

    /// Finds the certificate of the checkpoint's epoch. It is not verified.
    fn epoch_among<'a>(&self, fed: &FedId, openings: &'a [Opening]) -> Result<&'a Opening, NoteError> {
        let origin = &self.body.origin;
        if origin.fed != *fed {
            let expected = format!("federation {fed}, which this trust bundle is for");
            return Err(NoteError::OtherOrigin { found: origin.to_string(), expected });
        }

        let epoch = openings.iter().find(|opening| opening.is_epoch() && Origin::of(fed, opening) == *origin);
        epoch.ok_or_else(|| NoteError::UnknownEpoch(origin.to_string()))
    }

    /// Whether the key ids of all signatures on the checkpoint belong to this signer set. This verifies no signature,
    /// and can hold for several sets.
    pub(crate) fn names_keys_of(&self, set: &Opening) -> bool {
        let is_named = |signed: &NodeSignature| {
            set.key(&signed.node)
                .is_some_and(|key| signed.key_id == key_id(&self.body.origin.key_name(&signed.node), key))
        };
        !self.signatures.is_empty() && self.signatures.iter().all(is_named)
    }

    fn check_order(&self) -> Result<(), NoteError> {
        match self.signatures.windows(2).find(|pair| pair[0].node >= pair[1].node) {
            None => Ok(()),
            Some(pair) if pair[0].node == pair[1].node => Err(NoteError::UnknownNode(pair[1].node.clone())),
            Some(_) => Err(NoteError::Malformed("the signatures are not sorted by node".into())),
        }
    }
}

/// Checks that the cloud's root key vouches for an epoch certificate or a signer set.
fn check_root_signature(keys: &Opening, roots: &Roots) -> Result<(), OpeningError> {
    if !keys.is_epoch() && mutant!(SignerSetNotChecked) { Ok(()) } else { keys.check_under(roots) }
}

/// Computes the 4-byte id by which a C2SP signed note refers to an Ed25519 key with this name.
fn key_id(name: &str, key: &PublicKey) -> [u8; 4] {
    let mut bytes = name.as_bytes().to_vec();
    bytes.extend_from_slice(&[b'\n', ED25519]);
    bytes.extend_from_slice(&key.to_bytes());
    let Hash([a, b, c, d, ..]) = sha256(&bytes);
    [a, b, c, d]
}

fn parse_signature(origin: &Origin, line: &str) -> Result<NodeSignature, NoteError> {
    let malformed = || NoteError::Malformed(format!("{:?} is not a signature line of {origin}", shorten(line)));
    let signed = line.strip_prefix(SIGNATURE_PREFIX).ok_or_else(malformed)?;
    let (name, blob) = signed.split_once(' ').ok_or_else(malformed)?;
    let (prefix, node) = name.rsplit_once('/').ok_or_else(malformed)?;
    if Origin::parse(prefix)? != *origin {
        return Err(malformed());
    }
    let node = NodeId::new(node).map_err(|_| malformed())?;
    let blob = BASE64.decode(blob).map_err(|_| malformed())?;
    let (key_id, signature) = blob.split_first_chunk::<4>().ok_or_else(malformed)?;
    let signature = Signature(signature.try_into().map_err(|_| malformed())?);
    Ok(NodeSignature { node, key_id: *key_id, signature })
}

fn parse_size(text: &str) -> Result<u64, NoteError> {
    text.parse().map_err(|_| NoteError::Malformed(format!("{:?} is not a size", shorten(text))))
}

fn parse_root(text: &str) -> Result<Hash, NoteError> {
    let bytes = BASE64.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.map(Hash).ok_or_else(|| NoteError::Malformed(format!("{:?} is not a root in base64", shorten(text))))
}
