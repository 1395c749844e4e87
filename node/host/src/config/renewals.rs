//! Reads the cluster folder's record of renewals whose nodes are not known to have started. `tercetd renew` writes it.

use super::{ConfigError, read_json};
use std::path::{Path, PathBuf};
use tercet_core::epochs::Opening;
use tercet_core::ids::CloudId;

/// The file in a renewed node's directory that lists the epochs it may know of.
pub const OPENINGS_FILE: &str = "openings.json";

pub fn folder(root: &Path, cloud: &CloudId) -> PathBuf {
    root.join("renewals").join(cloud.as_str())
}

pub fn read(path: &Path) -> Result<Vec<Opening>, ConfigError> {
    if path.exists() { read_json(path, "the epochs of renewals") } else { Ok(Vec::new()) }
}

/// The cloud's epochs that are not known to have started.
pub fn epochs(root: &Path, cloud: &CloudId) -> Result<Vec<Opening>, ConfigError> {
    read(&folder(root, cloud).join(OPENINGS_FILE))
}
