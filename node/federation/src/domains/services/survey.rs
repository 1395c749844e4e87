//! The survey controller: looks up device addresses in this node's databases, verifies attestations, and proposes the results. It
//! works offline. A missing or invalid input leaves facts about a device unknown, and never stops the controller.

use crate::controllers::{Controller, Desired, Reconciling, Round};
use crate::domains::services::device_addresses;
use crate::domains::services::fleet::spec;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tercet_core::alerts::Severity;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::records::Fatal;
use tercet_core::register;
use tercet_core::services::kind::{ATTESTATION, DEVICE, HARDWARE_ROOT, NETWORK, SURVEY};
use tercet_core::services::{
    ATTESTATION_LIFE_MS, AttestationSpec, DeviceDefinition, DeviceId, Field, Finding, Hardware, HardwareRootSpec,
    NetworkSpec, Range, SurveySpec, challenge, state_code,
};
use tercet_core::time::WallMillis;
use tercet_survey::addresses::{self, Databases, Found};
use tercet_survey::hardware::{Policy, Root, Verdict, verify};
use tokio::time::Instant;

/// The interval between checks for replaced databases and expired attestations.
const EVERY: Duration = Duration::from_secs(5);
/// The maximum number of devices that one round surveys, and of surveys that it proposes.
const SLICE: usize = 512;

/// A database file's path, size and modification time.
type Stamp = (PathBuf, u64, Option<SystemTime>);

#[derive(Default)]
pub struct Survey {
    folder: Option<PathBuf>,
    stamps: Vec<Stamp>,
    databases: Databases,
    /// Why databases were skipped, if any were.
    skipped: Option<String>,
    networks: BTreeMap<Range, (String, NetworkSpec)>,
    roots: Vec<Root>,
    looked: Option<Instant>,
    due: BTreeSet<DeviceId>,
    /// The surveys that differ from those in the register. They are proposed round-robin, starting after the device
    /// `last`.
    differing: BTreeMap<DeviceId, SurveySpec>,
    last: Option<DeviceId>,
    /// The addresses that devices claim themselves, each with whether heartbeats confirmed it at the last survey.
    claimed: BTreeMap<DeviceId, (IpAddr, Option<bool>)>,
}

impl Controller for Survey {
    fn kinds(&self) -> Vec<&'static str> {
        vec![ATTESTATION, HARDWARE_ROOT, NETWORK]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(self.survey_due(round))
    }
}

impl Survey {
    pub fn new(folder: Option<PathBuf>) -> Self {
        Self { folder, ..Self::default() }
    }

    async fn survey_due(&mut self, round: &mut Round<'_>) -> Result<(), Fatal> {
        self.find_due(round).await?;
        for _ in 0..SLICE {
            let Some(device) = self.due.pop_first() else { break };
            let found = self.survey(round, &device)?;
            if found == round.objects.fleet.surveys.get(&device).cloned().unwrap_or_default() {
                self.differing.remove(&device);
            } else {
                self.differing.insert(device, found);
            }
            tokio::task::yield_now().await;
        }
        round.is_active |= !self.claimed.is_empty();
        let behind = self.differing.range((self.last.take().map_or(Unbounded, Excluded), Unbounded));
        for (device, found) in behind.chain(&self.differing).take(SLICE.min(self.differing.len())) {
            self.last = Some(device.clone());
            if self.due.contains(device) {
                continue;
            }
            round.desired.push(match *found == SurveySpec::default() {
                true => Desired::delete(SURVEY, device.as_str(), "no facts were found about the device").lasting(),
                false => Desired::put(SURVEY, device.as_str(), found, "").lasting(),
            });
        }
        Ok(())
    }

    async fn find_due(&mut self, round: &Round<'_>) -> Result<(), Fatal> {
        let fleet = &round.objects.fleet;
        let of_device = round.changed.iter().filter(|id| [DEVICE, ATTESTATION, SURVEY].contains(&id.kind.as_str()));
        self.due.extend(of_device.filter_map(|id| DeviceId::new(&id.name).ok()));
        let observed = &round.federation.shared.domains().addresses;
        observed.retain(|device| self.claimed.contains_key(device));
        let news = self.claimed.iter().filter(|(device, (address, was))| observed.confirms(device, *address) != *was);
        self.due.extend(news.map(|(device, _)| device.clone()));
        let mut all = round.changed.iter().any(|id| id.kind == NETWORK || id.kind == HARDWARE_ROOT);
        if all {
            self.read_declared(round)?;
        }
        if !fleet.devices.is_empty() && self.looked.is_none_or(|looked| looked.elapsed() >= EVERY) {
            self.looked = Some(Instant::now());
            all |= self.read_databases().await;
            let alerts = round.replica.local_alerts().while_leading();
            alerts.set("geo.databases", "unreadable", Severity::Medium, self.skipped.as_ref());
            let is_over = |survey: &SurveySpec| survey.hardware.as_ref().is_some_and(|it| it.expires <= round.now);
            let surveys = fleet.surveys.iter().chain(&self.differing);
            self.due.extend(surveys.filter(|(_, survey)| is_over(survey)).map(|(device, _)| device.clone()));
        }
        if all {
            self.due.extend(fleet.devices.keys().cloned());
        }
        Ok(())
    }

    fn read_declared(&mut self, round: &Round<'_>) -> Result<(), Fatal> {
        (self.networks, self.roots) = Default::default();
        for id in round.objects.of(NETWORK) {
            let network = round.replica.read(|view| spec::<NetworkSpec>(view.records, id))?;
            self.networks.extend(network.map(|network| (network.range, (id.name.clone(), network))));
        }
        for id in round.objects.of(HARDWARE_ROOT) {
            if let Some(HardwareRootSpec { files, least_tcb, test }) =
                round.replica.read(|view| spec(view.records, id))?
            {
                self.roots.push(Root { name: id.name.clone(), files: files.0, test, least_tcb });
            }
        }
        Ok(())
    }

    /// Reloads the address databases if their files have changed, and returns whether they had.
    async fn read_databases(&mut self) -> bool {
        let (Some(folder), known) = (self.folder.clone(), self.stamps.clone()) else { return false };
        let read = move || Some(stamps(&folder)).filter(|now| *now != known).map(|now| (open(&now), now));
        let Ok(Some(read)) = tokio::task::spawn_blocking(read).await else { return false };
        ((self.databases, self.skipped), self.stamps) = read;
        true
    }

    fn survey(&mut self, round: &Round<'_>, device: &DeviceId) -> Result<SurveySpec, Fatal> {
        self.claimed.remove(device);
        let Some(declared) = round.objects.fleet.declared.get(device) else { return Ok(SurveySpec::default()) };
        let address = declared.address.as_ref().and_then(|address| address.trim().parse().ok());
        let mut found = address.map(|address| self.look_up(address)).unwrap_or_default();
        if let Some(address) = address.filter(|_| !found.is_empty())
            && !self.counts(round, device, address)?
        {
            found.clear();
        }
        let (hardware, refused) = match self.attest(round, device)?.transpose() {
            Ok(hardware) => (hardware, None),
            Err(why) => (None, Some(why)),
        };
        Ok(SurveySpec { address: declared.address.clone().filter(|_| !found.is_empty()), found, hardware, refused })
    }

    /// Whether this cloud accepts the address as the device's own. Without a heartbeat, as after an election, the
    /// survey stays as it is.
    fn counts(&mut self, round: &Round<'_>, device: &DeviceId, address: IpAddr) -> Result<bool, Fatal> {
        let id = ObjectId::new(DEVICE, device.as_str());
        let (stored, claimed) = round.replica.read(|view| {
            Ok((spec::<DeviceDefinition>(view.records, &id)?, device_addresses::claimed(view.records, device)?))
        })?;
        let fleet = &round.objects.fleet;
        let declared = fleet.declared.get(device).and_then(|declared| declared.address.as_ref());
        // The device may have changed since this round began, and `claimed` is then about another address.
        if claimed.is_none() && stored.and_then(|stored| stored.address).as_ref() == declared {
            return Ok(true);
        }
        let is_confirmed = round.federation.shared.domains().addresses.confirms(device, address);
        self.claimed.insert(device.clone(), (address, is_confirmed));
        Ok(is_confirmed.unwrap_or_else(|| fleet.surveys.get(device).is_some_and(|it| it.address.as_ref() == declared)))
    }

    fn look_up(&self, address: IpAddr) -> BTreeMap<Field, Finding> {
        fn field(field: Field, found: Option<addresses::Finding<impl ToString>>) -> Option<(Field, Finding)> {
            let addresses::Finding { value, confidence, source } = found?;
            Some((field, Finding { confidence, source, value: value.to_string() }))
        }
        let Found { asn, country, mut state, provider, site, kind } = self.databases.look_up(address);
        if let (Some(country), Some(state)) = (&country, &mut state)
            && let Some(code) = state_code(&country.value, &state.value)
        {
            state.value = code.to_owned();
        }
        let found = [
            field(Field::Network, asn),
            field(Field::Country, country),
            field(Field::State, state),
            field(Field::Provider, provider),
            field(Field::Site, site),
            field(Field::NetworkKind, kind),
        ];
        let mut found = found.into_iter().flatten().collect();
        for (name, network) in Range::around(address).filter_map(|range| self.networks.get(&range)) {
            network.correct(name, &mut found);
        }
        found
    }

    /// Verifies a device's attestation. Returns `None` if it has none.
    fn attest(&self, round: &Round<'_>, device: &DeviceId) -> Result<Option<Result<Hardware, String>>, Fatal> {
        let id = ObjectId::new(ATTESTATION, device.as_str());
        let (fed, versions) =
            round.replica.read(|view| Ok((*view.state.cloud().fed, register::history(view.records, &id, 2)?)))?;
        let latest = versions.first().and_then(|it| Some((serde_json::from_slice(it.spec.as_ref()?).ok()?, it.time)));
        let Some((AttestationSpec { files }, since)) = latest else { return Ok(None) };
        let ends = WallMillis(since.0 + ATTESTATION_LIFE_MS);
        if ends <= round.now {
            return Ok(Some(Err(format!("it expired at {}; attest the device again", ends.to_rfc3339()))));
        }
        let nonce = Some(challenge(&fed, device, versions.get(1).map(|before| before.change)).0);
        let verdict = verify(&files.0, &Policy { roots: &self.roots, now_ms: round.now.0, nonce });
        Ok(Some(verdict.map(|Verdict { vendor, hardware, root, test, expires_ms, remarks }| Hardware {
            expires: ends.min(WallMillis(expires_ms)),
            id: hardware.map(Hash),
            vendor: vendor.as_str().parse().expect("both know the same vendors"),
            remarks,
            root,
            test,
        })))
    }
}

fn stamps(folder: &Path) -> Vec<Stamp> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = paths.filter(|path| path.extension().is_some_and(|end| end.eq_ignore_ascii_case("mmdb")));
    let mut stamps: Vec<Stamp> =
        paths.filter_map(|path| path.metadata().ok().map(|it| (path, it.len(), it.modified().ok()))).collect();
    stamps.sort();
    stamps
}

fn open(stamps: &[Stamp]) -> (Databases, Option<String>) {
    let (mut databases, mut skipped) = (Databases::default(), Vec::new());
    for (path, ..) in stamps {
        match std::fs::read(path).map_err(|error| error.to_string()).and_then(|bytes| databases.add(bytes)) {
            Ok(()) => {
                tercetd_host::info!("loaded the address database {}", path.display())
            }
            Err(why) => skipped.push(format!("skipped the address database {}: {why}", path.display())),
        }
    }
    (databases, (!skipped.is_empty()).then(|| format!("{}; replace or remove the file", skipped.join("; "))))
}

#[cfg(test)]
#[test]
fn a_database_that_cannot_be_loaded_is_reported_by_name() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(open(&stamps(folder.path())).1, None);
    std::fs::write(folder.path().join("asn.mmdb"), "no database").unwrap();
    assert!(open(&stamps(folder.path())).1.is_some_and(|alert| alert.contains("asn.mmdb")));
}
