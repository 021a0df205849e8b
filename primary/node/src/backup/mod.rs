//! Backs up a volume's metadata to buckets (decision 0095). The crate `farshore-backup` has the formats.

mod confirm;
mod older_copy;
mod scrub;
pub mod upload;
mod verify;
mod zones;
