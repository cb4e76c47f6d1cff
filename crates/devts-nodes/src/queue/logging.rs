//! Warnings about a queue.

use devts::Cluster;
use devts::toolkit::warn_throttled;
use std::fmt::Display;

/// Logs a warning that names its queue. It is throttled separately for each queue and `topic`, so that one
/// problem does not hide another.
pub(super) fn warn(node: &Cluster, target: &'static str, queue: &str, topic: &str, text: impl Display) {
    // The error of a job can quote untrusted input, which must not forge log lines.
    let mut escaped = String::new();
    for character in text.to_string().chars() {
        match character.is_control() {
            true => escaped.extend(character.escape_debug()),
            false => escaped.push(character),
        }
    }
    warn_throttled(node, target, &format!("{topic} {queue}"), format_args!("queue {queue:?}: {escaped}"));
}
