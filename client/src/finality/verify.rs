//! Offline verification of a certificate or evidence against a trust bundle, using only public keys. A file that cannot be parsed
//! is reported as damaged, so that a reader does not mistake a bad transfer for a forgery.

mod armor;

use serde::Serialize;
use tercet_core::canonical::canonicalise;
use tercet_core::certificate::{Certificate, TRUST_VERSION, TRUST_VERSION_WITH_ROOT_UPDATES, TrustBundle, Verified};
use tercet_core::epochs::Opening;
use tercet_core::evidence::Evidence;
use tercet_core::ids::{CloudId, FedId, Hash};
use tercet_core::leases::{Grant, NotGranted};
use tercet_core::roots::Roots;
use tercet_core::text;
use tercet_core::wire::{Reader, domain};

const IN_TRANSIT: &str = "it was changed in transit or cut short, so its signatures were not checked";
/// The length of a file's start that holds its domain, even after conversion to UTF-32.
const HEAD_BYTES: usize = 128;

/// Why a file was not verified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The trust bundle is damaged, has an unknown version, or fails its own checks.
    #[error("the trust bundle cannot be used: {0}")]
    BadTrust(String),
    /// The trust bundle is valid, but its federation id is `found` instead of the pinned one, `expected`.
    #[error("the trust bundle is of federation {found}, not of {expected}")]
    OtherFederation { found: FedId, expected: FedId },
    /// The file is neither a certificate nor evidence, in either form.
    #[error(
        "this is neither a certificate nor evidence; pass what `tercet event certificate` or `tercet evidence get` wrote"
    )]
    Unknown,
    /// The file is a certificate that is damaged or does not verify. The text says which.
    #[error("REFUSED certificate: {0}")]
    Certificate(String),
    /// The file is evidence that is damaged or does not verify. The text says which.
    #[error("REFUSED evidence: {0}")]
    Evidence(String),
}

/// A verified certificate or piece of evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Checked {
    /// The event, and the level that its certificate proves.
    Certificate(Box<Verified>),
    /// The proof that a cloud signed contradictory statements.
    Evidence(CheckedEvidence),
}

/// Verified evidence, which convicts a cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckedEvidence {
    /// The hash by which the clouds list this evidence.
    pub id: Hash,
    /// The cloud that is proven to have lied.
    pub cloud: CloudId,
    /// The kind of fault, such as `double-vote` or `fork-at-size`.
    pub kind: &'static str,
}

/// Reads a trust bundle and checks it as PROTOCOL.md, "Trust bundle", requires. `pinned` is the expected `fed_id`.
/// Without it, the bundle itself is trusted, and a forged one would make forged certificates verify.
pub fn read_trust(json: &[u8], pinned: Option<&FedId>) -> Result<TrustBundle, VerifyError> {
    let bad = |why: String| VerifyError::BadTrust(why);
    let json = text::decode(json).map_err(|error| bad(error.to_string()))?;
    let trust: TrustBundle = serde_json::from_str(&json).map_err(|error| {
        bad(format!("{error}. If it was changed in transit or cut short, copy it again as a file or an attachment"))
    })?;
    // Accept only the one spelling that PROTOCOL.md, "Trust bundle", allows. serde also accepts arrays for objects and
    // upper-case hexadecimal, which another verifier could read differently.
    let written = serde_json::to_vec(&trust).map_err(|error| bad(error.to_string()))?;
    let [found, one_form] = [json.as_bytes(), &written].map(canonicalise);
    if found.map_err(|error| bad(error.to_string()))? != one_form.map_err(|error| bad(error.to_string()))? {
        return Err(bad(
            "it was rewritten: objects must stay objects, and keys and signatures lower-case hexadecimal".into()
        ));
    }
    if !(TRUST_VERSION..=TRUST_VERSION_WITH_ROOT_UPDATES).contains(&trust.version) {
        let known = format!("{TRUST_VERSION} to {TRUST_VERSION_WITH_ROOT_UPDATES}");
        return Err(bad(format!("it has version {}, this program reads {known}", trust.version)));
    }
    trust.genesis.check().map_err(|error| bad(error.to_string()))?;
    let mut roots = Roots::new(&trust.genesis);
    for update in trust.openings.iter().filter_map(Opening::root_update) {
        roots.push(update).map_err(|error| bad(error.to_string()))?;
    }
    for opening in trust.openings.iter().filter(|opening| !opening.is_root_update()) {
        opening.check_under(&roots).map_err(|error| bad(error.to_string()))?;
    }
    let found = trust.genesis.fed_id();
    match pinned {
        Some(&expected) if expected != found => Err(VerifyError::OtherFederation { found, expected }),
        _ => Ok(trust),
    }
}

/// Verifies a certificate or evidence, in the binary form or in the text form of [`to_text`].
pub fn verify(bytes: &[u8], trust: &TrustBundle) -> Result<Checked, VerifyError> {
    if let Some(kind) = Kind::of_binary(bytes) {
        return kind.verify(bytes, trust);
    }
    let mut blocks = Kind::ALL.into_iter().filter_map(|kind| Some((kind, armor::read(kind.label(), bytes)?)));
    match (blocks.next().ok_or(VerifyError::Unknown)?, blocks.next()) {
        ((kind, Ok(bytes)), None) => kind.verify(&bytes, trust),
        ((kind, Err(armor::Fault::Damaged)), None) => {
            Err(kind.refuse(format!("{IN_TRANSIT}. Copy the text again, from its BEGIN line to its END line")))
        }
        ((kind, _), _) => {
            Err(kind.refuse("the file has several different blocks; save each in a file of its own".into()))
        }
    }
}

/// Whether a file holds evidence against a cloud that has been replaced since. Such evidence says nothing about the
/// successor, which has the same name. Call [`verify`] first.
pub fn is_against_predecessor(file: &[u8], trust: &TrustBundle) -> bool {
    let bytes = if is_binary(file) {
        Some(file.to_vec())
    } else {
        armor::read(Kind::Evidence.label(), file).and_then(Result::ok)
    };
    let evidence = bytes.and_then(|bytes| Evidence::decode(&bytes).ok());
    evidence.is_some_and(|evidence| evidence.is_against_predecessor(&trust.genesis, &trust.openings))
}

/// Whether a file holds a certificate or evidence in either form, which may be damaged.
#[doc(hidden)]
pub fn is_proof(file: &[u8]) -> bool {
    is_binary(file) || Kind::ALL.into_iter().any(|kind| armor::read(kind.label(), file).is_some())
}

pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    Kind::of_binary(bytes).is_some()
}

/// The text form of a binary certificate or evidence. It survives e-mail and chat, and [`verify`] reads it.
pub fn to_text(bytes: &[u8]) -> Result<String, VerifyError> {
    Ok(armor::write(Kind::of_binary(bytes).ok_or(VerifyError::Unknown)?.label(), bytes))
}

/// The binary form of a certificate that a file holds in either form. It is not verified.
pub fn binary_certificate(file: &[u8]) -> Option<Vec<u8>> {
    match Kind::of_binary(file) {
        Some(kind) => matches!(kind, Kind::Certificate).then(|| file.to_vec()),
        None => armor::read(Kind::Certificate.label(), file)?.ok(),
    }
}

/// Reads a grant that a person pasted: it may be wrapped over several lines, or quoted with `>`.
pub fn read_grant(text: &str) -> Result<Grant, NotGranted> {
    let text: String = text.chars().filter(|char| !char.is_whitespace() && *char != '>').collect();
    Grant::from_text(&text).map_err(|_| NotGranted::Malformed(format!("{IN_TRANSIT}. Copy the whole grant again")))
}

#[derive(Clone, Copy)]
enum Kind {
    Certificate,
    Evidence,
}

impl Kind {
    const ALL: [Self; 2] = [Self::Certificate, Self::Evidence];

    /// Recognises a binary file by its domain string, even if a text transfer has added a byte order mark or zero
    /// bytes.
    fn of_binary(bytes: &[u8]) -> Option<Self> {
        let head = bytes.iter().take(HEAD_BYTES).filter(|byte| byte.is_ascii_graphic());
        let head: String = head.copied().map(char::from).collect();
        Self::ALL.into_iter().find(|kind| {
            let domain = match kind {
                Self::Certificate => domain::CERTIFICATE,
                Self::Evidence => domain::EVIDENCE,
            };
            Reader::new(bytes, domain).is_ok() || head.starts_with(domain)
        })
    }

    fn label(self) -> &'static str {
        match self {
            Self::Certificate => "CERTIFICATE",
            Self::Evidence => "EVIDENCE",
        }
    }

    fn verify(self, bytes: &[u8], trust: &TrustBundle) -> Result<Checked, VerifyError> {
        let damaged = |command: &str| {
            self.refuse(format!(
                "{IN_TRANSIT}. It is a binary file: copy it again in binary mode, or ask for the text form, which \
                 {command} writes"
            ))
        };
        match self {
            Self::Certificate => match Certificate::verify(bytes, trust) {
                Ok(verified) => Ok(Checked::Certificate(Box::new(verified))),
                Err(_) if Certificate::decode(bytes).is_err() => Err(damaged("`tercet event certificate ID --text`")),
                Err(error) => Err(self.refuse(error.0)),
            },
            Self::Evidence => {
                let evidence = Evidence::decode(bytes).map_err(|_| damaged("`tercet evidence get ID --text`"))?;
                evidence.verify(&trust.genesis, &trust.openings).map_err(|error| self.refuse(error.to_string()))?;
                Ok(Checked::Evidence(CheckedEvidence {
                    id: evidence.id(),
                    kind: evidence.kind(),
                    cloud: evidence.cloud,
                }))
            }
        }
    }

    fn refuse(self, why: String) -> VerifyError {
        match self {
            Self::Certificate => VerifyError::Certificate(why),
            Self::Evidence => VerifyError::Evidence(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST_MAIL_LINE: usize = 72;

    #[test]
    fn a_bundle_has_one_form() {
        let bundle = include_str!("../../../docs/vectors/trust.json");
        let trust = read_trust(bundle.as_bytes(), None).unwrap();
        let text = serde_json::to_string(&trust).unwrap();
        let signature = serde_json::to_value(trust.openings[0].root_signature).unwrap();
        let voter = serde_json::to_value(&trust.genesis.voters[0]).unwrap();
        let members = ["cloud", "weight", "root_key"].map(|name| voter[name].clone());
        let (signature, voter) =
            (signature.as_str().unwrap(), serde_json::to_string(&trust.genesis.voters[0]).unwrap());
        for changed in [
            text.replace(signature, &signature.to_uppercase()),
            text.replace(&voter, &serde_json::to_string(&members).unwrap()),
        ] {
            assert_ne!(changed, text);
            let refused = read_trust(changed.as_bytes(), None).unwrap_err().to_string();
            assert!(refused.contains("lower-case hexadecimal"), "{refused}");
        }
    }

    fn trust() -> TrustBundle {
        read_trust(include_bytes!("../../../docs/vectors/trust.json"), None).unwrap()
    }

    /// The published certificates, then the published evidence.
    fn vectors() -> Vec<Vec<u8>> {
        let files = [
            (include_str!("../../../docs/vectors/certificates.json"), "certificates"),
            (include_str!("../../../docs/vectors/evidence.json"), "evidence"),
        ];
        let lists = files.map(|(json, name)| serde_json::from_str::<serde_json::Value>(json).unwrap()[name].take());
        let vectors = lists.iter().flat_map(|list| list.as_array().unwrap());
        vectors.map(|vector| hex::decode(vector["bytes"].as_str().unwrap()).unwrap()).collect()
    }

    fn utf16(text: &str) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn a_binary_file_that_was_sent_as_text_is_said_to_be_changed_in_transit() {
        let trust = trust();
        for bytes in vectors() {
            let latin: String = bytes.iter().copied().map(char::from).collect();
            let with_crlf = bytes.split(|byte| *byte == b'\n').collect::<Vec<_>>().join(b"\r\n".as_slice());
            let damaged = [
                with_crlf,
                utf16(&latin),
                format!("\u{feff}{latin}").into_bytes(),
                latin.replace('\0', " ").into_bytes(),
                latin.into_bytes(),
                String::from_utf8_lossy(&bytes).into_owned().into_bytes(),
                [&bytes[..], b"\n"].concat(),
                bytes[..bytes.len() / 2].to_vec(),
            ];
            for damaged in damaged.iter().filter(|damaged| **damaged != bytes) {
                let refused = verify(damaged, &trust).unwrap_err().to_string();
                assert!(refused.contains("changed in transit") && refused.contains("--text"), "{refused}");
            }
        }
    }

    #[test]
    fn the_text_form_survives_mail() {
        let trust = trust();
        for bytes in vectors() {
            let (checked, text) = (verify(&bytes, &trust).unwrap(), to_text(&bytes).unwrap());
            assert!(text.lines().all(|line| line.len() <= LONGEST_MAIL_LINE));
            let quoted: String = text.lines().map(|line| format!("> > {line} \r\n")).collect();
            for received in [
                format!("Hello,\n\nhere it is:\n{text}\nRegards, Zoë\n{quoted}").into_bytes(),
                text.replace('\n', " ").replace(' ', "\u{a0}").replace("--", "\u{2014}").into_bytes(),
                text.replace('=', "=3D").into_bytes(),
                utf16(&quoted),
                text.into_bytes(),
            ] {
                assert_eq!(verify(&received, &trust).as_ref(), Ok(&checked));
            }
        }
    }

    #[test]
    fn a_damaged_text_form_is_told_from_a_forged_one() {
        let (trust, vectors) = (trust(), vectors());
        let refused = |text: &str| verify(text.as_bytes(), &trust).unwrap_err().to_string();
        let text = to_text(&vectors[0]).unwrap();
        for line in text.lines().filter(|line| !line.is_empty()) {
            assert!(refused(&text.replacen(line, "", 1)).contains("changed in transit"), "without {line}");
        }
        let mut forged = vectors[0].clone();
        *forged.last_mut().unwrap() ^= 1;
        let forged = refused(&to_text(&forged).unwrap());
        assert!(forged.starts_with("REFUSED certificate") && !forged.contains("transit"), "{forged}");
        for other in [&vectors[1], vectors.last().unwrap()] {
            assert!(refused(&(text.clone() + &to_text(other).unwrap())).contains("several"));
        }
    }

    #[test]
    fn a_pasted_grant_may_be_wrapped_and_a_cut_one_is_said_to_be_damaged() {
        let vectors: serde_json::Value =
            serde_json::from_str(include_str!("../../../docs/vectors/leases.json")).unwrap();
        let grant = Grant::decode(&hex::decode(vectors["grants"][0]["bytes"].as_str().unwrap()).unwrap()).unwrap();
        let text = grant.to_text();
        let (head, tail) = text.split_at(LONGEST_MAIL_LINE);
        assert_eq!(read_grant(&format!("> {head}\r\n> {tail}\r\n")), Ok(grant));
        assert!(read_grant(head).unwrap_err().to_string().contains("changed in transit"));
    }

    #[test]
    fn a_bundle_that_mail_has_wrapped_is_said_to_be_changed_in_transit() {
        let line = serde_json::to_vec(&trust()).unwrap();
        let wrapped = line.chunks(LONGEST_MAIL_LINE).collect::<Vec<_>>().join(&b'\n');
        assert!(read_trust(&wrapped, None).unwrap_err().to_string().contains("changed in transit"));
    }

    #[test]
    fn a_bundle_that_is_not_json_is_refused_with_the_reason() {
        let error = read_trust(b"{", None).unwrap_err();
        assert!(error.to_string().starts_with("the trust bundle cannot be used"), "{error}");
    }
}
