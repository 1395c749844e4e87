//! The fleet: devices, tiers, services and their placements, loaded from a file or from the register.

use super::capacity::Resources;
use super::classify::{Reason, Sources};
use super::compat::{DeviceSpec, ServiceSpec};
use super::declared::{DeviceDefinition, MoveSpec, PlacementSpec};
use super::device::{Device, DeviceId};
use super::kind::{DEVICE, GRID, MOVE, PLACEMENT, SERVICE, SURVEY, TIER};
use super::level::{Judgement, Rule};
use super::region::RegionTable;
use super::requirements::{Constraints, Requirements};
use super::service::ServiceDefinition;
use super::survey::{GridSpec, NetworkSpec, SurveySpec};
use super::tier::{Standard, Tier, TierDefinition};
use crate::base::address::Range;
use crate::base::declared::{ObjectId, read_spec, set};
use std::collections::{BTreeMap, BTreeSet};

/// The devices, services, tiers and placements of a cluster, as the register declares them.
#[derive(Debug, Default)]
pub struct Fleet {
    /// Each device with its effective facts: the declared ones, overridden by its survey.
    pub devices: BTreeMap<DeviceId, Device>,
    /// Each device's spec, without the facts of its survey.
    pub declared: BTreeMap<DeviceId, DeviceSpec>,
    /// The verified facts of each device that has a survey.
    pub surveys: BTreeMap<DeviceId, SurveySpec>,
    /// The agent of each device, as `TENANT/NAME`.
    pub agents: BTreeMap<DeviceId, String>,
    /// The devices on which no service is placed any more.
    pub drained: BTreeSet<DeviceId>,
    /// The drained devices that replicas leave even though their volumes stay behind.
    pub abandoned: BTreeSet<DeviceId>,
    /// The same services as in `definitions`, with only the fields that exist up to register rules 5.
    pub services: BTreeMap<String, ServiceSpec>,
    /// Each service's spec, by `TENANT/NAME`.
    pub definitions: BTreeMap<String, ServiceDefinition>,
    /// The devices on which each service is placed, by service name.
    pub placements: BTreeMap<String, BTreeSet<DeviceId>>,
    /// The devices to which each moving service is moving, by service name.
    pub moves: BTreeMap<String, BTreeSet<DeviceId>>,
    /// For each drained device, the further services that leave it without their volumes.
    pub(super) abandoned_services: BTreeMap<DeviceId, BTreeSet<String>>,
    capacities: BTreeMap<DeviceId, Resources>,
    tiers: BTreeMap<String, (Tier, Constraints)>,
    grid: RegionTable,
}

impl Fleet {
    /// The object kinds that make up a fleet. Loading them in this order classifies each device only once.
    pub const KINDS: [&str; 7] = [GRID, SURVEY, DEVICE, TIER, SERVICE, PLACEMENT, MOVE];

    /// Inserts or replaces an object, or removes it if `spec` is `None`. Objects of other kinds are ignored.
    pub fn put(&mut self, id: &ObjectId, spec: Option<&[u8]>) -> Result<(), String> {
        let name = id.name.clone();
        let device = || DeviceId::new(&id.name).map_err(|error| error.to_string());
        match id.kind.as_str() {
            DEVICE => {
                let definition = read_spec::<DeviceDefinition>(spec)?;
                set(&mut self.declared, device()?, definition.as_ref().map(DeviceDefinition::spec));
                set(&mut self.capacities, device()?, definition.as_ref().map(DeviceDefinition::capacity));
                let abandoned = definition.as_ref().map(|definition| definition.abandon_services.clone());
                set(&mut self.abandoned_services, device()?, abandoned.filter(|services| !services.is_empty()));
                match definition.is_some_and(|definition| definition.abandon_volumes) {
                    true => self.abandoned.insert(device()?),
                    false => self.abandoned.remove(&device()?),
                };
                self.classify(device()?)?;
            }
            SURVEY => {
                set(&mut self.surveys, device()?, read_spec(spec)?);
                self.classify(device()?)?;
            }
            GRID => {
                self.grid = read_spec::<GridSpec>(spec)?.map(|grid| grid.regions).unwrap_or_default();
                std::mem::take(&mut self.devices).into_keys().try_for_each(|device| self.classify(device))?;
            }
            TIER => set(
                &mut self.tiers,
                name.to_lowercase(),
                read_spec::<TierDefinition>(spec)?.map(|it| it.resolve()).transpose()?,
            ),
            SERVICE => {
                let definition = read_spec::<ServiceDefinition>(spec)?;
                set(&mut self.services, name.clone(), definition.as_ref().map(ServiceDefinition::spec));
                set(&mut self.definitions, name, definition);
            }
            PLACEMENT => set(&mut self.placements, name, read_spec::<PlacementSpec>(spec)?.map(|it| it.devices)),
            MOVE => set(&mut self.moves, name, read_spec::<MoveSpec>(spec)?.map(|it| it.0.devices)),
            _ => {}
        }
        Ok(())
    }

    /// The service's built-in or custom tier. It fails if there is no such tier.
    pub fn tier(&self, service: &ServiceSpec) -> Result<Tier, String> {
        let known = self
            .tiers
            .get(&service.tier)
            .map(|(tier, _)| *tier)
            .or_else(|| Standard::named(&service.tier).map(Standard::tier));
        known.ok_or_else(|| {
            format!("there is no tier {:?}; use bronze, silver or gold, or add a [[tier]]", service.tier)
        })
    }

    /// The placement requirements that follow from the diversity level of a service's tier. [`Fleet::requirements`]
    /// adds the constraints of a custom tier.
    pub fn rule(&self, service: &ServiceSpec) -> Result<Rule, String> {
        Ok(self.tier(service)?.rule(service.compliance_requirements.clone()))
    }

    /// The requirements that follow from the service's tier and compliance labels.
    pub fn requirements(&self, service: &ServiceSpec) -> Result<Requirements, String> {
        let constraints = self.tiers.get(&service.tier).map(|(_, constraints)| *constraints);
        Ok(Requirements::new(self.rule(service)?, constraints.unwrap_or_default()))
    }

    /// The tier of a declared service, with the service's own number of replicas.
    pub fn tier_of(&self, name: &str) -> Result<Tier, String> {
        let found = self.services.get(name).zip(self.definitions.get(name));
        let (service, definition) = found.ok_or_else(|| format!("there is no service {name}"))?;
        Ok(self.tier(service)?.of_service(definition))
    }

    /// The requirements of a declared service, with its own number of replicas.
    pub fn requirements_of(&self, name: &str) -> Result<Requirements, String> {
        let replicas = self.tier_of(name)?.replicas;
        let mut requirements = self.requirements(&self.services[name])?;
        requirements.rule.replicas = replicas;
        Ok(requirements)
    }

    /// Adds to each device's survey the facts of the `network` objects whose ranges contain its address, as the clouds
    /// will do later. Returns the devices whose surveys did not have those facts yet.
    pub fn survey_networks(&mut self, networks: &BTreeMap<String, NetworkSpec>) -> Result<Vec<DeviceId>, String> {
        let by_range: BTreeMap<Range, _> = networks.iter().map(|(name, it)| (it.range, (name, it))).collect();
        let mut changed = Vec::new();
        for (device, address) in self.declared.iter().filter_map(|(device, it)| Some((device, it.address.as_ref()?))) {
            let Ok(ip) = address.trim().parse() else { continue };
            let known = self.surveys.get(device).cloned().unwrap_or_default();
            let mut survey = known.clone();
            for (name, network) in Range::around(ip).filter_map(|range| by_range.get(&range)) {
                network.correct(name, &mut survey.found);
                survey.address = Some(address.clone());
            }
            if survey != known && !survey.found.is_empty() {
                self.surveys.insert(device.clone(), survey);
                changed.push(device.clone());
            }
        }
        changed.iter().try_for_each(|device| self.classify(device.clone()))?;
        Ok(changed)
    }

    /// The memory and CPU that services may reserve on this device.
    pub fn capacity(&self, device: &DeviceId) -> Resources {
        self.capacities.get(device).copied().unwrap_or_default()
    }

    /// Looks up devices by name, and skips unknown names.
    pub fn named<'a>(&self, devices: impl IntoIterator<Item = &'a DeviceId>) -> Vec<&Device> {
        devices.into_iter().filter_map(|device| self.devices.get(device)).collect()
    }

    /// Evaluates a placement on these devices against a service's placement requirements (`rule`).
    pub fn judge(&self, rule: &Rule, devices: &BTreeSet<DeviceId>) -> Judgement {
        rule.judge(&self.named(devices))
    }

    /// Whether a placement on these devices meets a service's placement requirements (`rule`).
    pub fn keeps(&self, rule: &Rule, devices: &BTreeSet<DeviceId>) -> bool {
        rule.missing(&Constraints::default(), &self.named(devices)).is_empty()
    }

    /// Explains where each fact about a device comes from.
    pub fn reasons(&self, device: &Device) -> Vec<Reason> {
        self.sources(&device.id).map(|sources| sources.reasons(device)).unwrap_or_default()
    }

    /// Whether the device's hardware attestation chains to a root certificate for tests, which proves nothing about
    /// real hardware.
    pub fn has_test_root(&self, device: &DeviceId) -> bool {
        self.surveys.get(device).and_then(|survey| survey.hardware.as_ref()).is_some_and(|hardware| hardware.test)
    }

    fn sources(&self, device: &DeviceId) -> Option<Sources<'_>> {
        Some(Sources { spec: self.declared.get(device)?.widen(), survey: self.surveys.get(device), grid: &self.grid })
    }

    fn classify(&mut self, id: DeviceId) -> Result<(), String> {
        let device = self.sources(&id).map(|sources| sources.device(id.clone())).transpose()?;
        let spec = self.declared.get(&id);
        set(&mut self.agents, id.clone(), spec.and_then(|spec| spec.agent.clone()));
        self.drained.remove(&id);
        self.drained.extend(spec.filter(|spec| spec.drained).map(|_| id.clone()));
        set(&mut self.devices, id, device);
        Ok(())
    }
}
