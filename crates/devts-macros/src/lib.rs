//! The macros of devts: `#[derive(Event)]`, `#[devts::node("kind")]` and `#[on]`.
//!
//! Use them through the `devts` crate, which re-exports and documents them. All code that they generate can
//! also be written by hand.
//!
//! Each mistake produces a separate compile error that points at the offending token and suggests a fix.

#![allow(missing_docs, reason = "the macros are documented in `devts`, which their examples need")]

mod args;
mod errors;
mod event;
mod node;

#[cfg(test)]
mod tests;

use proc_macro::TokenStream;

#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(input: TokenStream) -> TokenStream {
    event::derive(input.into()).into()
}

#[proc_macro_attribute]
pub fn node(arguments: TokenStream, input: TokenStream) -> TokenStream {
    node::node(arguments.into(), input.into()).into()
}

#[proc_macro_attribute]
pub fn on(_: TokenStream, input: TokenStream) -> TokenStream {
    node::stray(input.into()).into()
}
