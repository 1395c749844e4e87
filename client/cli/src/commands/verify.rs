//! `tercet verify`: recognises a file by its content and verifies it, without a network or a cluster.

use clap::{Args, ValueEnum};
use serde_json::json;
use std::io::Read;
use std::path::PathBuf;
use tercet::consistency;
use tercet::events::level_name;
use tercet::verify::{Checked, CheckedEvidence, is_against_predecessor, is_proof, read_trust};
use tercet_backup::{is_age, is_backup};
use tercet_cli_events::commands::audit;
use tercet_cli_events::commands::event::content::{self, ExpectedPayload, Length};
use tercet_cli_events::commands::event::decided;
use tercet_cli_events::commands::role;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::proofs::{named_trust_bundle, no_trust, refuse};
use tercet_cli_kit::session::{Globals, MAX_FILE_BYTES, open, read_from, unreadable};
use tercet_cli_operate::commands::backup;
use tercet_cli_services::commands::device::hardware;
use tercet_core::audit::bundle::{Bundle, Proven};
use tercet_core::audit::period::{self, Period};
use tercet_core::billing::invoices::Invoice;
use tercet_core::certificate::{TrustBundle, Verified};
use tercet_core::confirmers::Export;
use tercet_core::content::Content;
use tercet_core::ids::{CloudId, FedId};
use tercet_core::position;
use tercet_core::register::{CHANGES, MOTIONS};
use tercet_core::signature::PublicKey;
use tercet_survey::hardware::is_readable;

/// The note that tells the user what an offline check cannot detect.
const REVIEW_NOTE: &str =
    "REVIEW cannot be seen offline: only the clouds know whether one of the signers was later convicted";
/// The length of the start of a file by which a backup is recognised.
const HEAD_BYTES: u64 = 64;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet verify order-17.cert --trust trust.json
  tercet verify order-17.cert --trust trust.json --fed-id 3f1c... -o json
  tercet verify order-17.cert --trust trust.json --expect certificate --payload-file order.json
  tercet verify pay-1.decisions --trust trust.json --confirmer aws=KEY --confirmer gcp=KEY --expect confirmed
  tercet verify pay-2027-01.period --trust trust.json --expect period
  tercet verify evidence.bin --trust trust.json --expect evidence
  tercet verify \"$TERCET_GRANT\"
  tercet verify aws.backup --passphrase-file backup.passphrase
  tercet verify report.bin vcek.der chain.pem

The file is recognised by its content: a certificate, confirmers' decisions, evidence, an audit bundle, a tenant's period, a change's position, a role's grant, a backup or a device's attestation.
A backup must be of the trust bundle's federation, if there is a trust bundle. An attestation needs none.
For more checks of an audit bundle, see `tercet audit verify`.

Exit codes: 0 verified; 3 refused, damaged or not of the expected kind, with the reason, and for the proof of a rejection, a lie or an omission \
unless --expect names it; 2 a file cannot be read or the trust bundle is invalid.")]
pub struct Verify {
    /// The file, or all files of an attestation; - reads stdin. A certificate or evidence may be inside the plain text of an e-mail
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Refuse a file of any other kind
    #[arg(long, value_enum, value_name = "KIND")]
    expect: Option<Kind>,
    #[command(flatten)]
    payload: ExpectedPayload,
    /// A confirmer's cloud and public key, for a file with decisions; may be repeated
    #[arg(long = "confirmer", value_name = "CLOUD=KEY", value_parser = decided::parse_confirmer)]
    confirmers: Vec<(CloudId, PublicKey)>,
    /// The trust bundle: the cluster's public keys [default: the context's]
    #[arg(long, value_name = "BUNDLE")]
    trust: Option<PathBuf>,
    /// Refuse a trust bundle with another federation id than this one
    #[arg(long, value_name = "HEX")]
    fed_id: Option<FedId>,
    /// The file with the passphrase of an encrypted backup
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    #[command(flatten)]
    attestation: hardware::Options,
}

/// What a file proves. The names are those of `kind` in the JSON output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// the certificate of a FINAL or SEALED event
    Certificate,
    /// the decisions of the confirmers who confirmed an event
    Confirmed,
    /// the decisions of the confirmers who rejected an event
    Rejected,
    /// a proof that a cloud lied
    Evidence,
    /// a proof that an event is in the audit log
    Event,
    /// a proof that an event was left out of the audit log
    Omission,
    /// a proof that an invoice is in the ledger
    Invoice,
    /// a proof that another row is in the ledger
    LedgerRow,
    /// all outcomes of a tenant between two snapshots
    Period,
    /// a proof of a change's position in the register
    Position,
    /// a role's grant
    Grant,
    /// a cloud's backup
    Backup,
    /// a device's attestation
    Attestation,
}

impl Kind {
    fn of_bundle(subject: &Proven) -> Self {
        match subject {
            Proven::Event { .. } => Self::Event,
            Proven::Omission { .. } => Self::Omission,
            Proven::LedgerRow(row) if Invoice::from_row(row).is_ok() => Self::Invoice,
            Proven::LedgerRow(_) => Self::LedgerRow,
        }
    }
}

impl Verify {
    /// Refuses a kind that `--expect` does not name. Call it before printing, so that such a file is never shown as verified.
    fn admit(&self, found: Kind) -> Result<(), Failure> {
        self.admit_event(found, None)
    }

    /// The same for a file that may prove an event, whose payload must then be the expected one.
    fn admit_event(&self, found: Kind, content: Option<&Content>) -> Result<(), Failure> {
        // With --confirmer, success must mean that those keys have decided.
        if !self.confirmers.is_empty() && ![Kind::Confirmed, Kind::Rejected, Kind::Period].contains(&found) {
            let advice = "ask for the one that `tercet event certificate ID --decisions` writes";
            return Err(Failure::new(REFUSED, format!("REFUSED: this file has no confirmers' decisions; {advice}")));
        }
        let Some(expected) = self.expect.filter(|expected| *expected != found) else {
            return self.payload.check(content);
        };
        let [expected, found] = [expected, found].map(|kind| kind.to_possible_value().unwrap_or_default());
        let meaning = found.get_help().map(ToString::to_string).unwrap_or_default();
        let (expected, found) = (expected.get_name(), found.get_name());
        Err(Failure::new(REFUSED, format!("REFUSED: the file's kind is not {expected}, but {found} ({meaning})")))
    }

    /// A script takes success for good news, so a genuine proof of bad news fails unless `--expect` asks for it.
    fn conclude(&self, found: Kind) -> Result<(), Failure> {
        let (news, name) = match found {
            Kind::Rejected => ("the event was rejected", "rejected"),
            Kind::Evidence => ("a cloud lied", "evidence"),
            Kind::Omission => ("the event was left out of the audit log", "omission"),
            _ => return Ok(()),
        };
        if self.expect == Some(found) {
            return Ok(());
        }
        Err(Failure::new(
            REFUSED,
            format!("the file is genuine, and proves that {news}; to accept that, pass --expect {name}"),
        ))
    }
}

pub fn run(globals: &Globals, command: &Verify) -> Result<(), Failure> {
    // A backup or an attestation can be verified without a trust bundle, but not with one that is unusable.
    let trust = named_trust_bundle(globals, command.trust.as_deref(), command.fed_id.as_ref())?.ok_or_else(no_trust);
    if let [text] = &command.files[..]
        && let Some(grant) = text.to_str().filter(|text| role::verify::is_grant(text))
    {
        return check_grant(globals, command, grant, &trust?);
    }
    let is_for_attestation = command.files.len() > 1 || command.attestation != hardware::Options::default();
    // The file is opened only once, because it may be a pipe. A backup is streamed, because it may not fit in memory.
    let (path, mut head) = (&command.files[0], Vec::new());
    let mut rest = open(path)?;
    rest.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(|error| unreadable(path, &error))?;
    let input = head.as_slice().chain(rest);
    if !is_for_attestation && (is_backup(&head[..]).unwrap_or(false) || is_age(&head[..]).unwrap_or(false)) {
        command.admit(Kind::Backup)?;
        // A backup carries its own keys, so its federation id and the root updates tie it to the trust bundle.
        let trust = trust.ok();
        let federation = trust.as_ref().map(|trust| trust.genesis.fed_id()).or(command.fed_id);
        if federation.is_none() {
            globals.warn("this may be any cluster's backup; pass --trust or --fed-id to check that".into());
        }
        return backup::verify::check(
            globals,
            input,
            path,
            command.passphrase_file.as_deref(),
            federation,
            trust.as_ref(),
        );
    }
    if !is_for_attestation && Period::is_one(&head) {
        let (bytes, trust) = (read_from(input, path, 2 * period::MAX_BYTES as u64, |_| Ok(()))?, trust?);
        let verified = audit::period::verify(&bytes, &trust, &command.confirmers)?;
        command.admit(Kind::Period)?;
        return audit::period::show(globals, &verified, &trust, !command.confirmers.is_empty());
    }
    let bytes = read_from(input, path, MAX_FILE_BYTES, |_| Ok(()))?;
    let text = tercet_core::text::decode(&bytes).unwrap_or_default();
    match () {
        () if is_for_attestation => attestation(globals, command, &bytes),
        () if Bundle::is_one(&bytes) => {
            let admit = |it: &Proven| command.admit_event(Kind::of_bundle(it), audit::verify::content_of(it));
            let proven = audit::verify::check(globals, &bytes, &trust?, &Default::default(), admit)?;
            command.conclude(Kind::of_bundle(&proven))
        }
        () if Export::is_one(&bytes) => {
            let trust = trust?;
            let verified = decided::verify(&bytes, &trust, &command.confirmers)?;
            let kind = if verified.certificate.is_some() { Kind::Confirmed } else { Kind::Rejected };
            command.admit_event(kind, Some(&verified.content))?;
            decided::show(globals, &verified, &trust)?;
            command.conclude(kind)
        }
        () if position::is_proof(&bytes) => check_position(globals, command, &bytes, &trust?),
        () if is_proof(&bytes) => proof(globals, command, &bytes, &trust?),
        () if role::verify::is_grant(&text) => check_grant(globals, command, &text, &trust?),
        () if is_readable(&bytes) => attestation(globals, command, &bytes),
        () => Err(Failure::new(trust.map_or_else(|failure| failure.code, |_| REFUSED), unknown(&bytes))),
    }
}

fn check_grant(globals: &Globals, command: &Verify, text: &str, trust: &TrustBundle) -> Result<(), Failure> {
    command.admit(Kind::Grant)?;
    role::verify::check(globals, text, trust)
}

fn check_position(globals: &Globals, command: &Verify, bytes: &[u8], trust: &TrustBundle) -> Result<(), Failure> {
    let verified = position::verify(bytes, trust).map_err(|why| Failure::new(REFUSED, format!("REFUSED: {why}")))?;
    command.admit(Kind::Position)?;

    let position::Verified { change: id, payload, height, index, time, sealed_by } = verified;
    let change = serde_json::from_slice::<serde_json::Value>(&payload).unwrap_or_default();
    let fed_id = trust.genesis.fed_id();
    if globals.is_json() {
        return output::json(&json!({
            "kind": "position",
            "id": id,
            "height": height,
            "index": index,
            "time": time,
            "sealedBy": sealed_by,
            "change": change,
            "trustVersion": trust.version,
            "fedId": fed_id,
        }));
    }

    output::print(&output::fields(&[
        ("VERIFIED", format!("position of a change: block {height}, index {index}")),
        ("change id", id.to_string()),
        ("block time", output::moment(&json!(time.0))),
        ("sealed by", Vec::from_iter(sealed_by.iter().map(CloudId::as_str)).join(", ")),
        ("trust bundle", format!("version {}, federation {fed_id}", trust.version)),
        ("not shown", "whether the change was carried out or refused at that position".to_owned()),
    ]))?;
    output::print(&format!("\n{change:#}"))
}

fn proof(globals: &Globals, command: &Verify, bytes: &[u8], trust: &TrustBundle) -> Result<(), Failure> {
    match tercet::verify::verify(bytes, trust).map_err(refuse)? {
        Checked::Certificate(verified) => {
            command.admit_event(Kind::Certificate, Some(&verified.content))?;
            show_certificate(globals, &verified, trust)
        }
        Checked::Evidence(evidence) => {
            command.admit(Kind::Evidence)?;
            show_evidence(globals, &evidence, is_against_predecessor(bytes, trust), trust)?;
            command.conclude(Kind::Evidence)
        }
    }
}

fn attestation(globals: &Globals, command: &Verify, first: &[u8]) -> Result<(), Failure> {
    let files = [vec![first.to_vec()], hardware::read(&command.files[1..])?].concat();
    if !files.iter().any(|file| is_readable(file)) {
        return Err(Failure::usage(
            "several files, --root and --at are only for a device's attestation; pass one file",
        ));
    }
    command.admit(Kind::Attestation)?;
    // With these options, success must mean that the cluster signed the file.
    if command.trust.is_some() || command.fed_id.is_some() {
        let why = "this is a device's attestation, which no cluster signs; leave out --trust and --fed-id";
        return Err(Failure::new(REFUSED, why));
    }
    hardware::verify(globals, &command.files, &files, &command.attestation)
}

/// Says why a file is not one that this command verifies.
fn unknown(bytes: &[u8]) -> &'static str {
    match () {
        () if bytes.is_empty() => "the file is empty; fetch it again",
        () if read_trust(bytes, None).is_ok() => "this is a trust bundle; pass it as --trust, with the file to verify",
        () if consistency::Proof::decode(bytes).is_some() => {
            "this is a saved proof, which needs the bundle that you kept; run `tercet audit verify --since BUNDLE --proof FILE`"
        }
        () => {
            "this is neither a certificate nor evidence, an audit bundle, a tenant's period, a change's position, a role's grant, a backup or a device's attestation"
        }
    }
}

fn show_certificate(globals: &Globals, verified: &Verified, trust: &TrustBundle) -> Result<(), Failure> {
    let (content, envelope) = (&verified.content, &verified.envelope);
    // For a change or a proposal, the payload is shown indented, below the rest.
    let is_change = content.tenant.is_reserved() && [CHANGES, MOTIONS].contains(&content.key.source());
    let change = is_change.then(|| serde_json::from_slice::<serde_json::Value>(&content.payload).ok()).flatten();
    if globals.is_json() {
        let shown = json!({
            "kind": "certificate",
            "level": verified.level,
            "tenant": content.tenant,
            "contentHash": verified.content_hash,
            "hash": verified.hash,
            "payloadBytes": content.payload.len(),
            "change": change,
            "originCloud": envelope.origin_cloud,
            "region": envelope.region,
            "logicalClock": envelope.logical_clock,
            "createdAt": envelope.created_at,
            "voters": verified.voters,
            "auditors": verified.auditors,
            "trustVersion": verified.trust_version,
            "fedId": trust.genesis.fed_id(),
            "review": "unknown offline",
        });
        return output::json(&content::with_json(shown, content));
    }
    let names = |clouds: &[CloudId]| clouds.iter().map(CloudId::as_str).collect::<Vec<_>>().join(", ");
    let promise = match level_name(verified.level) {
        "SEALED" => "two clouds agree and the third audited both",
        _ => "two clouds agree and audited each other",
    };
    let mut fields = vec![
        ("VERIFIED", format!("certificate, {} ({promise})", output::level(verified.level))),
        ("tenant", content.tenant.to_string()),
        ("event id", content.key.id().to_owned()),
        ("source", content.key.source().to_owned()),
        ("content hash", verified.content_hash.to_string()),
        ("hash", verified.hash.to_string()),
    ];
    if change.is_none() {
        fields.extend(content::rows(&content.into(), Length::Whole));
    }
    fields.extend([
        ("origin", format!("{} ({})", envelope.origin_cloud, envelope.region)),
        ("created", output::moment(&json!(envelope.created_at.0))),
        ("voters", names(&verified.voters)),
        ("auditors", names(&verified.auditors)),
        ("trust bundle", format!("version {}, federation {}", verified.trust_version, trust.genesis.fed_id())),
        ("not shown", REVIEW_NOTE.to_owned()),
    ]);
    output::print(&output::fields(&fields))?;
    change.map_or(Ok(()), |change| output::print(&format!("\n{change:#}")))
}

fn show_evidence(
    globals: &Globals,
    evidence: &CheckedEvidence,
    is_replaced: bool,
    trust: &TrustBundle,
) -> Result<(), Failure> {
    let fed_id = trust.genesis.fed_id();
    if globals.is_json() {
        return output::json(&json!({
            "kind": "evidence",
            "lie": evidence.kind,
            "cloud": evidence.cloud,
            "replaced": is_replaced,
            "id": evidence.id,
            "trustVersion": trust.version,
            "fedId": fed_id,
        }));
    }
    let what = match evidence.kind {
        "double-vote" => "it signed two different votes for one event",
        "fork-at-size" => "it signed two different logs of one size",
        "diverging-notes" => "it signed two checkpoints, neither of which extends the other",
        "double-lease-vote" => "it signed two different votes for one token of a role",
        "double-block" => "it signed two different blocks for one place in the register",
        _ => "it signed two different votes at one position in its log",
    };
    let cloud = &evidence.cloud;
    let verdict = match is_replaced {
        true => format!(
            "a predecessor of cloud {cloud} lied, {what}; it has been replaced, and this does not accuse its successor"
        ),
        false => format!("cloud {cloud} lied, {what}"),
    };
    output::print(&output::fields(&[
        ("BYZANTINE", format!("evidence of a LIE: {verdict}")),
        ("lie", evidence.kind.to_owned()),
        ("evidence id", evidence.id.to_string()),
        ("trust bundle", format!("version {}, federation {fed_id}", trust.version)),
    ]))
}
