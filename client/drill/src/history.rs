//! Stores drill reports in a folder, one JSON file each. Other files in the folder are never read or removed.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The most reports that are kept of each drill.
pub const MAX_REPORTS: usize = 100;
pub const REGION_FAILOVER: &str = "region-failover";

/// Adds a report, and forgets the oldest ones. Ids have to sort by time.
pub fn keep(folder: &Path, drill: &str, id: &str, report: &impl Serialize) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let path = folder.join(format!("{id}.{drill}.json"));
    let fresh = path.with_extension("new");
    fs::write(&fresh, serde_json::to_vec_pretty(report)?)?;
    fs::rename(fresh, path)?;
    for old in files(folder, drill)?.iter().skip(MAX_REPORTS) {
        // A failure is ignored, because a concurrent drill may have removed the file.
        let _ = fs::remove_file(old);
    }
    Ok(())
}

/// Returns the report files of a drill, newest first.
pub fn files(folder: &Path, drill: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.to_string_lossy().ends_with(&format!(".{drill}.json")));
    files.sort_by(|one, other| other.cmp(one));
    Ok(files)
}

pub fn read<R: DeserializeOwned>(file: &Path) -> io::Result<R> {
    Ok(serde_json::from_reader(io::BufReader::new(fs::File::open(file)?))?)
}
