//! The macros of `base/types/macros` in use, and the compiler's answer to a misuse.

mod boxed;
mod send_sync;
