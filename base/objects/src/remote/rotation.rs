//! Decides which of two keys a request tries first while one replaces the other.
//!
//! A new key may be in its file minutes before all of a cloud's servers know it. So the previous key remains a fallback until the new one
//! has been accepted for [`OVERLAP`].

use std::time::{Duration, Instant};

/// How long the previous key is kept after the service first accepted the new one.
const OVERLAP: Duration = Duration::from_secs(15 * 60);
/// How long the previous key goes first after the service accepted it and refused the new key. Otherwise each upload would be sent twice.
const STAND_IN: Duration = Duration::from_secs(10);

pub(super) struct Rotation<K> {
    present: K,
    previous: Option<K>,
    /// When the service first accepted the present key.
    accepted: Option<Instant>,
    /// Until when the previous key goes first; `None` if it never had to.
    stands_in_until: Option<Instant>,
}

impl<K: Clone + PartialEq> Rotation<K> {
    pub fn new(present: K) -> Rotation<K> {
        Rotation { present, previous: None, accepted: None, stands_in_until: None }
    }

    pub fn present(&self) -> &K {
        &self.present
    }

    /// Takes a new key. A key that was never accepted does not displace the one before it.
    pub fn rotate(&mut self, new: K) {
        let old = std::mem::replace(self, Rotation::new(new));
        self.previous = old.previous.filter(|_| old.accepted.is_none()).or(Some(old.present));
    }

    /// The keys that a request tries, in their order.
    pub fn order(&mut self, now: Instant) -> Vec<K> {
        if self.accepted.is_some_and(|accepted| now >= accepted + OVERLAP) {
            self.previous = None;
        }
        let mut keys: Vec<K> = std::iter::once(&self.present).chain(&self.previous).cloned().collect();
        if self.stands_in(now) {
            keys.reverse();
        }
        keys
    }

    fn stands_in(&self, now: Instant) -> bool {
        self.stands_in_until.is_some_and(|until| now < until)
    }

    /// Records that the service accepted `key`, at once or `after_refusal` of the other. Returns whether the previous key stood in for the
    /// first time.
    pub fn accepted(&mut self, key: &K, after_refusal: bool, now: Instant) -> bool {
        if *key == self.present {
            self.accepted.get_or_insert(now);
            self.stands_in_until = self.stands_in_until.map(|_| now);
            return false;
        }
        after_refusal && self.stands_in_until.replace(now + STAND_IN).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_key_stands_in_until_the_new_one_has_been_accepted_for_long() {
        let (mut keys, start) = (Rotation::new("old"), Instant::now());
        keys.rotate("mistyped");
        keys.rotate("new");
        assert!(!keys.accepted(&"old", false, start), "this request began before the rotation");
        assert_eq!(keys.order(start), ["new", "old"]);
        assert!(keys.accepted(&"old", true, start) && !keys.accepted(&"old", true, start), "the log says it once");
        assert_eq!(keys.order(start), ["old", "new"]);
        let later = start + 2 * OVERLAP;
        assert_eq!(keys.order(later), ["new", "old"], "the new key gets another try");
        keys.accepted(&"new", false, later);
        assert_eq!(keys.order(later + STAND_IN), ["new", "old"]);
        assert_eq!(keys.order(later + OVERLAP), ["new"]);
        keys.rotate("newer");
        assert_eq!(keys.order(later + OVERLAP), ["newer", "new"]);
    }
}
