//! The backups of a volume's metadata in buckets (decision 0095).

pub mod moving;
