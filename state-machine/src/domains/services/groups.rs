//! Groups are failure domains: devices that share a network, vendor, power region or country. Validation and search
//! both use the counting in this module, and it assumes the worst case. An unknown value may equal any other, and a
//! device that may be in either of two power regions fails with both.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A kind of failure domain that devices can share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Attribute {
    /// The autonomous system of the device's network.
    Network,
    /// The vendor of the device's trusted hardware.
    Vendor,
    /// The region of the power grid that supplies the device.
    PowerRegion,
    /// The country in which the device is located.
    Country,
    /// A synchronous grid. It is displayed, but no level requires it, because few continents have two.
    Interconnection,
}

impl Attribute {
    /// The attributes that levels require and that the diversity score counts.
    pub const JUDGED: [Self; 4] = [Self::Network, Self::Vendor, Self::PowerRegion, Self::Country];
    /// Every attribute, including those that no level requires.
    pub const ALL: [Self; 5] = [Self::Network, Self::Vendor, Self::PowerRegion, Self::Country, Self::Interconnection];

    /// The attribute's weight in the diversity score, in permille.
    pub const fn weight(self) -> u32 {
        match self {
            Self::Network | Self::Vendor => 300,
            Self::PowerRegion => 250,
            Self::Country => 150,
            Self::Interconnection => 0,
        }
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Network => "network",
            Self::Vendor => "vendor",
            Self::PowerRegion => "power region",
            Self::Country => "country",
            Self::Interconnection => "interconnection",
        })
    }
}

/// A device's failure domain of one kind, such as its network, as a number. A second number is set if the device may be
/// in either of two domains. 0 means no domain, so two zeros mean unknown.
pub(super) type Group = [u64; 2];

/// A device's failure domain of each kind (network, vendor and so on), in the order of [`Attribute::ALL`].
pub(super) type Groups = [Group; 5];

pub(super) const UNKNOWN: Group = [0; 2];

/// The number of failure domains that a placement spans is computed exactly for up to this many devices whose power
/// region is one of two candidates. Real placements have fewer such devices.
const MOST_OPEN: usize = 12;

/// Whether two devices may be in the same known failure domain.
pub(super) fn meet(a: Group, b: Group) -> bool {
    a.iter().any(|group| *group != 0 && b.contains(group))
}

/// Returns the failure domain whose loss takes down the most devices, and the number of those devices. If no device's
/// domain is known, returns domain 0 and counts all devices, because they may all fail together.
pub(super) fn largest(devices: &[Group]) -> (u64, usize) {
    let unknown = devices.iter().filter(|groups| **groups == UNKNOWN).count();
    let size = |group: u64| devices.iter().filter(|groups| groups.contains(&group)).count() + unknown;
    let known = devices.iter().flatten().filter(|group| **group != 0);
    let sizes = known.map(|group| (*group, size(*group)));
    // Among equally large failure domains choose the lowest-numbered, so that the order of devices does not matter.
    sizes.max_by_key(|(group, size)| (*size, std::cmp::Reverse(*group))).unwrap_or((0, unknown))
}

/// Returns the number of distinct failure domains that these devices span in the worst case.
pub(super) fn different(devices: &[Group]) -> usize {
    if devices.is_empty() { 0 } else { fewest(devices, &mut Vec::with_capacity(devices.len())).max(1) }
}

/// Returns the smallest number of failure domains that can contain all these devices, counting the domains already
/// chosen in `taken`.
fn fewest(devices: &[Group], taken: &mut Vec<u64>) -> usize {
    let is_open = |groups: &&Group| **groups != UNKNOWN && !groups.iter().any(|group| taken.contains(group));
    let Some(next) = devices.iter().filter(is_open).min_by_key(|groups| groups[1] != 0).copied() else {
        return taken.len();
    };
    if next[1] != 0 && devices.iter().filter(is_open).count() > MOST_OPEN {
        return taken.len() + 1;
    }
    let mut with = |group: u64| {
        taken.push(group);
        let count = fewest(devices, taken);
        taken.pop();
        count
    };
    let one = with(next[0]);
    if next[1] == 0 { one } else { one.min(with(next[1])) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Group = [1, 0];
    const B: Group = [2, 0];
    const A_OR_B: Group = [1, 2];
    const B_OR_C: Group = [2, 3];

    #[test]
    fn the_worst_is_counted() {
        for (devices, groups, most) in [
            (&[][..], 0, 0),
            (&[UNKNOWN], 1, 1),
            (&[UNKNOWN, UNKNOWN], 1, 2),
            (&[A, A, B], 2, 2),
            (&[A, B, UNKNOWN], 2, 2),
            (&[A, A_OR_B], 1, 2),
            (&[A, B, A_OR_B], 2, 2),
            (&[A_OR_B, B_OR_C], 1, 2),
            (&[A, A_OR_B, B_OR_C], 2, 2),
        ] {
            assert_eq!((different(devices), largest(devices).1), (groups, most), "{devices:?}");
        }
        assert_eq!(different(&[A_OR_B; 100]), 1);
        let pairs: Vec<Group> = (0..40).map(|index| [index * 2 + 10, index * 2 + 11]).collect();
        assert!((1..=40).contains(&different(&pairs)), "too many to count exactly, and soon told");
    }
}
