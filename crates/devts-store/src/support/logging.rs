//! The log lines of a store. Each names its store, because a process can run several.

#![expect(clippy::disallowed_methods, reason = "these are the wrappers that the rest of the crate uses")]

use devts::{Cluster, toolkit};
use log::Level;
use std::fmt::Display;

/// Prefixes a message with the node kind, which also identifies the store in the CLI and in metrics.
pub(crate) fn with_store_name(node: &Cluster, text: impl Display) -> String {
    format!("store `{}`: {text}", node.kind())
}

/// The target of all log lines and spans of a store.
pub(crate) const LOG_TARGET: &str = "devts::store";

/// See [`toolkit::log_line`].
pub(crate) fn log_line(node: &Cluster, level: Level, text: impl Display) {
    if log::log_enabled!(target: LOG_TARGET, level) {
        toolkit::log_line(node, level, LOG_TARGET, escape_controls(&with_store_name(node, text)));
    }
}

/// See [`toolkit::warn_throttled`].
pub(crate) fn warn_throttled(node: &Cluster, key: &str, text: impl Display) {
    toolkit::warn_throttled(node, LOG_TARGET, key, escape_controls(&with_store_name(node, text)));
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
