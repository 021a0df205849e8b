//! What `farshore mount` needs to fit its host.
//!
//! | file | what |
//! |---|---|
//! | `options` | `-o a,b`, as mount(8) takes it |
//! | `juicefs` | what to write instead of the options of JuiceFS that Farshore lacks |
//! | `subdir` | `--subdir` |
//! | `remount` | `-o remount` |
//! | `bucket` | the spellings of `--bucket`, and whether there are keys for it |
//! | `socket` | how other commands reach the process of a mount |
//! | `path` | the path in a volume for a path in a mount |

pub mod bucket;
pub mod juicefs;
pub mod options;
pub mod path;
pub mod remount;
pub mod socket;
pub mod subdir;

/// The effective user of this process.
pub fn user() -> u32 {
    farshore_client::internal::process_owner().0
}

pub const ROOT: u32 = 0;
