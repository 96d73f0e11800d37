//! The attribute [`macro@boxed`], which `aquifer-runtime` exports.
//!
//! The crates `async-trait` and `async-recursion` do the same job, but they add a `where` clause for each lifetime. In a
//! function with such a clause, rustc does not reuse its proofs that the awaited futures are `Send`, which multiplies the
//! time to compile a crate. This attribute gives all borrowed arguments one lifetime instead.

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, ImplItem, Item, Lifetime, ReturnType, Signature, TraitItem, parse_macro_input, parse_quote,
};

/// Makes an `async fn`, or each `async fn` of a trait or an `impl` block, return a boxed future. Write `#[boxed(?Send)]` if
/// the future is not `Send`.
///
/// The body of a plain `async fn` is compiled again in every crate that awaits it. A boxed function without type parameters is
/// compiled once, in its own crate, and costs one allocation per call. A trait with boxed methods can be used with `dyn`.
///
/// As with `async move`, the future owns only the arguments that the body uses.
///
/// ```
/// #[aquifer_boxed::boxed]
/// async fn longer(one: &str, other: &str) -> usize {
///     one.len().max(other.len())
/// }
///
/// let local = String::from("local");
/// let _future: std::pin::Pin<Box<dyn Future<Output = usize> + Send>> = longer("static", &local);
/// ```
#[proc_macro_attribute]
pub fn boxed(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let is_send = match arguments.to_string().replace(' ', "").as_str() {
        "" => true,
        "?Send" => false,
        _ => return quote!(compile_error!("expected #[boxed] or #[boxed(?Send)]");).into(),
    };
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Fn(function) => box_future(&mut function.sig, Some(&mut function.block), is_send),
        Item::Impl(block) => {
            for item in &mut block.items {
                if let ImplItem::Fn(method) = item {
                    box_future(&mut method.sig, Some(&mut method.block), is_send);
                }
            }
        }
        Item::Trait(definition) => {
            for item in &mut definition.items {
                if let TraitItem::Fn(method) = item {
                    box_future(&mut method.sig, method.default.as_mut(), is_send);
                }
            }
        }
        _ => return quote!(compile_error!("#[boxed] needs a function, a trait or an impl block");).into(),
    }
    item.into_token_stream().into()
}

fn box_future(signature: &mut Signature, body: Option<&mut Block>, is_send: bool) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let mut borrows = Borrows::default();
    signature.inputs.iter_mut().for_each(|input| borrows.visit_fn_arg_mut(input));
    signature.generics.params.insert(0, parse_quote!('future));
    for lifetime in borrows.named {
        signature.generics.make_where_clause().predicates.push(parse_quote!(#lifetime: 'future));
    }
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    let send = is_send.then(|| quote!(+ Send));
    signature.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> #send + 'future>>);
    if let Some(body) = body {
        // The unreachable `return` gives the block its type before the body needs that type for a coercion.
        let statements = &body.stmts;
        body.stmts = parse_quote! {
            Box::pin(async move {
                if let Some(output) = None::<#output> {
                    return output;
                }
                #(#statements)*
            })
        };
    }
}

/// Replaces the elided lifetimes of the arguments with `'future`, and collects the named ones.
#[derive(Default)]
struct Borrows {
    named: Vec<Lifetime>,
}

impl VisitMut for Borrows {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        } else if lifetime.ident != "static" {
            self.named.push(lifetime.clone());
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let Some((_, lifetime)) = &mut receiver.reference {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    /// The arguments in `Fn(&T)` have lifetimes of their own.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}
