//! The findings of `farshore doctor` on one machine. A node sends them to the command that asked.

use serde::{Deserialize, Serialize};

/// How bad a finding is, in rising order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Ok,
    /// The check could not be made (law 28).
    Unknown,
    /// The resource works, but should be fixed.
    Warning,
    /// The resource does not work.
    Failed,
    /// The resource seems to work, but would lose data.
    Danger,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The examined resource: `bucket REGION`, `node NAME` or `disk PATH`.
    pub subject: String,
    /// Name of the check, such as `list` or `clock`.
    pub check: String,
    pub severity: Severity,
    /// The check's observation. May be empty if the result is ok.
    pub found: String,
    /// The remedy; empty if the result is ok.
    pub mend: String,
}
