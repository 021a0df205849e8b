//! A world on this machine: its directory, its processes and its initialisation.
//!
//! | file | what |
//! |---|---|
//! | `dir` | the directory's layout and its lock |
//! | `record` | `world.json`: which world this is |
//! | `secrets` | generated keys of embedded buckets |
//! | `token_keys` | keys of buckets in a token file |
//! | `tls` | its authority, and the certificates of nodes and commands |
//! | `hosts` | a world whose nodes run on several hosts |
//! | `process` | starting, recognising and stopping processes |
//! | `mounts` | which mounts of this machine belong to the world |
//! | `ports` | addresses that something else holds |
//! | `begin` | clusters, identities, volumes, mirrors |
//! | `running` | what runs, as `plan` and `apply` see it |
//! | `steps` | what must be done so that a running world is as declared |

pub mod begin;
pub mod dir;
pub mod edit;
pub mod filling;
pub mod hosts;
pub mod mounts;
pub mod ports;
pub mod process;
pub mod record;
pub mod running;
pub mod secrets;
pub mod steps;
pub mod tls;
pub mod token_keys;

pub use dir::WorldDir;
