//! A file of credentials that is copied for all hosts of a deployment, and that this host's node follows from then on.

use super::units;
use crate::bucket_args::Source;
use crate::error::CliError;
use crate::output::note;
use farshore_control::Directory;
use farshore_control::internal::enrollment::key_origins;
use farshore_objects::{Credentials, KeyKind};
use std::path::{Path, PathBuf};

/// These name a file of the command, and not one that the node could open.
const DESCRIPTORS: [&str; 3] = ["/dev/fd", "/dev/stdin", "/proc"];

/// The file that was named, and what was copied from it.
pub struct Origin {
    file: PathBuf,
    copied: String,
    is_temporary: bool,
    /// Why the node cannot read the file.
    obstacle: Option<String>,
}

impl Origin {
    /// `None` unless a file was copied. Refuses temporary credentials whose renewals the node would not see. Changes nothing.
    pub fn of(source: Option<&Source>, copied: Option<&String>, has_units: bool) -> Result<Option<Origin>, CliError> {
        let (Some(Source::File(file)), Some(copied)) = (source, copied) else { return Ok(None) };
        let is_temporary = Credentials::from_text(copied, file)
            .is_ok_and(|keys| keys.session_token().is_some() || *keys.kind() == KeyKind::Token);
        let obstacle = match file.is_file() && !DESCRIPTORS.iter().any(|place| file.starts_with(place)) {
            true => has_units.then(|| units::obstacle(file)).flatten(),
            false => Some(format!("{} is no file that could be read again", file.display())),
        };
        if let Some(why) = obstacle.as_ref().filter(|_| is_temporary) {
            let what = format!("the credentials are temporary, and the node would not see them renewed: {why}");
            return Err(CliError::usage(what, "have them renewed in a file that the node can read, such as one of root in /etc"));
        }
        Ok(Some(Origin { file: file.clone(), copied: copied.clone(), is_temporary, obstacle }))
    }

    /// Lets the shared file `copy` follow it, and says what the operator can rely on.
    pub fn follow(&self, dir: &Directory, copy: &Path) -> Result<(), CliError> {
        if let Some(why) = &self.obstacle {
            note(&format!(
                "note: the credentials are copied once, because {why}; to change them, edit {} and run `farshore apply`",
                copy.display()
            ));
            return Ok(());
        }
        key_origins::remember(dir, copy, &self.file, &self.copied)?;
        if self.is_temporary {
            note(&format!(
                "note: the credentials are temporary; all hosts get each renewal of {} while this host's node runs, but a copy of a token file does not",
                self.file.display()
            ));
        }
        Ok(())
    }
}
