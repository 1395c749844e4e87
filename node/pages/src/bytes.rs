//! Reads and writes the numbers and byte strings of which pages consist.

use tercet_core::records::Broken;

pub fn damaged(what: &str) -> Broken {
    Broken(format!("a page of events is damaged: {what}"))
}

/// Appends a number as a LEB128 varint.
pub fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub fn take_number(from: &mut &[u8]) -> Result<u64, Broken> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(from, 1)?[0];
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(damaged("a number has more than 64 bits"))
}

pub fn take<'a>(from: &mut &'a [u8], length: u64) -> Result<&'a [u8], Broken> {
    usize::try_from(length).ok().and_then(|length| from.split_off(..length)).ok_or_else(|| damaged("it is cut short"))
}
