//! Named features, and what a client says that it can do.
//!
//! A version says which bytes a program can decode. A feature says what a client can do with a file's data. A client that lacks a
//! feature gets an error for the files that need it. An operator may also require a feature of all clients ([`crate::Settings`]).

use crate::{FIRST_VERSION, MACHINE_VERSION};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A set of features. Their bits are part of the persisted and wire formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Features(pub u64);

const NAMES: [(Features, &str); 3] =
    [(Features::SHARED_SLICES, "shared-slices"), (Features::COMPRESSION, "compression"), (Features::ZONES, "zones")];

impl Features {
    pub const NONE: Features = Features(0);
    /// The client reads extents that show only a part of their slice.
    pub const SHARED_SLICES: Features = Features(1 << 0);
    /// The client reads and copies blocks whose stored length differs from their logical length: compressed or encrypted ones.
    pub const COMPRESSION: Features = Features(1 << 1);
    /// The client sends each request to the zone of its inode.
    pub const ZONES: Features = Features(1 << 2);
    /// The features that the clients of this build have.
    pub const SUPPORTED: Features = Features(Features::SHARED_SLICES.0 | Features::COMPRESSION.0 | Features::ZONES.0);

    pub fn is_empty(self) -> bool {
        self == Features::NONE
    }

    pub fn with(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    pub fn without(self, other: Features) -> Features {
        Features(self.0 & !other.0)
    }

    pub fn contains(self, other: Features) -> bool {
        other.without(self).is_empty()
    }

    /// The names of the features that this build knows.
    pub fn names(self) -> Vec<String> {
        NAMES.iter().filter(|(feature, _)| self.contains(*feature)).map(|(_, name)| (*name).to_owned()).collect()
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().join(", "))
    }
}

/// The clients of this build have no feature of this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the clients of this program have no feature `{0}`; they have: {supported}", supported = Features::SUPPORTED)]
pub struct UnsupportedFeature(pub String);

impl FromStr for Features {
    type Err = UnsupportedFeature;

    /// Parses the name of one supported feature.
    fn from_str(text: &str) -> Result<Features, UnsupportedFeature> {
        let found = NAMES.iter().find(|(feature, name)| *name == text && Features::SUPPORTED.contains(*feature));
        found.map(|(feature, _)| *feature).ok_or_else(|| UnsupportedFeature(text.to_owned()))
    }
}

/// What a client can do, by its own word at the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// The highest version whose answers it can decode.
    pub version: u32,
    pub features: Features,
}

impl Capabilities {
    /// Those of this build's clients.
    pub const CURRENT: Capabilities = Capabilities { version: MACHINE_VERSION, features: Features::SUPPORTED };
    /// Those of a client that says nothing about itself.
    pub const OLDEST: Capabilities = Capabilities { version: FIRST_VERSION, features: Features::NONE };

    /// Whether the client lacks something that this build's clients have.
    pub fn is_old(self) -> bool {
        self.version < MACHINE_VERSION || !self.features.contains(Features::SUPPORTED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_feature_that_this_build_has_can_be_named() {
        assert_eq!("shared-slices".parse(), Ok(Features::SHARED_SLICES));
        for name in ["teleport", "", "Shared-Slices"] {
            let error = name.parse::<Features>().expect_err(name).to_string();
            assert!(
                error.contains(&format!("`{name}`")) && error.ends_with("they have: shared-slices, compression, zones"),
                "{error}"
            );
        }
    }
}
