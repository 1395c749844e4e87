//! Error responses, as `application/problem+json` (RFC 9457).

use crate::reason::{self, Reason};
#[cfg(feature = "schemas")]
use crate::schemas::{CodeName, ExtrasWithReason};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;

pub const MEDIA_TYPE: &str = "application/problem+json";

/// Whether a failed request may have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It certainly changed nothing.
    #[default]
    None,
    /// It may have happened, or may still happen: repeat it with the same id or Idempotency-Key.
    Unknown,
}

/// Why a request was refused. `code` is stable, `detail` says what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    #[serde(rename = "type", default)]
    #[cfg_attr(feature = "schemas", schema(required, example = "urn:tercet:problem:id_reuse"))]
    pub kind: String,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required))]
    pub title: String,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required, minimum = 400, maximum = 599))]
    pub status: u16,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required, value_type = CodeName))]
    pub code: String,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required))]
    pub detail: String,
    /// Whether the same request may succeed later.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required))]
    pub retryable: bool,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required))]
    pub outcome: Outcome,
    /// Members that only some codes have, such as `firstContentHash` or `leader`.
    #[serde(flatten)]
    #[cfg_attr(feature = "schemas", schema(value_type = ExtrasWithReason, inline))]
    pub extra: Map<String, Value>,
}

impl Problem {
    /// A member that only some codes have.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.extra.get(name).and_then(Value::as_str)
    }

    /// Tells apart refusals that share a code, such as an erased event from one that never existed.
    pub fn reason(&self) -> Option<Reason> {
        Reason::deserialize(self.extra.get(reason::MEMBER)?).ok()
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if self.detail.is_empty() { &self.title } else { &self.detail };
        let code = if self.code.is_empty() { "error" } else { &self.code };
        if text.is_empty() {
            return write!(f, "{code} (status {})", self.status);
        }
        write!(f, "{code}: {text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_keeps_members_of_its_code_alone() {
        let json = r#"{"type":"about:blank","title":"Id reused","status":409,"code":"id_reuse","detail":"no","retryable":false,"outcome":"none","firstContentHash":"ab"}"#;
        let problem: Problem = serde_json::from_str(json).unwrap();
        assert_eq!(problem.text("firstContentHash"), Some("ab"));
        assert_eq!(problem.to_string(), "id_reuse: no");
        assert_eq!(serde_json::to_string(&problem).unwrap(), json);
    }

    #[test]
    fn an_erased_event_is_known_by_its_reason_and_never_by_its_text() {
        let reason = |json: Value| serde_json::from_value::<Problem>(json).unwrap().reason();
        let text = "event a was erased, and its id cannot be used again; submit it under a new id";
        assert_eq!(reason(serde_json::json!({ "code": "id_reuse", "reason": "erased" })), Some(Reason::Erased));
        assert_eq!(reason(serde_json::json!({ "code": "id_reuse", "detail": text })), None);
    }

    #[test]
    fn a_problem_of_another_server_decodes() {
        let problem: Problem = serde_json::from_str("{}").unwrap();
        assert_eq!((problem.outcome, problem.to_string()), (Outcome::None, "error (status 0)".to_owned()));
    }
}
