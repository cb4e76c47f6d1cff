//! Parses the arguments of `#[snapshot(..)]`, `#[restore(..)]` and `#[merge(..)]`.

use proc_macro2::{Ident, Span};
use syn::parse::ParseStream;
use syn::spanned::Spanned;
use syn::{Attribute, Expr, Meta, Token, Type, parenthesized, parse_quote_spanned};

use super::method::Role;
use crate::args::version;

pub(super) struct StateOptions {
    /// The method of `Events` that registers the hook.
    pub(super) registration: Ident,
    pub(super) version: u16,
    pub(super) from: Vec<Conversion>,
    pub(super) into: Vec<Conversion>,
}

/// An entry of `from(..)` or `into(..)`: `1 = Old`, or `1 = Old => function`.
pub(super) struct Conversion {
    pub(super) version: u16,
    pub(super) ty: Type,
    pub(super) function: Expr,
}

impl StateOptions {
    pub(super) fn read(role: Role, mark: &Attribute) -> syn::Result<StateOptions> {
        let name = role.name();
        let registration = Ident::new(name, Span::call_site());
        let mut options = StateOptions { registration, version: 1, from: Vec::new(), into: Vec::new() };
        if matches!(mark.meta, Meta::Path(_)) {
            return Ok(options);
        }
        let variant = if role == Role::Snapshot { "in_background" } else { "in_steps" };
        mark.parse_nested_meta(|option| {
            let key = option.path.get_ident().map(Ident::to_string).unwrap_or_default();
            match (role, key.as_str()) {
                _ if key == variant => {
                    options.registration = Ident::new(&format!("{name}_{variant}"), Span::call_site());
                }
                (Role::Restore, "version") => options.version = version(option.value()?)?,
                (Role::Restore, "from") => add_conversions(option.input, &mut options.from)?,
                (Role::Restore, "into") => add_conversions(option.input, &mut options.into)?,
                _ => {
                    return Err(option.error(format!(
                        "expected `#[{name}]` or `#[{name}({variant})]`. A state's versions are declared with \
                         `#[restore(version = 2, from(1 = Old), into(1 = Old))]`"
                    )));
                }
            }
            Ok(())
        })?;
        match options.from.iter().chain(&options.into).find(|earlier| earlier.version >= options.version) {
            Some(Conversion { version, ty, .. }) => {
                Err(syn::Error::new_spanned(ty, format!("`version = ..` must be higher than {version}")))
            }
            None => Ok(options),
        }
    }
}

fn add_conversions(input: ParseStream, known: &mut Vec<Conversion>) -> syn::Result<()> {
    let list;
    parenthesized!(list in input);
    for next in list.parse_terminated(conversion, Token![,])? {
        if known.iter().any(|other| other.version == next.version) {
            return Err(syn::Error::new_spanned(
                next.ty,
                format!("version {} is listed twice", next.version),
            ));
        }
        known.push(next);
    }
    Ok(())
}

fn conversion(input: ParseStream) -> syn::Result<Conversion> {
    let version = version(input)?;
    input.parse::<Token![=]>()?;
    let ty: Type = input.parse()?;
    let function = match input.parse::<Option<Token![=>]>>()? {
        Some(_) => input.parse()?,
        None => parse_quote_spanned!(ty.span()=> ::core::convert::From::from),
    };
    Ok(Conversion { version, ty, function })
}
