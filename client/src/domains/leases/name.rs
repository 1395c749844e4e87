//! Candidates' names, from host names of any length.

use tercet_core::ids::{HolderId, InvalidId};
use tercet_core::wire::sha256;

/// The longest host name, with room for a suffix such as client-go's `_UUID`.
const MAX_NAME_BYTES: usize = 320;
/// The hexadecimal digits of the hash that end a shortened name.
const HASH_DIGITS: usize = 16;

/// The name under which a host campaigns. A name of more than 64 bytes keeps its beginning, and ends with a hash of the whole.
pub fn candidate_name(name: &str) -> Result<HolderId, InvalidId> {
    let is_long = (HolderId::MAX_BYTES + 1..=MAX_NAME_BYTES).contains(&name.len());
    let parsed = if is_long && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
        let hash = sha256(name.as_bytes()).to_string();
        HolderId::host(&format!("{}-{}", &name[..HolderId::MAX_BYTES - HASH_DIGITS - 1], &hash[..HASH_DIGITS]))
    } else {
        HolderId::host(name)
    };
    let rule = "use 1 to 320 letters, digits, '.', '_' and '-', not starting with '.' or '-'";
    parsed.map_err(|error| InvalidId { rule, ..error })
}
