//! Two macros that spare the compiler work which it would repeat in every crate. Neither changes what a caller sees. Decision 0039 has the figures.

mod boxed;
mod send_sync;

use proc_macro::TokenStream;

/// Has an async function compiled once, in its own crate, at the cost of one allocation for each call.
///
/// rustc compiles the body of an async function in every crate that awaits it, together with all that the body awaits or spawns. This puts
/// the body behind a `dyn Future` that an ordinary function returns. The signature stays as it is.
///
/// The function must have no type parameters, and its future must be `Send`. The crate must depend on `sync_wrapper`, which keeps the future
/// `Sync` if its arguments are.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, item: TokenStream) -> TokenStream {
    syn::parse(item).and_then(boxed::expand).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Proves once that a struct is `Send` and `Sync`, and fails to compile if one of its fields is not.
///
/// rustc proves these traits by walking through all types that a struct contains. If these refer to each other in a cycle, it caches none of
/// the steps, and walks again for every future that holds the struct. An explicit `impl` ends the walk.
#[proc_macro_derive(SendSync)]
pub fn send_sync(item: TokenStream) -> TokenStream {
    syn::parse(item).and_then(send_sync::expand).unwrap_or_else(syn::Error::into_compile_error).into()
}
