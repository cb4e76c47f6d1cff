//! The log lines of a store. Each names its store, because a process can run several.

#![expect(clippy::disallowed_methods, reason = "these are the wrappers that the rest of the crate uses")]

use devts::{Cluster, toolkit};
use log::Level;
use std::fmt::Display;

/// Prefixes a message with the node kind, which also identifies the store in the CLI and in metrics.
pub(crate) fn with_store_name(node: &Cluster, text: impl Display) -> String {
    format!("store `{}`: {text}", node.kind())
}

/// See [`toolkit::log_line`].
pub(crate) fn log_line(node: &Cluster, level: Level, target: &'static str, text: impl Display) {
    if log::log_enabled!(target: target, level) {
        toolkit::log_line(node, level, target, escape_controls(&with_store_name(node, text)));
    }
}

/// See [`toolkit::warn_throttled`].
pub(crate) fn warn_throttled(node: &Cluster, target: &'static str, key: &str, text: impl Display) {
    toolkit::warn_throttled(node, target, key, escape_controls(&with_store_name(node, text)));
}

/// Escapes the control characters of a log line.
///
/// Errors and panics of the user's code can quote untrusted input, which must not forge log lines.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character.is_control() {
            true => escaped.extend(character.escape_debug()),
            false => escaped.push(character),
        }
    }
    escaped
}
