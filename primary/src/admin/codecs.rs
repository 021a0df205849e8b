//! Answers the calls about compression and about the keyring of an encrypted volume.

use super::{Admin, Failure, accepted};
use farshore_types::{Compression, Control, Keyring, MAX_KEYS, Setting, SharedBody};
use farshore_wire::admin::AdminAnswer;

impl Admin<'_> {
    pub(super) async fn set_compression(&self, compression: Compression) -> Result<AdminAnswer, Failure> {
        if self.volume()?.compression == compression {
            return Ok(AdminAnswer::Done);
        }
        accepted(self.shared_log.propose(SharedBody::Control(Control::Compression(compression))).await?)
    }

    pub(super) fn keyring(&self) -> Result<Option<Keyring>, Failure> {
        Ok(self.state.read(crate::machine::keyring::newest)?)
    }

    pub(super) async fn set_keyring(&self, keyring: Keyring) -> Result<AdminAnswer, Failure> {
        let refuse = |why: &str| Err(Failure::Message(why.to_owned()));
        match self.keyring()? {
            None => refuse("the volume is not encrypted; only a new volume can be"),
            Some(present) if present == keyring => Ok(AdminAnswer::Done),
            Some(present) if present.backup_key != keyring.backup_key => refuse("this is the keyring of another volume"),
            Some(_) if !keyring.is_valid() => refuse(&format!("a volume has 1 to {MAX_KEYS} keys of at most 16,384 bits")),
            Some(_) => accepted(self.shared_log.propose(SharedBody::Control(Control::Set(Setting::Keyring(keyring)))).await?),
        }
    }
}
