//! Ports, memory and CPU. A service reserves them on every device of its placement and of its move. The register refuses any change
//! after which two services would share a device's port, or reserve more than the device has, so competing proposals cannot overcommit.
//!
//! Only specs of register rules 6 reserve or limit anything, so these checks never refuse what earlier rules accepted.

use super::container::{Port, Protocol};
use super::declared::{DeviceDefinition, PlacementSpec};
use super::device::DeviceId;
use super::kind::{DEVICE, MOVE, PLACEMENT, SERVICE};
use super::service::ServiceDefinition;
use crate::base::declared::{ObjectId, Objects, other_spec};
use crate::base::quote::Command;
use crate::base::rejection::{Answer, Code, refuse};
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Memory and CPU that a device has or that services reserve. For a device, `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Resources {
    /// The amount of memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// In thousandths of a core.
    pub cpu_milli: Option<u64>,
}

impl Resources {
    pub(super) fn new(memory_bytes: Option<u64>, cpu_milli: Option<u32>) -> Self {
        Self { memory_bytes, cpu_milli: cpu_milli.map(u64::from) }
    }
}

/// Why a device takes no new replica of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Exclusion {
    /// Another service publishes this port of the device.
    PortTaken(u16, Protocol),
    /// The device has too little unreserved memory.
    Memory,
    /// The device has too little unreserved CPU.
    Cpu,
    /// The device's agent already runs the maximum number of containers whose status it can report.
    Containers,
    /// The device's agent cannot run containers.
    NoEngine,
    /// The service keeps failing on this device.
    Failing,
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PortTaken(port, Protocol::Tcp) => write!(f, "port {port} is taken"),
            Self::PortTaken(port, Protocol::Udp) => write!(f, "port {port}/udp is taken"),
            Self::Memory => f.write_str("too little memory is free"),
            Self::Cpu => f.write_str("too little CPU is free"),
            Self::Containers => f.write_str("the limit of containers is reached"),
            Self::NoEngine => f.write_str("the agent cannot run containers"),
            Self::Failing => f.write_str("the service keeps failing"),
        }
    }
}

impl Serialize for Exclusion {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// What the services on one device reserve together.
#[derive(Debug, Clone, Default)]
pub(super) struct Usage {
    pub services: u64,
    pub containers: u64,
    memory_bytes: u64,
    cpu_milli: u64,
    /// The number of services that publish each port of the device. It exceeds 1 only for a configuration file that the
    /// register has not checked for port conflicts.
    ports: BTreeMap<(u16, Protocol), u64>,
}

impl Usage {
    pub fn add(&mut self, service: &ServiceDefinition) {
        self.change(service, u64::saturating_add);
    }

    pub fn remove(&mut self, service: &ServiceDefinition) {
        self.change(service, u64::saturating_sub);
    }

    fn change(&mut self, service: &ServiceDefinition, by: fn(u64, u64) -> u64) {
        self.services = by(self.services, 1);
        self.containers = by(self.containers, u64::from(service.image.is_some()));
        self.memory_bytes = by(self.memory_bytes, service.memory_bytes.unwrap_or(0));
        self.cpu_milli = by(self.cpu_milli, service.cpu_milli.map_or(0, u64::from));
        for port in &service.ports {
            let users = self.ports.entry((port.device, port.protocol)).or_default();
            *users = by(*users, 1);
        }
    }

    pub fn reserved(&self) -> Resources {
        Resources { memory_bytes: Some(self.memory_bytes), cpu_milli: Some(self.cpu_milli) }
    }

    /// Returns the reason why one more service does not fit on a device with this capacity, or `None` if it fits.
    pub fn conflict(&self, service: &ServiceDefinition, capacity: Resources) -> Option<Exclusion> {
        let is_taken = |port: &&Port| self.ports.get(&(port.device, port.protocol)).is_some_and(|users| *users > 0);
        let exceeds = |reserved: u64, wanted: Option<u64>, has: Option<u64>| {
            wanted.zip(has).is_some_and(|(wanted, has)| reserved.saturating_add(wanted) > has)
        };
        if let Some(port) = service.ports.iter().find(is_taken) {
            Some(Exclusion::PortTaken(port.device, port.protocol))
        } else if exceeds(self.memory_bytes, service.memory_bytes, capacity.memory_bytes) {
            Some(Exclusion::Memory)
        } else {
            exceeds(self.cpu_milli, service.cpu_milli.map(u64::from), capacity.cpu_milli).then_some(Exclusion::Cpu)
        }
    }
}

/// Refuses placements or moves that put a service on a device without room for it.
pub(super) fn check_placed<'a>(
    placed: impl Iterator<Item = (&'a ObjectId, &'a PlacementSpec)>,
    objects: &dyn Objects,
) -> Answer {
    let mut arrivals: BTreeMap<DeviceId, BTreeSet<&str>> = BTreeMap::new();
    for (id, spec) in placed {
        for device in &spec.devices {
            arrivals.entry(device.clone()).or_default().insert(&id.name);
        }
    }
    check(&arrivals, objects, |service, device, why| {
        format!("service {service} does not fit on device {device}: {why}; choose another device")
    })
}

/// Refuses new versions of services that no longer fit where they are placed.
pub(super) fn check_updated<'a>(services: impl Iterator<Item = &'a ObjectId>, objects: &dyn Objects) -> Answer {
    let mut arrivals: BTreeMap<DeviceId, BTreeSet<&str>> = BTreeMap::new();
    for id in services {
        for kind in [PLACEMENT, MOVE] {
            let placed = other_spec::<PlacementSpec>(objects, &ObjectId::new(kind, &id.name))?;
            for device in placed.into_iter().flat_map(|placed| placed.devices) {
                arrivals.entry(device).or_default().insert(&id.name);
            }
        }
    }
    check(&arrivals, objects, |service, device, why| {
        format!(
            "service {service} would no longer fit on device {device}: {why}; a cluster administrator can move it first, with `{}`",
            Command::new("tercet service place").arg(service).option("--without", device)
        )
    })
}

/// Refuses a capacity below what the services on the device reserve.
pub(super) fn check_capacity(device: &ObjectId, capacity: Resources, objects: &dyn Objects) -> Answer {
    let usage = usage_without(&device.name, &BTreeSet::new(), objects)?;
    let reserved = if capacity.memory_bytes.is_some_and(|has| has < usage.memory_bytes) {
        format!("{} of memory", format_bytes(usage.memory_bytes))
    } else if capacity.cpu_milli.is_some_and(|has| has < usage.cpu_milli) {
        format!("{} CPU", format_cores(usage.cpu_milli))
    } else {
        return Ok(());
    };
    refuse(
        Code::InvalidRequest,
        format!("{device}: its services reserve {reserved}; declare at least that, or drain it first"),
    )
}

/// Checks that each device has room for the services that are newly placed on it or changed. The error names none of
/// the device's other services, because they may belong to another tenant.
fn check(
    arrivals: &BTreeMap<DeviceId, BTreeSet<&str>>,
    objects: &dyn Objects,
    message: fn(&str, &DeviceId, Exclusion) -> String,
) -> Answer {
    for (device, names) in arrivals {
        let capacity = other_spec::<DeviceDefinition>(objects, &ObjectId::new(DEVICE, device.as_str()))?;
        let capacity = capacity.map(|it| it.capacity()).unwrap_or_default();
        let mut services = Vec::new();
        for name in names {
            services.extend(
                other_spec::<ServiceDefinition>(objects, &ObjectId::new(SERVICE, *name))?
                    .map(|service| (*name, service)),
            );
        }
        // Skip reading the device's other services unless a service being checked could conflict with them: it
        // publishes a port, or reserves memory or CPU on a device with limited capacity.
        let is_limited = capacity != Resources::default();
        if !services.iter().any(|(_, it)| !it.ports.is_empty() || (is_limited && it.reserves_anything())) {
            continue;
        }
        let mut usage = usage_without(device.as_str(), names, objects)?;
        for (name, service) in &services {
            if let Some(why) = usage.conflict(service, capacity) {
                return refuse(Code::InvalidRequest, message(name, device, why));
            }
            usage.add(service);
        }
    }
    Ok(())
}

fn usage_without(device: &str, left_out: &BTreeSet<&str>, objects: &dyn Objects) -> Answer<Usage> {
    let needing = objects.needing(&ObjectId::new(DEVICE, device))?;
    let placed = needing.iter().filter(|id| id.kind == PLACEMENT || id.kind == MOVE);
    let names: BTreeSet<&str> = placed.map(|id| id.name.as_str()).collect();
    let mut usage = Usage::default();
    for name in names.difference(left_out) {
        if let Some(service) = other_spec::<ServiceDefinition>(objects, &ObjectId::new(SERVICE, *name))? {
            usage.add(&service);
        }
    }
    Ok(usage)
}

/// Formats a size in the largest binary unit that divides it exactly: `256MiB`.
pub fn format_bytes(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) =
        units.into_iter().find(|(shift, _)| bytes > 0 && bytes.trailing_zeros() >= *shift).unwrap_or((0, "B"));
    format!("{}{unit}", bytes >> shift)
}

/// Formats thousandths of a core as cores: `0.5`.
pub fn format_cores(milli: u64) -> String {
    format!("{}.{:03}", milli / 1000, milli % 1000).trim_end_matches('0').trim_end_matches('.').to_owned()
}
