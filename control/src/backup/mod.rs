//! The backups of a volume's metadata in buckets (decision 0095): which moments they have, and how one of them is restored.

mod beside;
mod copy;
mod journal;
mod list;
pub mod moving;
mod past;
mod replay;
mod restore;
mod rules;
mod shared;
mod source;
mod state;

pub use beside::Launcher;
pub use list::{BackupList, BackupWindow};
pub use restore::{RestoreOptions, RestoreTime, Restored};
