//! The steps by which a deployment is founded and grows. `apply` and the commands that change a topology take them in their order.

pub mod bootstrap;
pub(crate) mod filling;
pub mod hosts;
mod processes;
pub(crate) mod zone_groups;
pub(crate) mod zones;
