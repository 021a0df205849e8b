//! This library is empty. Its manifest says what it is for.
