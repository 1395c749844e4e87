//! An outsider who asks every correct cloud for certificates, keeps them, and verifies them with a trust bundle to
//! which it adds each key that a correct cloud trusts.

use crate::cloud::Cloud;
use crate::exceptions::Violation;
use crate::judge::{Fault, Invariant};
use crate::liar::event_key;
use crate::world::{World, tenant};
use std::collections::BTreeMap;
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::events::Level;
use tercet_core::ids::Hash;
use tercet_core::read::EventView;
use tercet_core::transparency::SignedNote;

#[derive(Clone, Default)]
pub struct Auditor {
    trust: Option<TrustBundle>,
    saved: BTreeMap<Subject, Vec<u8>>,
}

/// What a certificate proves, and the ids of the keys that signed it. The auditor keeps the first one of each.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    event: u64,
    level: Level,
    content: Hash,
    key_ids: Vec<[u8; 4]>,
}

/// The best certificate of an event that a cloud has built.
#[derive(Clone, Copy)]
pub struct Obtained {
    pub level: Level,
    /// The salted hash of the content that the cloud listed then.
    pub content: Option<Hash>,
    /// Whether the cloud had convicted the liar before it first built one of this level.
    pub is_after_conviction: bool,
}

impl World {
    /// Builds and verifies each event's certificate at each cloud. A checkpoint can overtake the leaves that it audits,
    /// so a certificate counts as lost only if the clouds `are_quiet`.
    pub fn check_certificates(&mut self, are_quiet: bool) -> Result<(), Fault> {
        if !self.has_switched() || self.events == 0 || self.memory.skipped.contains(&Invariant::Certificates) {
            return Ok(());
        }
        self.memory.auditor.learn_keys(&self.clouds)?;

        for at in 0..self.clouds.len() {
            let Some(note) = self.clouds[at].note() else { continue };
            for event in 0..self.events {
                let certificate = self.certificate(at, &note, event)?;
                self.check_level(at, event, certificate.as_ref().map(|it| it.level), are_quiet)?;
                certificate.map_or(Ok(()), |certificate| self.save_certificate(at, event, &certificate))?;
            }
        }
        Ok(())
    }

    fn save_certificate(&mut self, at: usize, event: u64, certificate: &Certificate) -> Result<(), Fault> {
        let Err(fault) = self.memory.auditor.save(event, certificate) else { return Ok(()) };
        let refusal = Violation::RefusedCertificate(&self.clouds[at], self.memory.auditor.trust());
        if fault.invariant == Invariant::Certificates && self.excuses(refusal) { Ok(()) } else { Err(fault) }
    }

    /// Builds a certificate as a node does, with what the other correct clouds hold.
    fn certificate(&self, at: usize, note: &SignedNote, event: u64) -> Result<Option<Certificate>, Fault> {
        let Cloud { state, records, .. } = &self.clouds[at];
        let key = event_key(event);
        let Some(tag) = state.tag(&tenant(), &key) else { return Ok(None) };

        let mut bodies = Vec::new();
        let mut testimony = Vec::new();
        for other in self.clouds.iter().filter(|it| it.id() != state.me()) {
            bodies.extend(other.state.bodies(&other.records, &[tag])?);
            testimony.extend(other.state.full_testimony(&other.records, &tag)?);
        }

        // A node verifies the other clouds' statements, so it can use only those whose signers it knows.
        testimony.retain(|statement| state.serial_of(&statement.note).is_some());
        Ok(state.certificate_from(records, note, &tenant(), &key, &bodies, &testimony)?)
    }

    /// Compares the level of the certificate that a cloud builds now with the best that it has built.
    fn check_level(&mut self, at: usize, event: u64, level: Option<Level>, are_quiet: bool) -> Result<(), Fault> {
        let Cloud { state, records, .. } = &self.clouds[at];
        let Some(EventView { record, .. }) = state.event(records, &tenant(), &event_key(event))? else { return Ok(()) };
        let before = self.memory.clouds[at].certificates.get(&event).copied();
        if let Some(level) = level.filter(|level| before.is_none_or(|before| before.level < *level)) {
            let obtained =
                Obtained { level, content: record.settled, is_after_conviction: !state.evidence_ids().is_empty() };
            self.memory.clouds[at].certificates.insert(event, obtained);
        }

        let Some(before) = before.filter(|before| are_quiet && level < Some(before.level)) else { return Ok(()) };
        let is_gone = state.certificate_is_gone(records, &tenant(), &event_key(event))?;
        if self.excuses(Violation::LostCertificate { before, level, is_gone, record: &record }) {
            return Ok(());
        }

        let now = level.map_or("nothing".into(), |level| format!("{level:?}"));
        let why =
            format!("the certificate of event {event} at {} proved {:?}, and now {now}", state.me(), before.level);
        Err(Invariant::Certificates.broken(why))
    }
}

impl Auditor {
    /// Adds the clouds' keys to the trust bundle. No new key may make a saved certificate invalid.
    fn learn_keys(&mut self, clouds: &[Cloud]) -> Result<(), Fault> {
        let trust = self.trust.get_or_insert_with(|| TrustBundle::new(clouds[0].state.genesis().clone(), Vec::new()));
        if !trust.merge(clouds.iter().flat_map(|cloud| cloud.state.trusted_keys())) {
            return Ok(());
        }

        // A verifier gets the bundle as JSON.
        let json = serde_json::to_vec(trust).expect("a trust bundle has string keys");
        *trust = serde_json::from_slice(&json)
            .map_err(|error| Invariant::Certificates.broken(format!("the trust bundle cannot be read: {error}")))?;

        self.saved.iter().try_for_each(|(subject, bytes)| self.verify(subject, bytes, "no longer verifies"))
    }

    fn save(&mut self, event: u64, certificate: &Certificate) -> Result<(), Fault> {
        let key_ids = certificate.notes.iter().flat_map(|note| &note.signatures).map(|it| it.key_id).collect();
        let subject = Subject { event, level: certificate.level, content: certificate.content.hash(), key_ids };
        if self.saved.contains_key(&subject) {
            return Ok(());
        }

        let bytes = certificate.bytes();
        self.verify(&subject, &bytes, "does not verify")?;

        let is_sealed = |it: &Subject| it.event == event && it.level == Level::Sealed;
        if is_sealed(&subject) && self.saved.keys().any(|it| is_sealed(it) && it.content != subject.content) {
            return Err(Invariant::Levels.broken(format!("two contents of event {event} have SEALED certificates")));
        }

        self.saved.insert(subject, bytes);
        Ok(())
    }

    fn trust(&self) -> &TrustBundle {
        self.trust.as_ref().expect("the keys are learned first")
    }

    fn verify(&self, Subject { event, level, .. }: &Subject, bytes: &[u8], failure: &str) -> Result<(), Fault> {
        let verified = Certificate::verify(bytes, self.trust()).map(drop);
        verified.map_err(|error| {
            Invariant::Certificates.broken(format!("a {level:?} certificate of event {event} {failure}: {}", error.0))
        })
    }
}
