//! Reads and writes the numbers and byte strings of which pages consist.

pub use tercet_core::codec::put_number;
use tercet_core::records::Broken;

pub fn damaged(what: &str) -> Broken {
    Broken(format!("a page of events is damaged: {what}"))
}

pub fn take_number(from: &mut &[u8]) -> Result<u64, Broken> {
    tercet_core::codec::take_number(from).ok_or_else(|| damaged("a number is cut short or too long"))
}

pub fn take<'a>(from: &mut &'a [u8], length: u64) -> Result<&'a [u8], Broken> {
    usize::try_from(length).ok().and_then(|length| from.split_off(..length)).ok_or_else(|| damaged("it is cut short"))
}
