//! This program does nothing. Its manifest says what it is for.

fn main() {}
