//! `#[derive(Event)]`: generates `impl Event` from `#[event("name", ..)]`.
//!
//! The macro ignores the event's fields. Nodes compare schemas at run time, by tracing the `Deserialize`
//! implementation.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote};
use syn::parse::{ParseStream, Parser};
use syn::{
    Attribute, Data, DeriveInput, GenericParam, LitStr, Meta, Path, Token, Type, parenthesized, parse_quote,
};

use crate::args;
use crate::errors::Errors;

const USAGE: &str = r#"#[event("some.name")]"#;
const OPTIONS: &str = "`version = 2`, `from(1 = OldType)`, `reply = Type`, `codec = \"cbor\"`, `background` or `crate = \"path\"`";
const CBOR_FEATURE: &str = "the `cbor` codec requires the `cbor` feature of devts: `devts = { version = \"..\", features = [\"cbor\"] }`";
const CODECS: &str = "`\"postcard\"` (the default) or `\"cbor\"`";
const NAME_MAX: usize = 64;

/// The arguments of the `#[event(..)]` attribute, with defaults filled in.
struct Options {
    name: String,
    version: u16,
    /// The older versions that are also accepted, each with its type.
    older: Vec<(u16, Type)>,
    reply: Type,
    cbor: bool,
    background: bool,
    krate: Path,
}

/// Generates `impl Event`.
///
/// The impl is generated even if the input has errors. Otherwise every use of the type would cause a
/// follow-up error.
pub(crate) fn derive(input: TokenStream) -> TokenStream {
    let input = match syn::parse2::<DeriveInput>(input) {
        Ok(input) => input,
        Err(error) => return error.to_compile_error(),
    };
    let mut errors = Errors::default();
    check_type(&input, &mut errors);
    let options = options(&input, &mut errors);
    let implementation = implementation(&input, &options);
    let errors = errors.into_tokens();
    quote!(#errors #implementation)
}

fn check_type(input: &DeriveInput, errors: &mut Errors) {
    if let Data::Union(data) = &input.data {
        errors.at(
            data.union_token,
            "an event cannot be a union, since serde does not support it: use a struct or an enum",
        );
    }
    for parameter in &input.generics.params {
        if let GenericParam::Lifetime(lifetime) = parameter {
            errors.at(
                lifetime,
                "an event must own its data: use `String` instead of `&str`, `Vec<T>` instead of `&[T]`",
            );
        }
    }
}

fn options(input: &DeriveInput, errors: &mut Errors) -> Options {
    let mut options = Options {
        name: String::new(),
        version: 1,
        older: Vec::new(),
        reply: parse_quote!(()),
        cbor: false,
        background: false,
        krate: args::default_crate(),
    };
    let mut attributes = input.attrs.iter().filter(|attribute| attribute.path().is_ident("event"));
    match attributes.next() {
        Some(attribute) => parse_attribute(attribute, &mut options, errors),
        None => errors.at(&input.ident, missing_attribute_message(&input.ident)),
    }
    for second in attributes {
        errors.at(second, "duplicate `#[event(..)]`: put the name and all options into one");
    }
    options
}

/// Builds the error message for a missing `#[event(..)]` attribute.
///
/// The wire name is suggested rather than applied automatically, because it becomes part of the protocol
/// between nodes.
fn missing_attribute_message(ident: &Ident) -> String {
    let name = suggest_name(&ident.to_string());
    format!("`{ident}` has no wire name: add `#[event(\"{name}\")]` below the derive")
}

/// Suggests a wire name for a type: `ValueChanged` becomes `value_changed`.
fn suggest_name(ident: &str) -> String {
    let mut name = String::new();
    for char in ident.chars() {
        if char.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(char.to_ascii_lowercase());
    }
    if name_error(&name).is_some() { "some.name".into() } else { name }
}

fn parse_attribute(attribute: &Attribute, options: &mut Options, errors: &mut Errors) {
    let Meta::List(list) = &attribute.meta else {
        return errors.at(attribute, format!("the wire name is missing: write `{USAGE}`"));
    };
    let parser = |input: ParseStream| {
        let name = args::parse(input, errors, USAGE, |key, input, _| option(key, input, options));
        if let Some(name) = name {
            match name_error(&name.value()) {
                Some(text) => errors.at(&name, text),
                None => options.name = name.value(),
            }
        }
        Ok(())
    };
    if let Err(error) = parser.parse2(list.tokens.clone()) {
        errors.push(error);
    }
}

fn option(key: &Ident, input: ParseStream, options: &mut Options) -> syn::Result<()> {
    match key.to_string().as_str() {
        "version" => {
            input.parse::<Token![=]>()?;
            options.version = args::version(input)?;
        }
        "from" => {
            let versions;
            parenthesized!(versions in input);
            let all = versions.parse_terminated(older, Token![,]);
            if all.is_err() {
                versions.parse::<TokenStream>()?; // leftover tokens would cause a second error
            }
            options.older.extend(all?);
        }
        "reply" => {
            input.parse::<Token![=]>()?;
            options.reply = input.parse()?;
        }
        "background" => options.background = true,
        "crate" => options.krate = args::crate_path(input)?,
        "codec" => {
            input.parse::<Token![=]>()?;
            options.cbor = is_cbor(&input.parse()?)?;
        }
        _ => return Err(syn::Error::new(key.span(), format!("unknown option `{key}`: use {OPTIONS}"))),
    }
    Ok(())
}

/// Parses one entry of `from(..)`, such as `1 = Old`.
fn older(input: ParseStream) -> syn::Result<(u16, Type)> {
    let version = args::version(input)?;
    input.parse::<Token![=]>()?;
    Ok((version, input.parse()?))
}

fn is_cbor(codec: &LitStr) -> syn::Result<bool> {
    match codec.value().as_str() {
        "postcard" => Ok(false),
        "cbor" if cfg!(feature = "cbor") => Ok(true),
        "cbor" => Err(syn::Error::new(codec.span(), CBOR_FEATURE)),
        other => Err(syn::Error::new(codec.span(), format!("unknown codec `{other}`: use {CODECS}"))),
    }
}

/// Validates a wire name. Returns the error message if the name is invalid.
fn name_error(name: &str) -> Option<String> {
    let allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '_' | '.' | '-');
    if let Some(char) = name.chars().find(|&c| !allowed(c)) {
        return Some(format!("a wire name cannot contain {char:?}: use `a-z`, `0-9`, `_`, `.` and `-`"));
    }
    if name.is_empty() || name.len() > NAME_MAX {
        return Some(format!(
            "a wire name must have 1 to {NAME_MAX} characters, this one has {}",
            name.len()
        ));
    }
    name.starts_with("devts.")
        .then(|| "wire names that start with `devts.` are reserved: choose another prefix".into())
}

fn implementation(input: &DeriveInput, options: &Options) -> TokenStream {
    let Options { name, version, older, reply, cbor, background, krate } = options;
    let ident = &input.ident;
    let mut generics = input.generics.clone();
    if !generics.params.is_empty() {
        // Put the bounds on the whole type. `Event` does not require them of each type parameter, for example
        // with `PhantomData<T>` or `#[serde(bound = "..")]`.
        generics.make_where_clause().predicates.push(parse_quote!(
            Self: #krate::__private::Serialize + #krate::__private::DeserializeOwned
                + ::core::marker::Send + 'static
        ));
        generics.make_where_clause().predicates.push(parse_quote!(
            #reply: #krate::__private::Serialize + #krate::__private::DeserializeOwned
                + ::core::marker::Send + 'static
        ));
    }
    let (parameters, arguments, conditions) = generics.split_for_impl();
    let name = LitStr::new(name, Span::call_site()).into_token_stream();
    let older = older.iter().map(|(number, old)| {
        let message = format!(
            "`from({number} = ..)` must name version {number} of this event, and `version` must be higher"
        );
        quote! {
            const {
                ::core::assert!(
                    <#old as #krate::Event>::VERSION == #number
                        && #number < #version
                        && #krate::__private::is_same(<#old as #krate::Event>::NAME, #name),
                    #message
                );
            }
            #krate::codecs::Older::version::<#old>(versions);
        }
    });
    let older = older.collect::<TokenStream>();
    let older = (!older.is_empty()).then(|| {
        quote! {
            fn older(versions: &mut impl #krate::codecs::Older<Self>) { #older }
        }
    });
    let codec = cbor.then(|| quote!(const CODEC: #krate::codecs::Codec = #krate::codecs::Codec::Cbor;));
    let background = background.then(|| {
        quote!(
            const BACKGROUND: bool = true;
        )
    });
    quote! {
        #[automatically_derived]
        impl #parameters #krate::Event for #ident #arguments #conditions {
            const NAME: &'static str = #name;
            const VERSION: u16 = #version;
            #codec
            #background
            type Reply = #reply;
            #older
        }
    }
}
