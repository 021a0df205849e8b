//! Expands `#[boxed]`.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{FnArg, Ident, ImplItemFn, Lifetime, Pat, Receiver, ReceiverKind, ReturnType, Signature, parse_quote};

/// Makes three functions of one: the first awaits the box, the second makes it, and the third has the body.
pub fn expand(function: ImplItemFn) -> syn::Result<TokenStream> {
    let ImplItemFn { attrs, vis, sig, block, .. } = &function;
    let is_generic =
        sig.generics.lifetimes().count() < sig.generics.params.len() || mentions(sig.inputs.to_token_stream(), "impl");
    if sig.asyncness.is_none() || is_generic {
        let rule = "only an async function without type parameters is compiled once; box a function that this one calls";
        return Err(syn::Error::new_spanned(sig, rule));
    }
    let (outer, arguments) = with_plain_arguments(sig);
    let boxing = returning_a_box(&outer);
    let body = Signature { ident: format_ident!("{}_body", sig.ident), ..sig.clone() };
    let (make_box, run_body) = (&boxing.ident, &body.ident);
    // A nested function cannot name `Self`, and a free function has no `Self` in which to find its siblings.
    let is_associated = sig.receiver().is_some() || mentions(function.to_token_stream(), "Self");
    let owner = is_associated.then(|| quote!(Self::));
    let allowed: Vec<_> = attrs.iter().filter(|attribute| attribute.path().is_ident("allow")).collect();
    let inner = quote! {
        #(#allowed)* #[inline(never)] #boxing { ::std::boxed::Box::pin(#owner #run_body(#(#arguments),*)) }
        #(#allowed)* #body #block
    };
    let (nested, siblings) = if is_associated { (None, Some(inner)) } else { (Some(inner), None) };
    Ok(quote! {
        #(#attrs)* #vis #outer {
            #nested
            ::sync_wrapper::SyncFuture::new(#owner #make_box(#(#arguments),*)).await
        }
        #siblings
    })
}

fn mentions(tokens: TokenStream, word: &str) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => ident == word,
        TokenTree::Group(group) => mentions(group.stream(), word),
        _ => false,
    })
}

/// The signature with a bare name in place of each pattern, and these names.
fn with_plain_arguments(signature: &Signature) -> (Signature, Vec<Ident>) {
    let mut plain = signature.clone();
    let name = |(position, input): (usize, &mut FnArg)| match input {
        FnArg::Receiver(receiver) => {
            receiver.mutability = None;
            Ident::new("self", receiver.self_token.span)
        }
        FnArg::Typed(typed) => {
            let name =
                if let Pat::Ident(named) = &*typed.pat { named.ident.clone() } else { format_ident!("argument_{position}") };
            *typed.pat = parse_quote!(#name);
            name
        }
    };
    let names = plain.inputs.iter_mut().enumerate().map(name).collect();
    (plain, names)
}

/// The signature of an ordinary function whose result may borrow from all its arguments.
fn returning_a_box(signature: &Signature) -> Signature {
    let mut boxing = Signature { asyncness: None, ident: format_ident!("{}_boxed", signature.ident), ..signature.clone() };
    let mut elided = NameElided::default();
    boxing.inputs.iter_mut().for_each(|input| elided.visit_fn_arg_mut(input));
    let (named, elided) = (signature.generics.lifetimes().map(|it| &it.lifetime), elided.0);
    let own = signature.receiver().map(|_| quote!(Self: 'boxed));
    boxing.generics.where_clause = Some(parse_quote!(where #(#named: 'boxed,)* #own));
    let declared = signature.generics.params.iter();
    boxing.generics.params = parse_quote!('boxed, #(#declared,)* #(#elided: 'boxed),*);
    let output = if let ReturnType::Type(_, output) = &signature.output { output.to_token_stream() } else { quote!(()) };
    boxing.output =
        parse_quote!(-> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + Send + 'boxed>>);
    boxing
}

/// Gives each elided lifetime a name, and lists these.
#[derive(Default)]
struct NameElided(Vec<Lifetime>);

impl VisitMut for NameElided {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = Lifetime::new(&format!("'argument_{}", self.0.len()), Span::call_site());
            self.0.push(lifetime.clone());
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    // In `fn(&T)` and in `Fn(&T)`, an elided lifetime belongs to each call of that function.
    fn visit_type_fn_ptr_mut(&mut self, _: &mut syn::TypeFnPtr) {}
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}
