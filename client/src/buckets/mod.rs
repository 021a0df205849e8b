//! The volume's buckets as this client uses them: which they are, whether they answer, and how much traffic they get.

pub(crate) mod concurrency;
#[cfg(test)]
pub(crate) mod fake_bucket;
pub(crate) mod health;
pub(crate) mod keeper;
mod leaders;
pub(crate) mod limits;
pub(crate) mod site;
pub(crate) mod stores;
pub(crate) mod wanted;
