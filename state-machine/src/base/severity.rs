//! Severity levels of alerts.

use serde::{Deserialize, Serialize};

/// The urgency of an alert or of an unmet requirement. A more urgent one compares as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// The least urgent grade.
    Low,
    /// More urgent than `Low`.
    Medium,
    /// More urgent than `Medium`.
    High,
    /// The most urgent grade.
    Critical,
}

impl Severity {
    /// Every severity, the least urgent first.
    pub const ALL: [Self; 4] = [Self::Low, Self::Medium, Self::High, Self::Critical];

    /// The severity's name in lower case.
    pub fn as_str(self) -> &'static str {
        ["low", "medium", "high", "critical"][self as usize]
    }
}
