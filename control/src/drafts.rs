//! Drafts are files that are not complete yet. A draft has a temporary name, and is renamed when it is complete. So an interrupted copy
//! never leaves a partial file under the final name.
//!
//! A command removes its own drafts, also when it is interrupted. Those of a command that was killed are removed by the next one that
//! copies into the same directory.

use farshore_client::Volume;
use farshore_macros::boxed;
use farshore_types::{Ino, Locked, Timestamp};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};

/// How the names of all drafts begin.
pub const DRAFT: &str = farshore_types::trash::DRAFT_PREFIX;
/// After so long without a change a draft of another machine is abandoned. The clocks of two machines may differ by hours.
const ABANDONED_SECONDS: i64 = 24 * 3600;

/// The unfinished files of one command.
#[derive(Debug, Default)]
pub struct Drafts {
    here: Mutex<BTreeSet<PathBuf>>,
    there: Mutex<BTreeSet<(Ino, Vec<u8>)>>,
}

/// A new name for an unfinished file. It says which process writes the file, and is random besides, because that process may copy
/// several files of one name.
pub fn draft_name() -> String {
    format!("{DRAFT}{:016x}-{}-{:08x}", machine(), std::process::id(), rand::random::<u32>())
}

/// Identifies this process's pid space: a hash of the boot id and the pid namespace.
fn machine() -> u64 {
    static MACHINE: OnceLock<u64> = OnceLock::new();
    *MACHINE.get_or_init(|| {
        let boot = std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let processes = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        let hash = blake3::hash(&[&boot, processes.as_os_str().as_encoded_bytes()].concat());
        u64::from_le_bytes(hash.as_bytes()[..8].try_into().expect("a hash has 32 bytes"))
    })
}

/// Whether the command that wrote this draft has ended without removing it. `changed`: the draft's last change.
pub fn is_abandoned(name: &[u8], changed: Timestamp) -> bool {
    let Some(words) = std::str::from_utf8(name).ok().and_then(|name| name.strip_prefix(DRAFT)) else { return false };
    let mut words = words.split('-');
    let here = words.next().and_then(|word| u64::from_str_radix(word, 16).ok()) == Some(machine());
    let process = words.next().and_then(|word| word.parse::<u32>().ok());
    match process.filter(|_| here) {
        // A process that was killed together with its parent may stay a zombie for long.
        Some(process) => std::fs::read_to_string(format!("/proc/{process}/status"))
            .map_or_else(|error| error.kind() == std::io::ErrorKind::NotFound, |status| status.contains("\nState:\tZ")),
        None => ((farshore_wire::wall_us() / 1_000_000) as i64).saturating_sub(changed.secs) >= ABANDONED_SECONDS,
    }
}

impl Drafts {
    pub fn begin_here(&self, path: PathBuf) {
        self.here.locked().insert(path);
    }

    pub fn end_here(&self, path: &Path) {
        self.here.locked().remove(path);
    }

    pub fn begin_there(&self, parent: Ino, name: Vec<u8>) {
        self.there.locked().insert((parent, name));
    }

    pub fn end_there(&self, parent: Ino, name: &[u8]) {
        self.there.locked().remove(&(parent, name.to_vec()));
    }

    /// Removes all drafts, at the end of a command that failed or was interrupted.
    #[boxed]
    pub async fn remove(&self, volume: &Volume) {
        let here = std::mem::take(&mut *self.here.locked());
        for path in here {
            let _ = std::fs::remove_file(path);
        }
        let there = std::mem::take(&mut *self.there.locked());
        let removals = there.iter().map(|(parent, name)| volume.unlink(*parent, name));
        futures::future::join_all(removals).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draft_is_abandoned_when_its_process_has_ended_or_after_a_day() {
        let now = Timestamp { secs: (farshore_wire::wall_us() / 1_000_000) as i64, nanos: 0 };
        let mine = draft_name();
        assert!(!is_abandoned(mine.as_bytes(), now));
        let mut ended = std::process::Command::new("true").spawn().unwrap();
        ended.wait().unwrap();
        let of = |machine: u64| format!("{DRAFT}{machine:016x}-{}-00000000", ended.id());
        assert!(is_abandoned(of(machine()).as_bytes(), now));
        let elsewhere = of(machine() ^ 1);
        assert!(!is_abandoned(elsewhere.as_bytes(), now), "it may run on another machine");
        let yesterday = Timestamp { secs: now.secs - ABANDONED_SECONDS, nanos: 0 };
        assert!(is_abandoned(elsewhere.as_bytes(), yesterday));
        assert!(!is_abandoned(mine.as_bytes(), yesterday), "its process runs, whatever a clock says");
        assert!(!is_abandoned(b"thesis.txt", yesterday));
    }
}
