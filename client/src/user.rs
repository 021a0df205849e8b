//! The user as whom this process acts.

use rustix::process::{getegid, geteuid};

/// The effective user and group of this process. They own what it creates.
pub fn process_owner() -> (u32, u32) {
    (geteuid().as_raw(), getegid().as_raw())
}
