//! Backs up a volume's metadata to buckets, and restores it from them (decision 0095).

mod confirm;
pub mod copy;
pub mod journal;
mod older_copy;
pub mod replay;
pub mod upload;

pub use farshore_backup::{Catalogue, Window};
