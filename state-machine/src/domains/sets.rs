//! The `set` kind: the objects that were applied under one name, so that `tercet apply --prune` can find those that left its files.
//! A set is only a list. It grants no right, and its members may be changed or deleted without it.

use crate::base::declared::{Declared, MAX_NAME_BYTES, Needs, ObjectId};
use crate::base::ids::HolderId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const SET: &str = "set";
/// The maximum number of objects in a set, which lists the objects that were applied under one name.
pub const MAX_MEMBERS: usize = 10_000;
/// The maximum number of `set` objects of one tenant, and also of those that belong to no tenant.
pub const MAX_SETS: usize = 1_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetSpec {
    /// The names of the objects that were applied under this set's name, by kind.
    pub members: BTreeMap<String, BTreeSet<String>>,
}

impl SetSpec {
    pub fn ids(&self) -> impl Iterator<Item = ObjectId> {
        self.members.iter().flat_map(|(kind, names)| names.iter().map(move |name| ObjectId::new(kind, name)))
    }
}

impl FromIterator<ObjectId> for SetSpec {
    fn from_iter<I: IntoIterator<Item = ObjectId>>(ids: I) -> Self {
        let mut set = Self::default();
        for id in ids {
            set.members.entry(id.kind).or_default().insert(id.name);
        }
        set
    }
}

impl Declared for SetSpec {
    const KIND: &'static str = SET;
    const SINCE: u32 = crate::base::rules::SETS_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = match id.name.contains('/') {
            true => id.in_tenant().map(|(tenant, name)| (Some(tenant), name))?,
            false => (None, id.name.as_str()),
        };
        HolderId::new(name)
            .map_err(|_| "a set's name must be 1 to 64 lower-case letters, digits and '-'".to_owned())?;
        if self.members.values().map(BTreeSet::len).sum::<usize>() > MAX_MEMBERS {
            return Err(format!("a set may have at most {MAX_MEMBERS} objects; divide the files among several sets"));
        }
        let mut texts = self.members.keys().chain(self.members.values().flatten());
        if texts.any(|text| !(1..=MAX_NAME_BYTES).contains(&text.len())) {
            return Err(format!("each kind and name in a set must have 1 to {MAX_NAME_BYTES} bytes"));
        }
        let objects = tenant.iter().map(|tenant| ObjectId::new("tenant", tenant.as_str())).collect();
        Ok(Needs { tenant, objects, ..Needs::default() })
    }
}
