//! The buckets of Azure, Google and OpenDAL on imitations of their services. All tests share one binary, so that the SDKs are linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod azure;
mod copies;
mod google;
mod opendal;
mod rotation;
mod site;
