//! Connects to a volume with nothing but its URL and a token file.
//!
//! A token file is what `farshore token create` writes. It has the client's certificate, the token's secret, the credentials of the
//! buckets, and usually the addresses of some nodes. Connecting takes four steps:
//!
//! 1. Any node that answers names its leader, which has the volume's record with all regions ([`volume_record`]).
//! 2. The nodes of all regions say which region is primary now (law 23).
//! 3. The buckets are opened with the credentials that the token file has ([`token_credentials`]). For all others, the nodes sign each request (law 31).
//! 4. The client opens a session. From then on it follows new leaders and new primaries by itself.
//!
//! A program calls [`connect`] or [`ConnectOptions::connect`]. `farshore-control` takes single steps, because it also knows a topology file.
#![warn(missing_docs)]

mod discovery;
mod error;
mod nearest;
mod options;
mod token;
mod url;

pub use discovery::{Placement, any_volume, hostname, responsive_first, volume_record};
pub use error::AccessError;
pub use nearest::nearer_region;
pub use options::ConnectOptions;
pub use token::{TokenAccess, token_credentials};
pub use url::{SCHEME, VolumeUrl};

use crate::fs::FileSystem;
use std::path::Path;

/// Connects to the volume at `url`, in the nearest region, with the default [`ConnectOptions`].
///
/// `url` is `farshore://HOST:PORT,HOST:PORT/VOLUME`, or only the volume's name if the token file names nodes. `token` is the path of
/// the token file. It must be called in a tokio runtime, on which the client's background tasks then run.
pub async fn connect(url: &str, token: impl AsRef<Path>) -> Result<FileSystem, AccessError> {
    ConnectOptions::new().connect(url, token).await
}
