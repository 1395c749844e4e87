//! What can be found out about a device without asking anybody: who made its trusted [`hardware`], and the network and place of its
//! [`addresses`].
//!
//! Three clouds work this out each for itself and must come to the same bytes. So nothing here reads a clock, a file or the network,
//! no answer depends on the order of what it was given, and no error repeats the time or the words of a library.

#![warn(clippy::indexing_slicing, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod addresses;
pub mod hardware;

/// The longest text from outside that an answer repeats.
const MAX_NAME_BYTES: usize = 64;

/// Text from outside, made fit to stand in one line.
fn short_name(text: &str) -> String {
    let fitting = text.trim().char_indices().take_while(|(at, char)| at + char.len_utf8() <= MAX_NAME_BYTES);
    fitting.map(|(_, char)| if char.is_control() { ' ' } else { char }).collect::<String>().trim().to_owned()
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}
