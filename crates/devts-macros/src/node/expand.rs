//! Code generation for `#[devts::node]`.
//!
//! Generated tokens that can cause compile errors are given spans in the user's code, so that rustc reports
//! the errors there.

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Path, ReturnType, Type, parse_quote};

use super::NodeImpl;
use super::fields::PartField;
use super::method::{Handler, Role, State, cfgs};
use super::state_options::{Conversion, StateOptions};

pub(super) fn expand(parsed: &NodeImpl) -> TokenStream {
    let methods = methods(parsed);
    let node = node(parsed);
    let handlers = parsed.handlers.iter().map(|handler| handler_impl(parsed, handler));
    quote!(#methods #node #(#handlers)*)
}

/// Generates an inherent impl with the annotated methods, so that user code can call them directly.
fn methods(parsed: &NodeImpl) -> TokenStream {
    if parsed.methods.is_empty() {
        return TokenStream::new();
    }
    let attributes = inherited_attributes(parsed);
    let this = &parsed.node.self_ty;
    let methods = &parsed.methods;
    let (parameters, _, conditions) = parsed.node.generics.split_for_impl();
    quote! {
        #(#attributes)*
        impl #parameters #this #conditions {
            #(#methods)*
        }
    }
}

/// Generates `impl Node` from the user's hooks, adding the `kind` and `events` methods.
fn node(parsed: &NodeImpl) -> TokenStream {
    let krate = &parsed.krate;
    let kind = &parsed.kind;
    let table = Ident::new("on", Span::mixed_site());
    let handlers = parsed.handlers.iter().map(|handler| {
        let Handler { cfgs, event, .. } = handler;
        let call = located_at(quote!(#table.event::<#event>();), event.span());
        quote!(#(#cfgs)* #call)
    });
    let states = parsed.states.iter().map(|state| state_call(parsed, &table, state));
    let fields = parsed.fields.iter().map(|field| part_call(krate, &table, field));
    let calls = quote!(#(#handlers)* #(#states)* #(#fields)*);
    let use_table = calls.is_empty().then(|| quote!(let _ = #table;));
    let mut node = parsed.node.clone();
    node.items.push(parse_quote! {
        fn kind() -> &'static str {
            #kind
        }
    });
    node.items.push(parse_quote! {
        fn events(#table: &mut #krate::handlers::Events<Self>) {
            #use_table
            #calls
        }
    });
    quote!(#node)
}

/// Registers a part. Its name is a constant of a type that exists only for this purpose.
fn part_call(krate: &Path, table: &Ident, PartField { field, name }: &PartField) -> TokenStream {
    let node = Ident::new("node", Span::mixed_site());
    let call = located_at(quote!(#table.part::<__Name, _>(|#node| &mut #node.#field);), field.span());
    quote! {{
        struct __Name;
        impl #krate::parts::PartName for __Name {
            const NAME: &'static str = #name;
        }
        #call
    }}
}

fn state_call(parsed: &NodeImpl, table: &Ident, state: &State) -> TokenStream {
    let krate = &parsed.krate;
    let State { role, name, cfgs, options, state: state_type, fallible, output } = state;
    let verb = &options.registration;
    let node = Ident::new("node", Span::mixed_site());
    let value = Ident::new("state", Span::mixed_site());
    let argument = (*role != Role::Snapshot).then_some(&value);
    let call = located_at(quote!(Self::#name(#node, #argument)), *output);
    let finish = |state: TokenStream| match fallible {
        true => {
            let value = convert_error(krate, &quote!(::core::marker::PhantomData::<fn()>), &state);
            quote!(#value.map_err(::core::convert::Into::into))
        }
        false => quote!(::core::result::Result::Ok(#state)),
    };
    match role {
        Role::Snapshot => {
            let checked = check_snapshot_type(parsed, state, &value, call);
            let done = finish(quote!(#value));
            quote!(#(#cfgs)* #table.#verb(|#node: &Self| -> #krate::Result<_> { #checked #done });)
        }
        _ => {
            let named = located_at(quote!(#table.state_type::<#state_type>();), state_type.span());
            let done = finish(call);
            let rest = (verb != role.name()).then(|| quote!(<::core::option::Option<#state_type>>));
            let versions = version_calls(table, state);
            quote! {
                #(#cfgs)* #named
                #versions
                #(#cfgs)* #table.#verb(|#node: &mut Self, #value: #state_type| -> #krate::Result #rest { #done });
            }
        }
    }
}

/// Registers the state's version and its conversions, unless it is the first version.
fn version_calls(table: &Ident, State { options, state, cfgs, .. }: &State) -> Option<TokenStream> {
    let StateOptions { version, from, into, .. } = options;
    let call = |method: TokenStream, Conversion { version, ty, function }: &Conversion| quote!(#table.#method::<#ty, #state>(#version, #function););
    let from = from.iter().map(|conversion| call(quote!(state_from), conversion));
    let into = into.iter().map(|conversion| call(quote!(state_into), conversion));
    (*version > 1).then(|| quote!(#(#cfgs)* { #table.state_version(#version); #(#from)* #(#into)* }))
}

/// Makes rustc check that `snapshot` returns the type that `restore` and `merge` take.
fn check_snapshot_type(parsed: &NodeImpl, snapshot: &State, value: &Ident, call: TokenStream) -> TokenStream {
    let snapshot_value = located_at(quote!(#value), snapshot.output);
    let consumers = parsed.states.iter().filter(|other| other.role != Role::Snapshot);
    let checks = consumers.map(|State { state, cfgs, .. }| {
        let expected = match snapshot.fallible {
            true => quote!(::core::result::Result<#state, _>),
            false => quote!(#state),
        };
        quote!(#(#cfgs)* let #value: #expected = #snapshot_value;)
    });
    quote!(let #value = #call; #(#checks)*)
}

fn handler_impl(parsed: &NodeImpl, handler: &Handler) -> TokenStream {
    let krate = &parsed.krate;
    let this = &parsed.node.self_ty;
    let attributes = inherited_attributes(parsed);
    let Handler { cfgs, event, context, .. } = handler;
    let (parameters, _, conditions) = parsed.node.generics.split_for_impl();
    // If the type does not implement `Event`, rustc should point at the type's name.
    let handles = as_user_tokens(quote!(#krate::handlers::Handler<#event>), event.span());
    let event_arg = Ident::new("event", Span::mixed_site());
    let cx = Ident::new("cx", Span::mixed_site());
    let unused = context.is_none().then(|| quote!(let _ = #cx;));
    let signature = signature(krate, handler, &event_arg, &cx);
    let body = body(krate, handler, &event_arg, &cx);
    quote! {
        #(#attributes)*
        #(#cfgs)*
        #[automatically_derived]
        impl #parameters #handles for #this #conditions {
            #signature {
                #unused
                #body
            }
        }
    }
}

/// Generates the signature of `Handler::handle`.
///
/// The trait requires the future to be `Send`. The span makes rustc report a violation at the user's method.
fn signature(krate: &Path, handler: &Handler, event_arg: &Ident, cx: &Ident) -> TokenStream {
    let Handler { name, event, .. } = handler;
    let fails = as_user_tokens(quote!(#krate::Result), name.span());
    let answer = as_user_tokens(quote!(#krate::handlers::Answer), name.span());
    let reply = reply(krate, event);
    quote_spanned! {name.span()=>
        async fn handle(&mut self, #event_arg: #event, #cx: &mut #krate::Context<Self>) -> #fails<#answer<#reply>>
    }
}

/// Generates the handler's body, which calls the user's method and converts its result into an `Answer`.
///
/// Type errors are reported at the method's return type.
fn body(krate: &Path, handler: &Handler, event: &Ident, cx: &Ident) -> TokenStream {
    let Handler { name, is_async, context, output, .. } = handler;
    let reply = reply(krate, &handler.event);
    let cx = context.is_some().then_some(cx);
    let wait = is_async.then(|| quote!(.await));
    let output_span = match output {
        ReturnType::Type(_, ty) => ty.span(),
        ReturnType::Default => name.span(),
    };
    let call = located_at(quote!(Self::#name(self, #event, #cx)#wait), output_span);
    let from = quote!(#krate::handlers::IntoReply);
    let into = quote!(into_reply);
    let from = located_at(from, output_span);
    let into = located_at(into, output_span);
    let wanted = Ident::new("wanted", Span::mixed_site());
    let value = located_at(convert_error(krate, &quote!(#wanted), &call), output_span);
    quote! {
        let #wanted = ::core::marker::PhantomData::<fn() -> #reply>;
        #from::<#reply>::#into(#value)
    }
}

/// Wraps `value` in code that converts errors which do not implement `std::error::Error`, such as
/// strings. `wanted` is a `PhantomData` that carries the reply type.
fn convert_error(krate: &Path, wanted: &TokenStream, value: &TokenStream) -> TokenStream {
    quote! {{
        #[allow(unused_imports)]
        use #krate::__private::{Fallible as _, Other as _};
        #krate::__private::Returned::new(#wanted, #value).value()
    }}
}

fn reply(krate: &Path, event: &Type) -> TokenStream {
    as_user_tokens(quote!(<#event as #krate::Event>::Reply), event.span())
}

/// Makes `tokens` look as if the user had written them at `span`.
///
/// Use this only for types, since other tokens could trigger lints or suggestions.
fn as_user_tokens(tokens: TokenStream, span: Span) -> TokenStream {
    respan(tokens, &|_| span)
}

/// Makes rustc report errors in `tokens` at `span`. The tokens still count as macro-generated, so lints and
/// suggestions ignore them.
fn located_at(tokens: TokenStream, span: Span) -> TokenStream {
    respan(tokens, &|original| original.located_at(span))
}

fn respan(tokens: TokenStream, span: &dyn Fn(Span) -> Span) -> TokenStream {
    let moved = tokens.into_iter().map(|mut token| {
        if let TokenTree::Group(group) = &mut token {
            let inner = respan(group.stream(), span);
            let open = group.span();
            *group = Group::new(group.delimiter(), inner);
            group.set_span(open);
        }
        token.set_span(span(token.span()));
        token
    });
    moved.collect()
}

/// Returns the attributes of the user's impl that must be copied to the generated impls: `#[cfg]` and lint
/// levels.
///
/// `#[expect]` becomes `#[allow]`, because an expected lint fires in only one of the impls.
fn inherited_attributes(parsed: &NodeImpl) -> Vec<Attribute> {
    let lint = |attribute: &&Attribute| {
        ["allow", "warn", "deny", "forbid"].iter().any(|level| attribute.path().is_ident(level))
    };
    let mut inherited_attributes = cfgs(&parsed.node.attrs);
    inherited_attributes.extend(parsed.node.attrs.iter().filter(lint).cloned());
    let expected = parsed.node.attrs.iter().filter(|attribute| attribute.path().is_ident("expect"));
    inherited_attributes.extend(expected.filter_map(|attribute| {
        let lints = &attribute.meta.require_list().ok()?.tokens;
        Some(parse_quote!(#[allow(#lints)]))
    }));
    inherited_attributes
}
