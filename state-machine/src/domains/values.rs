//! Values: short texts of a tenant, for programs that need compare-and-swap. The register keeps every version for ever, so their size
//! and rate are limited.

use crate::base::declared::{Declared, Edit, MAX_NAME_BYTES, Needs, ObjectId, Objects, Writers};
use crate::base::rejection::{Answer, Code, Rejection, refuse};
use serde::{Deserialize, Serialize};

/// The name of the kind.
pub const VALUE: &str = "value";
/// The most values of one tenant.
pub const MAX_VALUES: usize = 1_024;
/// The longest text of a value.
pub const MAX_TEXT_BYTES: usize = 32 << 10;
/// A value that got this many versions within [`BURST_WINDOW_MS`] is throttled.
pub const BURST: u64 = 60;
/// How long a version counts towards [`BURST`].
pub const BURST_WINDOW_MS: u64 = BURST * THROTTLED_INTERVAL_MS;
/// The least time between two versions of a throttled value, and so the longest that a writer must wait.
pub const THROTTLED_INTERVAL_MS: u64 = 5_000;

/// The spec of a value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ValueSpec {
    /// The content, which may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// The version of this number is exempt from the rate limit. A flag would also exempt later versions, because `apply` keeps
    /// omitted fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<u64>,
}

/// Checks a value's name, which begins with its tenant.
pub fn check_name(id: &ObjectId) -> Result<(), String> {
    let is_valid = |part: &str| {
        !matches!(part, "" | "." | "..") && part.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
    };
    if id.name.len() > MAX_NAME_BYTES {
        return Err(format!("its name may have at most {MAX_NAME_BYTES} bytes, including the tenant; shorten it"));
    }
    match id.in_tenant()?.1.split('/').all(is_valid) {
        true => Ok(()),
        false => Err("name it with words of letters, digits, '.', '_' and '-', joined by '/', as in pg/config".into()),
    }
}

/// Refuses a text above [`MAX_TEXT_BYTES`].
pub fn check_size(id: &ObjectId, text: &str) -> Result<(), Rejection> {
    if text.len() <= MAX_TEXT_BYTES {
        return Ok(());
    }
    let detail = format!("{id} would have {} bytes of text, and the limit is {MAX_TEXT_BYTES}; shorten it", text.len());
    Err(Rejection::Refused { code: Code::TooLarge, detail })
}

fn check_rate(id: &ObjectId, spec: &ValueSpec, objects: &dyn Objects) -> Answer {
    let next = objects.latest_version(id)? + 1;
    if next <= BURST || spec.force == Some(next) {
        return Ok(());
    }
    for (version, within_ms) in [(next - 1, THROTTLED_INTERVAL_MS), (next - BURST, BURST_WINDOW_MS)] {
        if objects.written_at(id, version)?.is_none_or(|at| objects.time().0.saturating_sub(at.0) >= within_ms) {
            return Ok(());
        }
    }
    let (window, interval) = (BURST_WINDOW_MS / 1_000, THROTTLED_INTERVAL_MS / 1_000);
    let limit = format!("after {BURST} versions within {window} s, the limit is one every {interval} s");
    refuse(Code::TooFrequent, format!("{id} changes too often: {limit}; wait, and write it again"))
}

impl Declared for ValueSpec {
    const KIND: &'static str = VALUE;
    const SINCE: u32 = crate::base::rules::VALUES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        check_name(id)?;
        let (tenant, _) = id.in_tenant()?;
        let objects = vec![ObjectId::new("tenant", tenant.as_str())];
        Ok(Needs { tenant: Some(tenant), objects, writers: Writers::Operators, ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        for edit in edits {
            if let Some(spec) = &edit.after {
                check_size(edit.id, &spec.text)?;
                check_rate(edit.id, spec, objects)?;
            }
        }
        Ok(())
    }
}
