//! Why a URL and a token file did not lead to a volume.

use super::SCHEME;
use crate::error::{ConnectError, FsError};
use farshore_wire::admin_client::AdminError;
use farshore_wire::tls::IdentityError;
use std::path::{Path, PathBuf};

/// Why connecting has failed. Its text has the [cause](AccessError::cause) and the [fix](AccessError::fix), and never a secret (law 31).
#[derive(Debug, thiserror::Error)]
#[error("{}; {}", self.cause(), self.fix())]
#[non_exhaustive]
pub enum AccessError {
    /// The text is not a volume's URL.
    Url {
        /// The text that was given.
        url: String,
    },
    /// The URL contains a token's secret.
    SecretInUrl,
    /// The token file cannot be read, or is not a token file.
    TokenFile {
        /// `None` if the path may be a secret that was given in place of a path.
        path: Option<PathBuf>,
        /// What is wrong with the file.
        why: String,
    },
    /// The file has an operator's certificate, but no token and no credentials of buckets.
    NoToken {
        /// The file.
        path: PathBuf,
    },
    /// Neither the URL nor the token file names a node.
    NoNodes {
        /// The token file.
        path: PathBuf,
        /// The volume's name.
        volume: String,
    },
    /// The token file has no usable credentials for a bucket.
    Credentials {
        /// Which bucket it is, or what is wrong with its credentials.
        why: String,
    },
    /// The volume has no region of this name.
    UnknownRegion {
        /// The name that was given.
        region: String,
        /// The volume's regions.
        known: Vec<String>,
    },
    /// The client cannot have the consistency that it has asked for.
    Consistency {
        /// The consistency.
        wanted: crate::Consistency,
    },
    /// A client that writes has named a mirror's region. This version does not return it, since such a client can connect.
    Mirror {
        /// The mirror's region.
        region: String,
        /// The region that is primary now.
        primary: String,
    },
    /// No node has answered in time. A later attempt may succeed.
    Unreachable {
        /// The last reason.
        why: String,
    },
    /// A node has refused the client, or its answer cannot be used.
    Refused {
        /// The node's own explanation.
        why: String,
    },
    /// The client could not start, for example because of a bucket or a cache directory.
    Start(ConnectError),
    /// The client has started, but cannot read the root directory.
    Root(FsError),
}

impl AccessError {
    /// What has gone wrong.
    pub fn cause(&self) -> String {
        match self {
            AccessError::Url { url } => format!("{url:?} names no volume"),
            AccessError::SecretInUrl => "the volume's name or URL contains a token, so it is not repeated".to_owned(),
            AccessError::TokenFile { path: Some(path), why } => format!("cannot use the token file {}: {why}", path.display()),
            AccessError::TokenFile { path: None, why } => {
                format!("cannot use the token file: {why}; its name is not repeated, because it may be a secret")
            }
            AccessError::NoToken { path } => format!("{} has an operator's certificate, but no token", path.display()),
            AccessError::NoNodes { path, .. } => format!("{} names no nodes", path.display()),
            AccessError::UnknownRegion { region, .. } => format!("the volume has no region {region:?}"),
            AccessError::Consistency { wanted } => format!("this client cannot have the consistency {wanted}"),
            AccessError::Mirror { region, .. } => format!("{region} is a mirror, which is read-only"),
            AccessError::Credentials { why } | AccessError::Unreachable { why } | AccessError::Refused { why } => why.clone(),
            AccessError::Start(error) => error.to_string(),
            AccessError::Root(error) => format!("cannot read the root directory: {error}"),
        }
    }

    /// What the user can do about it.
    pub fn fix(&self) -> String {
        match self {
            AccessError::Url { .. } => format!("write {SCHEME}HOST:PORT,HOST:PORT/VOLUME"),
            AccessError::SecretInUrl | AccessError::TokenFile { path: None, .. } => {
                "give the token as the path of the file that `farshore token create` writes".to_owned()
            }
            AccessError::TokenFile { why, .. } if why.contains(farshore_wire::tls::CLOCK_IS_BEHIND) => "set the clock".to_owned(),
            AccessError::TokenFile { .. } | AccessError::NoToken { .. } => "`farshore token create` makes a new one".to_owned(),
            AccessError::NoNodes { volume, .. } => format!("write {SCHEME}HOST:PORT/{volume}"),
            AccessError::Credentials { .. } => {
                "make a new token, which has the credentials of the present buckets, and put it into the same file".to_owned()
            }
            AccessError::UnknownRegion { known, .. } => format!("name one of {}", known.join(", ")),
            AccessError::Consistency { .. } => {
                "leave `consistency` out, or connect with a `region` that has metadata nodes".to_owned()
            }
            AccessError::Mirror { primary, .. } => {
                format!("connect read-only, or write from there with `bucket_region` (the primary is {primary})")
            }
            AccessError::Unreachable { .. } => {
                "check the addresses, and that the nodes run; `farshore status` shows them".to_owned()
            }
            AccessError::Refused { .. } => "check the volume's name, and that `farshore token list` shows the token".to_owned(),
            AccessError::Start(_) | AccessError::Root(_) => "`farshore doctor` checks the nodes and the buckets".to_owned(),
        }
    }
}

impl From<IdentityError> for AccessError {
    fn from(IdentityError { file, why }: IdentityError) -> AccessError {
        let is_path = file.parent().is_some_and(Path::is_dir) || file.symlink_metadata().is_ok();
        let is_shown = is_path && !has_secret(&file.to_string_lossy());
        AccessError::TokenFile { path: is_shown.then_some(file), why }
    }
}

impl From<AdminError> for AccessError {
    fn from(error: AdminError) -> AccessError {
        let why = error.to_string();
        if error.is_transient() { AccessError::Unreachable { why } } else { AccessError::Refused { why } }
    }
}

/// Whether a word of the text has the form of a token's secret.
pub(super) fn has_secret(text: &str) -> bool {
    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.any(|word| farshore_wire::token::id_of(word.as_bytes()).is_some())
}
