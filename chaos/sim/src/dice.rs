//! The world's only source of randomness. The seed and the order of the draws determine every choice.

use farshore_types::Locked;
use std::sync::{Mutex, MutexGuard};

/// SplitMix64 behind a lock. The runtime has one thread, so the order of the draws is the order in which tasks run.
pub struct Dice(Mutex<u64>);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Dice(Mutex::new(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x5DEE_CE66_D1CE_4E5B))
    }

    fn state(&self) -> MutexGuard<'_, u64> {
        self.0.locked()
    }

    pub fn next(&self) -> u64 {
        let mut state = self.state();
        *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// From `low` to `high`, both inclusive.
    pub fn between(&self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// `true` with a probability of `permille` in 1000.
    pub fn chance(&self, permille: u64) -> bool {
        self.below(1000) < permille
    }

    /// The same, but draws nothing for a chance of 0, so that the seeds of scenarios without a fault keep their worlds.
    pub fn is_drawn(&self, permille: u64) -> bool {
        permille > 0 && self.chance(permille)
    }

    /// A random item; `None` if there is none.
    pub fn pick<T: Clone>(&self, items: &[T]) -> Option<T> {
        if items.is_empty() { None } else { Some(items[self.below(items.len() as u64) as usize].clone()) }
    }

    /// 128 random bits.
    pub fn id(&self) -> [u8; 16] {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.next().to_be_bytes());
        id[8..].copy_from_slice(&self.next().to_be_bytes());
        id
    }
}

#[cfg(test)]
mod tests {
    use super::Dice;

    #[test]
    fn a_seed_is_a_stream_and_another_seed_another_one() {
        let draw = |seed| (0..8).map(|_| 0).scan(Dice::new(seed), |dice, _: i32| Some(dice.next())).collect::<Vec<_>>();
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }
}
