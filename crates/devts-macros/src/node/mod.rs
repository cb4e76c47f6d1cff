//! The `#[devts::node("kind")]` attribute. This module parses the impl block, `method` validates each
//! annotated method, and `expand` generates the code.

mod expand;
mod fields;
mod method;
mod state_options;

use proc_macro2::{Ident, TokenStream};
use quote::{ToTokens, quote};
use syn::parse::{ParseStream, Parser};
use syn::{Attribute, Expr, ImplItem, ImplItemFn, Item, ItemImpl, Path, Token, parse_quote};

use crate::args;
use crate::errors::Errors;
use fields::PartField;
use method::{Handler, Role, State};

const USAGE: &str = r#"#[devts::node("kind")]"#;
const KIND_MAX: usize = 255;
const HOOKS: [&str; 5] = ["joined", "peer", "gap", "rejected", "stopping"];

/// A parsed `impl Node` block.
struct NodeImpl {
    krate: Path,
    kind: Expr,
    fields: Vec<PartField>,
    /// The user's impl block, reduced to its hooks.
    node: ItemImpl,
    /// The annotated methods, with the devts attributes removed.
    methods: Vec<ImplItemFn>,
    handlers: Vec<Handler>,
    states: Vec<State>,
}

/// Expands the attribute. Invalid methods are kept as plain methods, so that calls to them cause no follow-up
/// errors.
pub(crate) fn node(arguments: TokenStream, input: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let arguments = parse_arguments(arguments, &mut errors);
    let expansion = match target(&input) {
        Ok(node) => expand::expand(&split(arguments, node, &mut errors)),
        Err(error) => {
            errors.push(error);
            input
        }
    };
    let errors = errors.into_tokens();
    quote!(#errors #expansion)
}

/// The path of the `devts` crate, the kind, and the fields that are parts.
type Arguments = (Path, Expr, Vec<PartField>);

fn parse_arguments(arguments: TokenStream, errors: &mut Errors) -> Arguments {
    let mut krate = args::default_crate();
    let mut kind = String::new();
    let mut computed = None;
    let mut fields = Vec::new();
    let parser = |input: ParseStream| {
        let name = args::parse(input, errors, USAGE, |key, input, _| {
            if *key == "kind" {
                input.parse::<Token![=]>()?;
                computed = Some(input.parse::<Expr>()?); // lets each instantiation of a generic node have its own kind
                return Ok(());
            }
            if *key == "parts" {
                return fields::parse(input, &mut fields);
            }
            if *key != "crate" {
                return Err(syn::Error::new(
                    key.span(),
                    format!("unknown option `{key}`: use `parts(field = \"name\")` or `crate = \"path\"`"),
                ));
            }
            krate = args::crate_path(input)?;
            Ok(())
        });
        if let Some(name) = name {
            kind = name.value();
            if !(1..=KIND_MAX).contains(&kind.len()) {
                errors
                    .at(name, format!("a kind must have 1 to {KIND_MAX} bytes, this one has {}", kind.len()));
            }
        }
        Ok(())
    };
    if let Err(error) = parser.parse2(arguments) {
        errors.push(error);
    }
    (krate, computed.unwrap_or_else(|| parse_quote!(#kind)), fields)
}

/// Parses the impl on which the attribute is placed.
fn target(input: &TokenStream) -> syn::Result<ItemImpl> {
    let refuse =
        |tokens: &dyn ToTokens, text: String| Err(syn::Error::new_spanned(tokens.to_token_stream(), text));
    let node = match syn::parse2::<Item>(input.clone())? {
        Item::Impl(node) => node,
        Item::Struct(item) => return refuse(&item.ident, misplaced(&item.ident)),
        Item::Enum(item) => return refuse(&item.ident, misplaced(&item.ident)),
        other => return refuse(&other, format!("`{USAGE}` must be placed on an `impl Node for YourType`")),
    };
    let this = readable(&node.self_ty);
    match &node.trait_ {
        None => {
            let text = format!(
                "`{USAGE}` must be placed on the impl of the trait `Node`: `impl Node for {this} {{ .. }}`"
            );
            refuse(&node.self_ty, text)
        }
        Some((path, _)) if path.segments.last().is_none_or(|last| last.ident != "Node") => {
            let text = format!("`{USAGE}` implements only the trait `Node`: `impl Node for {this} {{ .. }}`");
            refuse(path, text)
        }
        Some(_) => Ok(node),
    }
}

/// Generates the error for an `#[on]` outside of `#[devts::node]`.
///
/// The method is removed from the output. Otherwise rustc would only report that the trait has no such
/// method.
pub(crate) fn stray(input: TokenStream) -> TokenStream {
    let text = format!(
        "`#[on]` works only inside of `{USAGE} impl Node for YourType {{ .. }}`: add `{USAGE}` to the impl"
    );
    let name = syn::parse2::<ImplItemFn>(input).map(|method| method.sig.ident.into_token_stream());
    let place = name.unwrap_or_default();
    syn::Error::new_spanned(place, text).to_compile_error()
}

fn misplaced(ident: &Ident) -> String {
    format!("`{USAGE}` must be placed on the impl, not on the type: `{USAGE} impl Node for {ident} {{ .. }}`")
}

/// Separates the annotated methods from the other items of the impl block.
///
/// Methods without an attribute stay in the trait impl, so that rustc reports a misspelt hook and suggests
/// the correct name.
fn split((krate, kind, fields): Arguments, mut node: ItemImpl, errors: &mut Errors) -> NodeImpl {
    let items = std::mem::take(&mut node.items);
    let mut parsed =
        NodeImpl { krate, kind, fields, node, methods: Vec::new(), handlers: Vec::new(), states: Vec::new() };
    for item in items {
        match item {
            ImplItem::Fn(method) => classify_method(method, &mut parsed, errors),
            other => parsed.node.items.push(other),
        }
    }
    method::check_pairs(&parsed.states, errors);
    parsed
}

fn classify_method(mut method: ImplItemFn, parsed: &mut NodeImpl, errors: &mut Errors) {
    let marks = take_role_attributes(&mut method.attrs);
    let Some((role, mark)) = marks.first() else {
        return keep(method, parsed, errors);
    };
    if let Some((_, second)) = marks.get(1) {
        errors
            .at(second, "a method can have only one of `#[on]`, `#[snapshot]`, `#[restore]` and `#[merge]`");
    } else if *role == Role::On && !matches!(mark.meta, syn::Meta::Path(_)) {
        errors.at(mark, "this attribute takes no arguments: the parameter's type names the event");
    }
    let added = match role {
        Role::On => Handler::read(&method, &parsed.handlers).map(|handler| parsed.handlers.push(handler)),
        state => State::read(*state, mark, &method, &parsed.states).map(|state| parsed.states.push(state)),
    };
    errors.keep(added);
    if *role == Role::On {
        offer_for_inlining(&mut method);
    }
    parsed.methods.push(method);
}

/// Marks a handler `#[inline]`, unless the user has made a choice.
///
/// The loop that calls the handler is generic code of `devts`, so it can end up in another codegen unit than
/// the handler. Without the attribute, the cost of an event would change with unrelated code.
fn offer_for_inlining(method: &mut ImplItemFn) {
    let is_choice = |attribute: &Attribute| {
        ["inline", "cold", "cfg_attr"].iter().any(|name| attribute.path().is_ident(name))
    };
    if !method.attrs.iter().any(is_choice) {
        method.attrs.push(parse_quote!(#[inline]));
    }
}

/// Keeps a method without an attribute in the trait impl, or reports an error if the macro generates a method
/// of that name.
fn keep(method: ImplItemFn, parsed: &mut NodeImpl, errors: &mut Errors) {
    let name = &method.sig.ident;
    if name == "kind" || name == "events" {
        let text = format!("`{USAGE}` generates `{name}`: remove it, or implement `Node` without the macro");
        return errors.at(name, text);
    }
    parsed.node.items.push(ImplItem::Fn(method));
}

/// Removes the devts attributes from a method and returns them. Both `#[on]` and `#[devts::on]` are
/// recognised.
fn take_role_attributes(attributes: &mut Vec<Attribute>) -> Vec<(Role, Attribute)> {
    let mut marks = Vec::new();
    attributes.retain(|attribute| match Role::of(attribute.path()) {
        Some(role) => {
            marks.push((role, attribute.clone()));
            false
        }
        None => true,
    });
    marks
}

/// Formats a type or path as users write it, without the spaces that `quote` puts between all tokens.
fn readable(tokens: &impl ToTokens) -> String {
    let mut text = tokens.to_token_stream().to_string();
    for (from, to) in
        [(" :: ", "::"), (" < ", "<"), (" >", ">"), (" , ", ", "), ("& ", "&"), (":: ", "::"), ("< ", "<")]
    {
        text = text.replace(from, to);
    }
    text
}
