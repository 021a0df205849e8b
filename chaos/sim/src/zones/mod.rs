//! The programs that use several zones, what judges their trees, and their scripts.

pub mod census;
pub mod land;
pub mod programs;
pub mod script;
pub mod session;
pub mod survey;
pub mod tenants;
