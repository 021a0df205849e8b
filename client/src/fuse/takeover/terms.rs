//! What a takeover cannot change: the kernel has fixed it when the volume was mounted, or the cluster when the session was opened.

use super::readers::Protocol;
use crate::fuse::MountFlags;
use crate::fuse::mount::Setup;
use crate::fuse::shared::Shared;
use farshore_types::{Grant, Ino, Uuid};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Terms {
    /// The number of the connection to the kernel.
    connection: u64,
    volume: String,
    uuid: Uuid,
    group: u64,
    root: Ino,
    is_read_only: bool,
    /// The flags of mount(2).
    flags: libc::c_ulong,
    allow_other: bool,
    has_token: bool,
    grant: Grant,
    /// What the process has agreed on with the kernel.
    pub protocol: Protocol,
    /// Whether the kernel knows inodes by their numbers, and not by their ids. The new process goes on in the same way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shows_numbers: bool,
}

impl Terms {
    pub fn of(shared: &Shared, connection: u64, setup: Setup, protocol: Protocol) -> Terms {
        let (config, record) = (shared.volume.config(), shared.volume.record());
        Terms {
            connection,
            volume: config.volume.clone(),
            uuid: record.uuid,
            group: record.group.0,
            root: shared.settings.root,
            is_read_only: shared.volume.is_read_only(),
            flags: setup.flags.0,
            allow_other: setup.allow_other,
            has_token: !config.identity.token().is_empty(),
            grant: shared.volume.session().grant(),
            protocol,
            shows_numbers: !shared.settings.shows_ids,
        }
    }

    /// The first difference from the terms of the new process, as the rest of a sentence about the running mount.
    pub fn difference(&self, new: &Terms) -> Option<String> {
        let (flags, new_flags) = (MountFlags(self.flags), MountFlags(new.flags));
        let lacking = |word: &&str| flags.with(word) == Some(flags) && new_flags.with(word) != Some(new_flags);
        let with = |is_given: bool| if is_given { "with" } else { "without" };
        let (what, fix) = if self.connection != new.connection {
            ("is not the one on this directory".to_owned(), "name its directory".to_owned())
        } else if (self.uuid, self.group) != (new.uuid, new.group) {
            (format!("shows another volume, named {:?}", self.volume), "name that volume and its deployment".to_owned())
        } else if self.is_read_only != new.is_read_only {
            let what = if self.is_read_only { "is read-only" } else { "is not read-only" };
            (what.to_owned(), format!("take it over {} --read-only", with(self.is_read_only)))
        } else if (self.has_token, self.grant) != (new.has_token, new.grant) {
            let fix = if self.has_token { "use a token with the same rights" } else { "take it over without a token" };
            ("has other rights".to_owned(), fix.to_owned())
        } else if self.root != new.root {
            ("shows another directory of the volume".to_owned(), "give the same --subdir, by its present path".to_owned())
        } else if self.allow_other != new.allow_other {
            ("has other users".to_owned(), format!("take it over {} --allow-other", with(self.allow_other)))
        } else if self.flags != new.flags {
            let words: Vec<&str> = MountFlags::words().filter(lacking).collect();
            ("was made with other flags".to_owned(), format!("take it over with -o {}", words.join(",")))
        } else if self.protocol.maps_ids() != new.protocol.maps_ids() {
            (
                "differs in whether ids may be mapped".to_owned(),
                format!("take it over {} --idmap", with(self.protocol.maps_ids())),
            )
        } else if self.protocol != new.protocol {
            ("uses features of FUSE that this program lacks".to_owned(), "use a newer program".to_owned())
        } else {
            return None;
        };
        Some(format!("{what}; {fix}, or unmount and mount again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = r#"{"connection":52,"volume":"demo","uuid":[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16],"group":7,"root":1,"is_read_only":false,"flags":6,"allow_other":false,"has_token":true,"grant":{"access":"read-write","root":9,"background_jobs":true,"is_operator":false},"protocol":{"minor":44,"flags":1035}}"#;

    #[test]
    fn law_26_the_terms_keep_their_format_and_each_difference_names_its_fix() {
        let old: Terms = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&old).unwrap(), GOLDEN);
        assert_eq!(old.difference(&old), None);
        let changes = [
            (r#""connection":52"#, r#""connection":53"#, "name its directory"),
            (r#""group":7"#, r#""group":8"#, "another volume"),
            (r#""is_read_only":false"#, r#""is_read_only":true"#, "without --read-only"),
            (r#""root":9"#, r#""root":1"#, "a token with the same rights"),
            (r#""has_token":true"#, r#""has_token":false"#, "a token with the same rights"),
            (r#""root":1,"#, r#""root":2,"#, "--subdir"),
            (r#""allow_other":false"#, r#""allow_other":true"#, "without --allow-other"),
            (r#""flags":6"#, r#""flags":12"#, "with -o nosuid,exec,"),
            (r#""flags":1035"#, r#""flags":11"#, "features of FUSE"),
        ];
        for (before, after, fix) in changes {
            let difference = old.difference(&serde_json::from_str(&GOLDEN.replace(before, after)).unwrap()).unwrap();
            assert!(difference.contains(fix), "{after}: {difference}");
        }
    }
}
