//! The options of mount(8) that the kernel applies to any file system, such as `noexec`.

use super::settings::AtimeMode;
use fuser::MountOption;
use libc::c_ulong;

/// Each flag, with the word that sets it and the word that clears it.
const WORDS: [(c_ulong, &str, &str); 12] = [
    (libc::MS_RDONLY, "ro", "rw"),
    (libc::MS_NOSUID, "nosuid", "suid"),
    (libc::MS_NODEV, "nodev", "dev"),
    (libc::MS_NOEXEC, "noexec", "exec"),
    (libc::MS_NOSYMFOLLOW, "nosymfollow", "symfollow"),
    (libc::MS_SYNCHRONOUS, "sync", "async"),
    (libc::MS_DIRSYNC, "dirsync", "nodirsync"),
    (libc::MS_NOATIME, "noatime", "atime"),
    (libc::MS_NODIRATIME, "nodiratime", "diratime"),
    (libc::MS_RELATIME, "relatime", "norelatime"),
    (libc::MS_STRICTATIME, "strictatime", "nostrictatime"),
    (libc::MS_LAZYTIME, "lazytime", "nolazytime"),
];

/// The flags of a mount. The default is `rw,nosuid,nodev`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MountFlags(pub(super) c_ulong);

impl Default for MountFlags {
    fn default() -> MountFlags {
        MountFlags(libc::MS_NOSUID | libc::MS_NODEV)
    }
}

impl MountFlags {
    /// These flags after one more option; `None` if the word is not about a flag.
    pub fn with(self, word: &str) -> Option<MountFlags> {
        let (flag, sets, _) = WORDS.iter().find(|(_, sets, clears)| word == *sets || word == *clears)?;
        Some(MountFlags(if word == *sets { self.0 | flag } else { self.0 & !flag }))
    }

    /// These flags with `ro`, if `is_read_only`.
    pub fn read_only_if(self, is_read_only: bool) -> MountFlags {
        MountFlags(if is_read_only { self.0 | libc::MS_RDONLY } else { self.0 })
    }

    pub fn is_read_only(self) -> bool {
        self.has(libc::MS_RDONLY)
    }

    /// The mode that `noatime`, `strictatime` and `relatime` ask for, in this order of precedence. Without any, reads change no time.
    pub fn atime_mode(self) -> AtimeMode {
        match [libc::MS_NOATIME, libc::MS_STRICTATIME, libc::MS_RELATIME].map(|flag| self.has(flag)) {
            [false, true, _] => AtimeMode::Strictatime,
            [false, false, true] => AtimeMode::Relatime,
            _ => AtimeMode::Noatime,
        }
    }

    /// All words that [`MountFlags::with`] takes.
    pub fn words() -> impl Iterator<Item = &'static str> {
        WORDS.into_iter().flat_map(|(_, sets, clears)| [sets, clears])
    }

    fn has(self, flag: c_ulong) -> bool {
        self.0 & flag != 0
    }

    /// The options for `fusermount3`. Its older versions refuse the finer words about access times, which the kernel leaves to the mount.
    pub(super) fn for_helper(self) -> impl Iterator<Item = MountOption> {
        let options = [
            (self.is_read_only(), MountOption::RO),
            (!self.has(libc::MS_NOSUID), MountOption::Suid),
            (!self.has(libc::MS_NODEV), MountOption::Dev),
            (self.has(libc::MS_NOEXEC), MountOption::NoExec),
            (self.has(libc::MS_NOSYMFOLLOW), MountOption::CUSTOM("nosymfollow".to_owned())),
            (self.has(libc::MS_SYNCHRONOUS), MountOption::Sync),
            (self.has(libc::MS_DIRSYNC), MountOption::DirSync),
            (self.has(libc::MS_NOATIME), MountOption::NoAtime),
        ];
        options.into_iter().filter_map(|(is_set, option)| is_set.then_some(option))
    }
}
