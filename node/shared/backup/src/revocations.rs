//! The cluster folder's log of the objects that can revoke access or erase data. A restore compares it with the backup, and repeats
//! what the backup lacks.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use tercet_core::declared::ObjectId;
use tercet_core::time::WallMillis;

/// It has one [`Version`] on each line.
pub const FILE: &str = "revocations.jsonl";

/// The kinds that are logged, in the order of a restore: an account can be deleted only once no list names it.
pub const KINDS: [&str; 8] =
    ["erasure", "retention", "secret", "tenant", "agent", "confirmers", "administrators", "account"];

/// One version of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub kind: String,
    pub name: String,
    /// Orders the versions. Their numbers would not, because a restore uses those again.
    pub time: WallMillis,
    /// `None` for a deletion.
    pub spec: Option<Value>,
}

impl Version {
    pub fn id(&self) -> ObjectId {
        ObjectId::new(&self.kind, &self.name)
    }
}

/// Whether this version of an object can take something away. Of most kinds, the first only gives.
pub fn may_revoke(kind: &str, is_first: bool) -> bool {
    KINDS.contains(&kind) && (!is_first || ["erasure", "retention"].contains(&kind))
}

/// Appends in one write, so that concurrent commands need no lock.
pub fn append(root: &Path, versions: &[Version]) -> io::Result<()> {
    if versions.is_empty() {
        return Ok(());
    }

    let mut lines = Vec::new();
    for version in versions {
        serde_json::to_writer(&mut lines, version)?;
        lines.push(b'\n');
    }

    let mut file = File::options().append(true).create(true).mode(0o600).open(root.join(FILE))?;
    file.write_all(&lines)?;
    file.sync_all()
}

/// The latest logged version of each object.
pub fn latest(root: &Path) -> io::Result<BTreeMap<ObjectId, Version>> {
    let path = root.join(FILE);
    let bytes = if path.exists() { fs::read(&path)? } else { Vec::new() };

    let versions = serde_json::Deserializer::from_slice(&bytes).into_iter().collect::<Result<Vec<Version>, _>>();
    let damaged = |error| io::Error::other(format!("{} is damaged: {error}; correct that line", path.display()));
    let mut versions = versions.map_err(damaged)?;

    versions.sort_by_key(|version| version.time);
    Ok(versions.into_iter().map(|version| (version.id(), version)).collect())
}
