//! The `set` kind: the objects that were applied under one name, so that `tercet apply --prune` can find those that left its files.
//! A set is only a list. It grants no right, and its members may be changed or deleted without it.

use crate::base::declared::{Declared, MAX_NAME_BYTES, Needs, ObjectId, has_any_field};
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
    /// The fields that the files have stated, by kind and name. The name `*` stands for the members without an entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, BTreeMap<String, Fields>>,
}

/// Names of fields, as files write them.
pub type Fields = BTreeSet<String>;

const OTHERS: &str = "*";

impl SetSpec {
    pub fn ids(&self) -> impl Iterator<Item = ObjectId> {
        self.members.iter().flat_map(|(kind, names)| names.iter().map(move |name| ObjectId::new(kind, name)))
    }

    /// The fields that the files have stated for an object.
    pub fn stated(&self, id: &ObjectId) -> Option<&Fields> {
        self.members.get(&id.kind)?.get(&id.name)?;
        let of_kind = self.fields.get(&id.kind)?;
        of_kind.get(&id.name).or_else(|| of_kind.get(OTHERS))
    }
}

impl FromIterator<(ObjectId, Fields)> for SetSpec {
    fn from_iter<I: IntoIterator<Item = (ObjectId, Fields)>>(members: I) -> Self {
        let mut set = Self::default();
        for (id, fields) in members {
            set.members.entry(id.kind.clone()).or_default().insert(id.name.clone());
            set.fields.entry(id.kind).or_default().insert(id.name, fields);
        }

        // Most objects of a kind state the same fields, and a set's size is limited.
        for of_kind in set.fields.values_mut() {
            let mut counts = BTreeMap::<&Fields, usize>::new();
            of_kind.values().for_each(|fields| *counts.entry(fields).or_default() += 1);
            let usual = counts.into_iter().max_by_key(|(_, count)| *count).map(|(fields, _)| fields.clone());
            of_kind.retain(|_, fields| usual.as_ref() != Some(&*fields));
            of_kind.extend(usual.map(|fields| (OTHERS.to_owned(), fields)));
        }
        set
    }
}

impl Declared for SetSpec {
    const KIND: &'static str = SET;
    const SINCE: u32 = crate::base::rules::SETS_SINCE;

    fn since(spec: &[u8]) -> u32 {
        if has_any_field(spec, &["fields"]) { crate::base::rules::STATED_FIELDS_SINCE } else { 0 }
    }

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
