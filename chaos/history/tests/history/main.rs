//! Tests the checker with known histories, with random histories of a reference, and by trying every order.

mod known;
mod mounts;
mod play;
mod random;
