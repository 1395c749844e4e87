//! Earlier reports: a folder with a JSON file for each. Other files in it are neither read nor removed.

use crate::report::Report;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The most reports that are kept.
pub const MAX_REPORTS: usize = 100;
const SUFFIX: &str = ".region-failover.json";

/// Adds a report, and forgets the oldest ones. Ids have to sort by time.
pub fn keep(folder: &Path, report: &Report) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let path = folder.join(format!("{}{SUFFIX}", report.id));
    let fresh = path.with_extension("new");
    fs::write(&fresh, serde_json::to_vec_pretty(report)?)?;
    fs::rename(fresh, path)?;
    for old in files(folder)?.iter().skip(MAX_REPORTS) {
        // Another drill may be doing the same.
        let _ = fs::remove_file(old);
    }
    Ok(())
}

/// The newest first.
pub fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.to_string_lossy().ends_with(SUFFIX));
    files.sort_by(|one, other| other.cmp(one));
    Ok(files)
}

pub fn read(file: &Path) -> io::Result<Report> {
    Ok(serde_json::from_reader(io::BufReader::new(fs::File::open(file)?))?)
}
