//! The text form of certificates and evidence: base64 between a BEGIN and an END line, after a checksum.
//!
//! Reading ignores everything except the base64 alphabet, so the text survives quoting, reflowing, other line ends and other
//! encodings. The checksum only tells damage from forgery. It is not signed, and proves nothing.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use tercet_core::wire::sha256;

const LINE_CHARS: usize = 64;
/// Hex digits from the start of the SHA-256 of the binary form.
const CHECKSUM_CHARS: usize = 16;

/// Why a text form cannot be used.
pub enum Fault {
    Damaged,
    Several,
}

pub fn write(label: &str, bytes: &[u8]) -> String {
    let mut text = format!("-----BEGIN TERCET {label}-----\nChecksum: {}\n\n", checksum(bytes));
    for line in bytes.chunks(LINE_CHARS / 4 * 3) {
        BASE64_STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text + &format!("-----END TERCET {label}-----\n")
}

/// The binary form of the block with this label, or `None` if the file has none.
pub fn read(label: &str, file: &[u8]) -> Option<Result<Vec<u8>, Fault>> {
    let text: String = file
        .iter()
        .filter(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte))
        .copied()
        .map(char::from)
        .collect();
    // An e-mail saved as raw source has the padding in quoted-printable, as `=3D`.
    let text = text.replace("=3D", "").replace('=', "");
    let (begin, end) = (format!("BEGINTERCET{label}"), format!("ENDTERCET{label}"));
    let mut blocks = text.split(&begin).skip(1).map(|rest| decode(rest.split_once(&end)?.0));
    match blocks.next() {
        None => text.contains(&end).then_some(Err(Fault::Damaged)),
        Some(None) => Some(Err(Fault::Damaged)),
        // A reply may quote the same block again.
        Some(Some(first)) => {
            Some(if blocks.all(|other| other.as_ref() == Some(&first)) { Ok(first) } else { Err(Fault::Several) })
        }
    }
}

fn decode(block: &str) -> Option<Vec<u8>> {
    let (written, body) = block.strip_prefix("Checksum")?.split_at_checked(CHECKSUM_CHARS)?;
    BASE64_STANDARD_NO_PAD.decode(body).ok().filter(|bytes| checksum(bytes) == written)
}

fn checksum(bytes: &[u8]) -> String {
    hex::encode(&sha256(bytes).0[..CHECKSUM_CHARS / 2])
}
