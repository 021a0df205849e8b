//! The settings that can change while a volume runs. Those that `format` fixes are in [`crate::VolumeRecord`].

use crate::{Features, Keyring};
use serde::{Deserialize, Serialize};

/// The new value of one setting.
///
/// The order of the variants is part of the persisted format: append, never reorder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    RequiredFeatures(Features),
    /// Comes before the `Format` of an encrypted volume. Later ones must wrap the same key.
    Keyring(Keyring),
    /// Switching it on also requires [`Features::SHARED_SLICES`].
    Packing(bool),
}

/// A volume's settings. One that was never set has its default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// No cluster serves a client that lacks one of these.
    pub required_features: Features,
    /// `None` unless the volume is encrypted.
    pub keyring: Option<Keyring>,
    /// Whether clients write small files into [packs](crate::pack).
    pub packing: bool,
}

impl Settings {
    pub fn set(&mut self, setting: Setting) {
        match setting {
            Setting::RequiredFeatures(features) => self.required_features = features,
            Setting::Keyring(keyring) => self.keyring = Some(keyring),
            Setting::Packing(packing) => self.packing = packing,
        }
    }
}
