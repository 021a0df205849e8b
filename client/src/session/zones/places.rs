//! Remembers the zones of the inodes that have left their issuing zones (law 44). Pure.
//!
//! An entry may be outdated or missing. The zone that is asked then names the next one.

use farshore_types::Ino;
use farshore_types::zone::ZoneId;
use std::collections::HashMap;

/// After so many entries were used, the others are forgotten (law 27).
const RECENT_MAX: usize = 1 << 19;

#[derive(Debug, Default)]
pub(in crate::session) struct Places {
    recent: HashMap<Ino, ZoneId>,
    older: HashMap<Ino, ZoneId>,
}

impl Places {
    pub fn get(&mut self, ino: Ino) -> Option<ZoneId> {
        self.recent.get(&ino).copied().or_else(|| self.older.remove(&ino).inspect(|zone| _ = self.recent.insert(ino, *zone)))
    }

    /// An inode that `is_open` is never forgotten, because its zone must hear of it on each new connection.
    pub fn set(&mut self, ino: Ino, zone: ZoneId, is_open: impl Fn(Ino) -> bool) {
        if self.recent.len() >= RECENT_MAX {
            self.older.retain(|ino, _| is_open(*ino));
            self.older.extend(self.recent.drain());
        }
        self.recent.insert(ino, zone);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_places_of_closed_and_unused_inodes_are_forgotten() {
        let (mut places, open, used, unused) = (Places::default(), Ino(0), Ino(1), Ino(2));
        for ino in 0..2 * RECENT_MAX as u64 + 9 {
            places.set(Ino(ino), ZoneId(3), |ino| ino == open);
            places.get(used);
        }
        assert_eq!([open, used, unused].map(|ino| places.get(ino)), [Some(ZoneId(3)), Some(ZoneId(3)), None]);
    }
}
