//! The operators' keys. Their hashes are kept in a file, so that a restart of the console signs nobody out.

use farshore_types::Locked;
use farshore_wire::token::hash;
use farshore_wire::wall_us;
use std::path::PathBuf;
use std::sync::Mutex;

/// How long a key is valid, and how many are. The oldest ends first.
const LIFE_US: u64 = 12 * 3600 * 1_000_000;
const KEYS_MAX: usize = 64;

/// A key's hash, and when the key was made.
type Entry = ([u8; 32], u64);

#[derive(Default)]
pub(crate) struct Keys {
    file: Option<PathBuf>,
    entries: Mutex<Vec<Entry>>,
}

/// A key counts only with the cookie for which it was made, so a new cookie ends all keys.
fn digest(cookie: &str, key: &[u8]) -> [u8; 32] {
    hash(&[cookie.as_bytes(), b"\n", key].concat())
}

impl Keys {
    /// A file that cannot be read has no keys.
    pub fn load(file: Option<PathBuf>) -> Keys {
        let entries = file.as_ref().and_then(|file| serde_json::from_slice(&std::fs::read(file).ok()?).ok());
        Keys { file, entries: Mutex::new(entries.unwrap_or_default()) }
    }

    pub fn has(&self, cookie: &str, key: &[u8]) -> bool {
        let (shown, now_us) = (digest(cookie, key), wall_us());
        self.entries.locked().iter().any(|(known, made_us)| *known == shown && now_us.abs_diff(*made_us) < LIFE_US)
    }

    pub fn draw(&self, cookie: &str) -> String {
        let key = format!("{:032x}", rand::random::<u128>());
        self.change(|entries| {
            entries.truncate(KEYS_MAX - 1);
            entries.insert(0, (digest(cookie, key.as_bytes()), wall_us()));
        });
        key
    }

    pub fn end(&self, cookie: &str, key: &[u8]) {
        self.change(|entries| entries.retain(|(known, _)| *known != digest(cookie, key)));
    }

    /// A file that cannot be written is removed, because it may have a key that has ended.
    fn change(&self, change: impl FnOnce(&mut Vec<Entry>)) {
        let mut entries = self.entries.locked();
        change(&mut entries);
        let Some(file) = &self.file else { return };
        if let Err(error) = farshore_disk::write_durably(file, serde_json::json!(*entries).to_string().as_bytes(), 0o600) {
            tracing::warn!("operators must sign in again after a restart: cannot write {}: {error}", file.display());
            let _ = std::fs::remove_file(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_outlives_the_process_but_neither_its_cookie_nor_a_sign_out() {
        let temp = tempfile::tempdir().unwrap();
        let load = || Keys::load(Some(temp.path().join("keys")));
        let key = load().draw("cookie");
        assert_eq!(["cookie", "other"].map(|cookie| load().has(cookie, key.as_bytes())), [true, false]);
        load().end("cookie", key.as_bytes());
        assert!(!load().has("cookie", key.as_bytes()));
    }
}
