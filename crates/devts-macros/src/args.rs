//! Parses the arguments of `#[event(..)]` and `#[devts::node(..)]`: a name in quotes, then options.

use proc_macro2::{Ident, TokenTree};
use syn::ext::IdentExt;
use syn::parse::ParseStream;
use syn::{LitInt, LitStr, Path, Token};

use crate::errors::Errors;

/// Parses `"name", key .., key ..`, calling `option` after each key to parse the rest of that option.
///
/// After an error, parsing resumes at the next comma, so that one compilation reports all mistakes.
pub(crate) fn parse(
    input: ParseStream,
    errors: &mut Errors,
    usage: &str,
    mut option: impl FnMut(&Ident, ParseStream, &mut Errors) -> syn::Result<()>,
) -> Option<LitStr> {
    let name = errors.keep(leading_name(input, usage));
    if name.is_none() {
        skip_to_comma(input);
    }
    while !input.is_empty() {
        let parsed = separator(input).and_then(|()| match input.is_empty() {
            true => Ok(()),
            false => Ident::parse_any(input).and_then(|key| option(&key, input, errors)),
        });
        if let Err(error) = parsed {
            errors.push(error);
            skip_to_comma(input);
        }
    }
    name
}

fn leading_name(input: ParseStream, usage: &str) -> syn::Result<LitStr> {
    input
        .parse()
        .map_err(|error| syn::Error::new(error.span(), format!("expected a name in quotes first: `{usage}`")))
}

fn separator(input: ParseStream) -> syn::Result<()> {
    input.parse::<Token![,]>().map(drop)
}

/// Skips all tokens up to the next comma.
fn skip_to_comma(input: ParseStream) {
    while !input.is_empty() && !input.peek(Token![,]) {
        if input.parse::<TokenTree>().is_err() {
            return;
        }
    }
}

/// Parses the `= "path"` that follows the key `crate`.
pub(crate) fn crate_path(input: ParseStream) -> syn::Result<Path> {
    input.parse::<Token![=]>()?;
    input.parse::<LitStr>()?.parse_with(Path::parse_mod_style)
}

/// Returns the path of the `devts` crate to use when the `crate` option is absent.
pub(crate) fn default_crate() -> Path {
    syn::parse_quote!(::devts)
}

/// Parses the number of a version.
pub(crate) fn version(input: ParseStream) -> syn::Result<u16> {
    let number: LitInt = input.parse()?;
    match number.base10_parse::<u16>() {
        Ok(version) if version >= 1 => Ok(version),
        _ => Err(syn::Error::new(number.span(), "a version must be a number from 1 to 65535")),
    }
}
