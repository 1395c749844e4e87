//! The preference `handling=lenient` of RFC 7240. A client that reads each item's result and level itself sends it, and then gets the
//! status 200 also for a batch that was partly refused, or a level that was missed.

pub const HEADER: &str = "prefer";
pub const VALUE: &str = "handling=lenient";

/// Whether one of these values of the header asks for it.
pub fn is_asked<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> bool {
    let mut preferences = values.into_iter().flat_map(|value| value.split(|byte| *byte == b','));
    preferences.any(|preference| preference.trim_ascii().eq_ignore_ascii_case(VALUE.as_bytes()))
}

/// The detail of the error `partly_refused`.
pub fn partly_refused(refused: usize, all: usize) -> String {
    format!("{refused} of {all} items failed, and the others took effect; this document has the error of each")
}
