//! Saves and loads a history as JSON lines, and writes an EDN copy beside it.

use super::{MAX_RECORDS, Record, to_edn};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Error, ErrorKind, Result, Write as _};
use std::path::Path;

#[derive(Serialize, Deserialize)]
struct Line<R> {
    #[serde(flatten)]
    record: R,
    /// In the first line, the number of all lines. A history without its end could pass, or show a loss where none was.
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<usize>,
}

/// Writes `path`, and the EDN beside it (`history.jsonl`, `history.edn`).
pub fn save(history: &[Record], path: &Path) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for (at, record) in history.iter().enumerate() {
        serde_json::to_writer(&mut file, &Line { record, records: (at == 0).then_some(history.len()) })?;
        file.write_all(b"\n")?;
    }
    file.flush()?;
    let mut file = BufWriter::new(File::create(path.with_extension("edn"))?);
    to_edn(history, &mut file)?;
    file.flush()
}

pub fn load(path: &Path) -> Result<Vec<Record>> {
    let (mut history, mut expected) = (Vec::new(), 0);
    for (number, line) in BufReader::new(File::open(path)?).lines().enumerate() {
        if number >= MAX_RECORDS {
            return Err(Error::new(ErrorKind::InvalidData, format!("more than {MAX_RECORDS} records")));
        }
        let broken = |error| Error::new(ErrorKind::InvalidData, format!("line {}: {error}", number + 1));
        let Line { record, records } = serde_json::from_str(&line?).map_err(broken)?;
        history.push(record);
        expected = records.unwrap_or(expected);
    }

    if history.len() < expected {
        let why = format!("it has only {} of the {expected} records that its first line names", history.len());
        return Err(Error::new(ErrorKind::InvalidData, why));
    }
    Ok(history)
}
