//! Reads the replication position of the agent's service from its `epoch_file`. Candidates are ranked by that position,
//! so a value without a total order is rejected instead of guessed.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use tercet_core::quote::shown;
use tercet_core::text;

/// The maximum number of bytes read from an agent's `epoch_file`.
const MAX_BYTES: u64 = 4 << 10;
/// The largest replication position that an agent's report can carry, because JSON numbers are doubles.
const MAX: u64 = (1 << 53) - 1;

/// Reads the service's replication position from its `epoch_file`: an integer, or a PostgreSQL LSN converted to one. An
/// error describes the file's content and how to correct it.
pub fn read(file: &Path) -> Result<u64, String> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes));
    let found = match read {
        Ok(_) => {
            text::decode(&bytes).map_err(|error| format!("is not text: {error}")).and_then(|text| parse(text.trim()))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err("does not exist; write 0 into it for a service that never ran".into())
        }
        Err(error) => Err(format!("cannot be read: {error}")),
    };
    found.map_err(|why| format!("epoch_file {why} ({})", file.display()))
}

/// Parses a position. An error completes a sentence about the text.
pub fn parse(text: &str) -> Result<u64, String> {
    let number = match (text.parse(), position(text)) {
        (Ok(number), _) | (Err(_), Some(number)) => number,
        _ if text.is_empty() => return Err("is empty; write a new file and rename it over this one".into()),
        _ if is_mysql(text) => {
            return Err(
                "holds a MySQL GTID set, which has no order; write how many transactions it has: 82 for A:1-77,B:1-5"
                    .into(),
            );
        }
        _ if is_mariadb(text) => {
            return Err("holds a MariaDB GTID, which has no order; write its last number: 270 for 0-1-270".into());
        }
        _ => {
            let start: String = text.chars().take(20).collect();
            let start = shown(&start);
            return Err(format!("holds {start}, which is not an integer or a PostgreSQL LSN (0/3000900)"));
        }
    };
    if number > MAX { Err(format!("holds {number}; the greatest number is {MAX}")) } else { Ok(number) }
}

/// Parses a PostgreSQL log sequence number, which is written as two 32-bit halves in hexadecimal.
fn position(text: &str) -> Option<u64> {
    let half = |digits: &str| {
        let is_half = (1..=8).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_half.then(|| u64::from_str_radix(digits, 16).ok())?
    };
    let (high, low) = text.split_once('/')?;
    Some((half(high)? << 32) | half(low)?)
}

/// Whether the text is a MySQL GTID set: `UUID:1-77`, with further intervals and, after commas, further sources.
fn is_mysql(text: &str) -> bool {
    const UUID: usize = 36;
    let source = text.split(':').next().unwrap_or_default();
    source.len() == UUID && source.bytes().all(|c| c.is_ascii_hexdigit() || c == b'-') && text.len() > UUID
}

/// Whether the text is a MariaDB GTID: `DOMAIN-SERVER-NUMBER`, with further domains after commas.
fn is_mariadb(text: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|digit| digit.is_ascii_digit());
    text.split(',').all(|of_domain| of_domain.split('-').count() == 3 && of_domain.split('-').all(is_number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_of_postgresql_are_numbers_in_their_order() {
        assert_eq!(parse("17"), Ok(17));
        assert_eq!(parse("0/3000900"), Ok(0x300_0900));
        assert_eq!(parse("16/B374D848"), Ok(0x16_b374_d848));
        // As text they would be the other way round.
        assert!(
            parse("0/3000100") < parse("0/3000900") && parse("9/0") < parse("10/0") && parse("0/FF") < parse("1/0")
        );
    }

    #[test]
    fn what_has_no_order_is_refused_with_what_to_write() {
        for (text, why) in [
            ("", "is empty"),
            ("\u{feff}17", "not an integer"),
            ("17.0", "not an integer"),
            ("1,700", "not an integer"),
            ("1_700", "not an integer"),
            ("0x11", "not an integer"),
            ("epoch=17", "not an integer"),
            ("17\n18", "not an integer"),
            ("-1", "not an integer"),
            ("0/123456789", "not an integer"),
            ("0/+1", "not an integer"),
            ("18446744073709551616", "not an integer"),
            ("1760000000000000000", "the greatest number"),
            ("3E11FA47-71CA-11E1-9E33-C80AA9429562:1-77", "how many transactions"),
            (
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-3:11,4e11fa47-71ca-11e1-9e33-c80aa9429562:5",
                "how many transactions",
            ),
            ("0-1-270", "its last number"),
            ("0-1-270,1-2-5", "its last number"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(why), "{text:?}: {error}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_read_is_no_zero() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("epoch");
        assert!(read(&file).unwrap_err().contains("does not exist"));
        assert!(read(folder.path()).unwrap_err().contains("cannot be read"));
        // As PowerShell saves it.
        std::fs::write(&file, b"\xff\xfe1\x007\x00").unwrap();
        assert_eq!(read(&file), Ok(17));
        std::fs::write(&file, b"1\xa07").unwrap();
        assert!(read(&file).unwrap_err().contains("is not text"));
        std::fs::write(&file, " 17\r\n").unwrap();
        assert_eq!(read(&file), Ok(17));
    }
}
