//! Deployments that grow by invitations, and whose hosts keep their topology files alike (decision 0140).
//!
//! `farshore format --listen` founds one, and makes its CA. Each further host redeems an invitation for the certificate of its own key,
//! fetches the CA's key, and then adds its node as `farshore apply` would. A command that changes the deployment first hands its
//! topology to all hosts, as a numbered declaration. A host that was away gets it from another one.

mod authority;
mod calls;
pub(crate) mod declaration;
pub(crate) mod exclusion;
mod host;
mod invitation;
mod join;
pub mod key_copies;
pub mod key_origins;
mod register;
pub(crate) mod restart;
pub(crate) mod seat;
mod service;
mod stored;

pub use calls::NewBucket;
pub use declaration::KEYS_SUFFIX;
pub use host::Host;
pub use invitation::Invitation;
pub use service::HostService;
