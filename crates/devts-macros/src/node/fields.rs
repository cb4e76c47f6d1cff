//! Parses the option `parts(field = "name", ..)`, which lists the fields of a node that are parts.

use quote::ToTokens;
use syn::parse::ParseStream;
use syn::{LitStr, Member, Token};

/// A field that is a part, and its wire name.
pub(super) struct PartField {
    pub(super) field: Member,
    pub(super) name: LitStr,
}

/// Parses the list in parentheses that follows the key `parts`, and appends it to `fields`.
pub(super) fn parse(input: ParseStream, fields: &mut Vec<PartField>) -> syn::Result<()> {
    let list;
    syn::parenthesized!(list in input);
    for part in list.parse_terminated(parse_one, Token![,])? {
        let text = |field: &Member| field.to_token_stream().to_string();
        if fields.iter().any(|other| text(&other.field) == text(&part.field)) {
            return Err(syn::Error::new_spanned(part.field, "this field is listed twice: remove one entry"));
        }
        if fields.iter().any(|other| other.name.value() == part.name.value()) {
            return Err(syn::Error::new(part.name.span(), "two parts have this name: give each its own"));
        }
        fields.push(part);
    }
    Ok(())
}

fn parse_one(input: ParseStream) -> syn::Result<PartField> {
    let field: Member = input.parse()?;
    if input.parse::<Token![=]>().is_err() {
        let text = format!("a part needs a wire name: `{} = \"some.name\"`", field.to_token_stream());
        return Err(syn::Error::new_spanned(field, text));
    }
    Ok(PartField { field, name: input.parse()? })
}
