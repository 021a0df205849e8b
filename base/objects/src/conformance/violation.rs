//! How a check of the suite says which rule a bucket has broken.

use crate::BucketError;

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Violation {
    pub(super) text: String,
    /// Whether the service was only away or busy, so that the check has shown nothing.
    pub is_transient: bool,
}

pub(super) type Checked = Result<(), Violation>;

impl Violation {
    pub(super) fn of(rule: &str, error: &BucketError) -> Violation {
        Violation { text: format!("expected that {rule}, but got: {error}"), is_transient: error.is_transient() }
    }

    pub(super) fn said(text: String) -> Violation {
        Violation { text, is_transient: false }
    }
}

/// Turns a missing value into the violation of a rule.
pub(super) trait Rule<T> {
    fn rule(self, rule: &str) -> Result<T, Violation>;
}

impl<T> Rule<T> for Result<T, BucketError> {
    fn rule(self, rule: &str) -> Result<T, Violation> {
        self.map_err(|error| Violation::of(rule, &error))
    }
}

impl<T> Rule<T> for Option<T> {
    fn rule(self, rule: &str) -> Result<T, Violation> {
        self.ok_or_else(|| Violation::said(format!("this does not hold: {rule}")))
    }
}

macro_rules! ensure {
    ($holds:expr) => {
        ensure!($holds, "{}", stringify!($holds))
    };
    ($holds:expr, $($rule:tt)+) => {
        $holds.then_some(()).rule(&format!($($rule)+))?
    };
}

macro_rules! ensure_eq {
    ($found:expr, $expected:expr) => {
        ensure_eq!($found, $expected, "{} is right", stringify!($found))
    };
    ($found:expr, $expected:expr, $($rule:tt)+) => {
        match (&$found, &$expected) {
            (found, expected) => ensure!(found == expected, "{}; found {found:?} in place of {expected:?}", format!($($rule)+)),
        }
    };
}

pub(super) use {ensure, ensure_eq};
