//! Expands `#[derive(SendSync)]`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ItemStruct;

pub fn expand(item: ItemStruct) -> syn::Result<TokenStream> {
    if !item.generics.params.is_empty() {
        return Err(syn::Error::new_spanned(item.generics, "SendSync is for structs without parameters"));
    }
    let (name, fields) = (&item.ident, item.fields.iter().map(|field| &field.ty));
    // SAFETY: the constant compiles only if every field is `Send` and `Sync`, which is the compiler's own rule for these traits.
    Ok(quote! {
        const _: () = {
            const fn is_send_and_sync<T: Send + Sync + ?Sized>() {}
            #(is_send_and_sync::<#fields>();)*
        };
        unsafe impl Send for #name {}
        unsafe impl Sync for #name {}
    })
}
