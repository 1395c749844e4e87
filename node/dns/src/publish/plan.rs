//! What another name server shall have of a zone, and the marker that tells what it has: TXT records at `_tercet.ZONE` with words in
//! any order, like `serial=7 A:@ CNAME:www`, and `partial` if something was left out. What the marker does not list is somebody else's.

use crate::Zone;
use crate::content::{Content, MARKER, Value, name, plain};
use hickory_proto::rr::{Name, RecordType};
use std::collections::{BTreeMap, BTreeSet};

/// Even the longest words stay within the 4,000 characters of Route 53, and 1,000 of them within the 100 records of BIND.
const WORDS_PER_RECORD: usize = 12;

/// Names a record set.
pub type Key = (Name, RecordType);

pub struct Plan {
    pub apex: Name,
    pub marker_name: Name,
    pub ttl: u32,
    pub sets: BTreeMap<Key, Vec<Value>>,
    serial: u64,
    left_out: Vec<String>,
}

#[derive(Default, PartialEq)]
pub struct Marker {
    /// None where nothing was published yet.
    pub serial: Option<u64>,
    pub owned: BTreeSet<Key>,
    partial: bool,
}

impl Plan {
    pub fn of(zone: &Zone) -> Result<Self, String> {
        let Content { apex, ttl, nodes, .. } = Content::of(zone)?;
        let mut sets = BTreeMap::<Key, Vec<Value>>::new();
        for (owner, node) in nodes {
            // No other server takes a CNAME beside addresses: the side with more weight stays.
            let (aliases, addresses): (Vec<_>, Vec<_>) =
                node.pool.into_iter().flat_map(|pool| pool.values).partition(Value::is_alias);
            let weight = |values: &[Value]| values.iter().map(|value| value.weight).sum::<u64>();
            let answers = if weight(&aliases) > weight(&addresses) { aliases } else { addresses };
            for value in answers.into_iter().chain(node.values) {
                if !matches!(value.kind(), RecordType::SOA | RecordType::NS) {
                    sets.entry((owner.clone(), value.kind())).or_default().push(value);
                }
            }
        }
        let marker_name = name(&format!("{MARKER}.{}", zone.name))?;
        Ok(Self { apex, marker_name, ttl, sets, serial: zone.serial, left_out: Vec::new() })
    }

    pub fn is_news_to(&self, old: &Marker) -> bool {
        old.serial < Some(self.serial) || (old.serial == Some(self.serial) && old.partial)
    }

    /// One name that is taken must not keep the others from leaving a dead cloud.
    pub fn leave_out(&mut self, key: &Key) {
        self.sets.remove(key);
        self.left_out.push(format!("{} {}", plain(&key.0), key.1));
    }

    pub fn was_whole(&self) -> Result<(), String> {
        if self.left_out.is_empty() {
            return Ok(());
        }
        let names = self.left_out.join(", ");
        Err(format!("published all but {names}: records that are not Tercet's are in the way; remove them there"))
    }

    pub fn marker(&self) -> Marker {
        let owned = self.sets.keys().cloned().collect();
        Marker { serial: Some(self.serial), owned, partial: !self.left_out.is_empty() }
    }

    pub fn marker_values(&self) -> Vec<Value> {
        let suffix = format!(".{}", plain(&self.apex));
        let mut words = vec![format!("serial={}", self.serial)];
        words.extend((!self.left_out.is_empty()).then(|| "partial".into()));
        for (owner, kind) in self.sets.keys() {
            words.push(format!("{kind}:{}", plain(owner).strip_suffix(&suffix).unwrap_or("@")));
        }
        words.chunks(WORDS_PER_RECORD).map(|words| Value::txt(&words.join(" "))).collect()
    }
}

impl Marker {
    /// Text without a serial, such as a wildcard gives, is no marker.
    pub fn parse(texts: &[String], apex: &Name) -> Self {
        let words = || texts.iter().flat_map(|text| text.split(' '));
        let Some(serial) = words().find_map(|word| word.strip_prefix("serial=")?.parse().ok()) else {
            return Self::default();
        };
        let owned = words().filter_map(|word| {
            use RecordType::{A, AAAA, CNAME, HTTPS, SRV, TXT};
            let (kind, owner) = word.split_once(':')?;
            let kind = [A, AAAA, CNAME, HTTPS, SRV, TXT].into_iter().find(|known| known.to_string() == kind)?;
            Some((if owner == "@" { apex.clone() } else { name(&format!("{owner}.{}", plain(apex))).ok()? }, kind))
        });
        Self { serial: Some(serial), owned: owned.collect(), partial: words().any(|word| word == "partial") }
    }
}
