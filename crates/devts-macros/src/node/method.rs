//! Validates an annotated method and extracts what code generation needs from it.

use proc_macro2::{Ident, Span};
use quote::{ToTokens, quote};
use syn::spanned::Spanned;
use syn::{
    Attribute, FnArg, ImplItemFn, PatType, Path, Receiver, ReceiverKind, ReturnType, Safety, Signature, Type,
};

use super::state_options::StateOptions;
use super::{HOOKS, readable};
use crate::errors::Errors;

/// The role of a method, as given by its attribute.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    On,
    Snapshot,
    Restore,
    Merge,
}

impl Role {
    pub(super) fn of(path: &Path) -> Option<Role> {
        let last = path.segments.last().filter(|_| path.segments.len() <= 2)?;
        [Role::On, Role::Snapshot, Role::Restore, Role::Merge]
            .into_iter()
            .find(|role| last.ident == role.name())
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Role::On => "on",
            Role::Snapshot => "snapshot",
            Role::Restore => "restore",
            Role::Merge => "merge",
        }
    }

    /// Returns an example of a valid signature, for error messages.
    fn example(self) -> &'static str {
        match self {
            Role::On => "#[on] fn name(&mut self, event: Event, cx: &mut Context<Self>)",
            Role::Snapshot => "#[snapshot] fn snapshot(&self) -> State",
            Role::Restore => "#[restore] fn restore(&mut self, state: State)",
            Role::Merge => "#[merge] fn merge(&mut self, other: State)",
        }
    }
}

/// An event handler.
pub(super) struct Handler {
    pub(super) name: Ident,
    pub(super) cfgs: Vec<Attribute>,
    pub(super) is_async: bool,
    pub(super) event: Type,
    /// The type of the `cx` parameter, if the method has one.
    pub(super) context: Option<Type>,
    pub(super) output: ReturnType,
}

impl Handler {
    pub(super) fn read(method: &ImplItemFn, others: &[Handler]) -> syn::Result<Handler> {
        let name = method.sig.ident.clone();
        if HOOKS.iter().any(|hook| name == hook) {
            let text = format!(
                "`{name}` is a hook of `Node`, not an event handler: rename the handler, or remove `#[on]`"
            );
            return Err(syn::Error::new(name.span(), text));
        }
        let parameters = parameters(Role::On, &method.sig)?;
        let (event, context) = event_and_context(&method.sig, &parameters)?;
        let handler = Handler {
            name,
            cfgs: cfgs(&method.attrs),
            is_async: method.sig.asyncness.is_some(),
            event,
            context,
            output: method.sig.output.clone(),
        };
        handler.reject_duplicate(others)?;
        Ok(handler)
    }

    /// Rejects a second handler for the same event, because rustc's own error (E0119) would point at the
    /// macro.
    ///
    /// Types are compared by their tokens, so duplicates through a type alias are left to rustc. Methods with
    /// `#[cfg]` are skipped, because they may be mutually exclusive.
    fn reject_duplicate(&self, others: &[Handler]) -> syn::Result<()> {
        let tokens = self.event.to_token_stream().to_string();
        let same = |other: &&Handler| {
            self.cfgs.is_empty()
                && other.cfgs.is_empty()
                && other.event.to_token_stream().to_string() == tokens
        };
        let Some(first) = others.iter().find(same) else { return Ok(()) };
        let event = readable(&self.event);
        let first = &first.name;
        let text = format!("`{event}` has two handlers: `{first}` handles it already. Remove one of them");
        Err(syn::Error::new_spanned(&self.event, text))
    }
}

/// A `#[snapshot]`, `#[restore]` or `#[merge]` method.
pub(super) struct State {
    pub(super) role: Role,
    pub(super) name: Ident,
    pub(super) cfgs: Vec<Attribute>,
    pub(super) options: StateOptions,
    /// The type of the state.
    pub(super) state: Type,
    /// Whether the method returns a `Result`.
    pub(super) fallible: bool,
    /// The span at which errors about the return type are reported.
    pub(super) output: Span,
}

impl State {
    pub(super) fn read(
        role: Role,
        mark: &Attribute,
        method: &ImplItemFn,
        others: &[State],
    ) -> syn::Result<State> {
        let signature = &method.sig;
        // Methods with `#[cfg]` may be mutually exclusive, so they do not count as duplicates.
        let is_unconditional = cfgs(&method.attrs).is_empty();
        let same = |other: &&State| other.role == role && is_unconditional && other.cfgs.is_empty();
        if let Some(first) = others.iter().find(same) {
            let text = format!(
                "duplicate `#[{}]`: `{}` already has this attribute. Remove one of them",
                role.name(),
                first.name
            );
            return Err(syn::Error::new(signature.ident.span(), text));
        }
        if let Some(token) = signature.asyncness {
            let text =
                "`snapshot`, `restore` and `merge` methods cannot be async: write `fn` instead of `async fn`";
            return Err(syn::Error::new(token.span(), text));
        }
        let parameters = parameters(role, signature)?;
        let returned = returned(&signature.output);
        let state = match role {
            Role::Snapshot => snapshot_state(signature, &parameters)?,
            _ => parameter_state(role, signature, &parameters)?,
        };
        Ok(State {
            role,
            name: signature.ident.clone(),
            cfgs: cfgs(&method.attrs),
            options: StateOptions::read(role, mark)?,
            state,
            fallible: returned.is_some_and(is_result),
            output: returned.map_or_else(|| signature.ident.span(), Spanned::span),
        })
    }
}

/// Checks that `#[snapshot]` comes with `#[restore]`, and that `#[restore]` and `#[merge]` come with
/// `#[snapshot]`.
pub(super) fn check_pairs(states: &[State], errors: &mut Errors) {
    let find = |role: Role| states.iter().find(|state| state.role == role);
    let mut need = |state: Option<&State>, other: Role| {
        if let (Some(state), None) = (state, find(other)) {
            let text = format!("`#[{}]` needs a counterpart: add `{}`", state.role.name(), other.example());
            errors.at(&state.name, text);
        }
    };
    need(find(Role::Snapshot), Role::Restore);
    need(find(Role::Restore).or(find(Role::Merge)), Role::Snapshot);
}

/// Checks the signature, and returns the parameters after `self`.
fn parameters(role: Role, signature: &Signature) -> syn::Result<Vec<PatType>> {
    if !matches!(signature.safety, Safety::Default) {
        return Err(syn::Error::new_spanned(
            &signature.safety,
            "devts calls this method, so it cannot be `unsafe` or `safe`: remove the keyword",
        ));
    }
    if !signature.generics.params.is_empty() {
        let text = "devts calls this method, so it cannot have type parameters: put them on the impl";
        return Err(syn::Error::new_spanned(&signature.generics, text));
    }
    check_receiver(role, signature)?;
    let typed = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(parameter) => Some(parameter.clone()),
        FnArg::Receiver(_) => None,
    });
    Ok(typed.collect())
}

fn check_receiver(role: Role, signature: &Signature) -> syn::Result<()> {
    let (wanted, mutable) = if role == Role::Snapshot { ("&self", false) } else { ("&mut self", true) };
    let is_valid = match signature.receiver() {
        // A handler that only reads can take `&self`.
        Some(Receiver { kind: ReceiverKind::Reference(_, _, token), .. }) => {
            token.is_some() == mutable || role == Role::On
        }
        _ => false,
    };
    if is_valid {
        return Ok(());
    }
    let text = format!("`#[{}]` methods must take `{wanted}`: `{}`", role.name(), role.example());
    Err(match signature.receiver() {
        Some(receiver) => syn::Error::new_spanned(receiver, text),
        None => syn::Error::new(signature.ident.span(), text),
    })
}

fn event_and_context(signature: &Signature, parameters: &[PatType]) -> syn::Result<(Type, Option<Type>)> {
    let example = Role::On.example();
    let (event, context) = match parameters {
        [event] => (event, None),
        [event, context] => (event, Some(context)),
        [] => {
            let text = format!("a handler must take an event: `{example}`");
            return Err(syn::Error::new(signature.ident.span(), text));
        }
        [_, _, third, ..] => {
            return Err(syn::Error::new_spanned(
                third,
                format!("a handler can take only an event and `cx`: `{example}`"),
            ));
        }
    };
    if let Type::Reference(reference) = &*event.ty {
        let inner = readable(&reference.elem);
        let text = match inner.contains("Context<") {
            true => format!("the event must come first, then `cx`: `{example}`"),
            false => format!("a handler must take its event by value: `event: {inner}`"),
        };
        return Err(syn::Error::new_spanned(&event.ty, text));
    }
    if let Type::ImplTrait(ty) = &*event.ty {
        return Err(syn::Error::new_spanned(
            ty,
            "a handler must take one event type: name it instead of `impl ..`",
        ));
    }
    if let Some(context) = context.filter(|context| !is_mutable_reference(&context.ty)) {
        let text = "the second parameter must be the context: `cx: &mut Context<Self>`";
        return Err(syn::Error::new_spanned(&context.ty, text));
    }
    Ok(((*event.ty).clone(), context.map(|context| (*context.ty).clone())))
}

fn is_mutable_reference(ty: &Type) -> bool {
    matches!(ty, Type::Reference(reference) if reference.mutability.is_some())
}

fn snapshot_state(signature: &Signature, parameters: &[PatType]) -> syn::Result<Type> {
    let example = Role::Snapshot.example();
    if let Some(parameter) = parameters.first() {
        return Err(syn::Error::new_spanned(
            parameter,
            format!("a `#[snapshot]` method can take only `&self`: `{example}`"),
        ));
    }
    match returned(&signature.output) {
        Some(state) => Ok(state.clone()),
        None => {
            let text = format!("a `#[snapshot]` method must return the state: `{example}`");
            Err(syn::Error::new(signature.ident.span(), text))
        }
    }
}

fn parameter_state(role: Role, signature: &Signature, parameters: &[PatType]) -> syn::Result<Type> {
    match parameters {
        [state] if !matches!(&*state.ty, Type::Reference(_)) => Ok((*state.ty).clone()),
        _ => {
            let text = format!(
                "a `#[{}]` method must take the snapshot's value, and nothing else: `{}`",
                role.name(),
                role.example()
            );
            let inputs = &signature.inputs;
            Err(syn::Error::new_spanned(quote!(#inputs), text))
        }
    }
}

fn returned(output: &ReturnType) -> Option<&Type> {
    match output {
        ReturnType::Type(_, ty) => Some(ty),
        ReturnType::Default => None,
    }
}

/// Returns whether the type is named `Result`. A macro cannot resolve aliases.
fn is_result(ty: &Type) -> bool {
    matches!(ty, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == "Result"))
}

/// Returns the `#[cfg]` attributes, which must also be applied to the code generated for the item.
pub(super) fn cfgs(attributes: &[Attribute]) -> Vec<Attribute> {
    attributes.iter().filter(|attribute| attribute.path().is_ident("cfg")).cloned().collect()
}
