//! The reports that are passed to the `rejected` hook.

use crate::error::{self, Error};
use devts_codec::encode::DecodeError;
use devts_proto::engine::Undeliverable;
use devts_proto::{Life, NodeId};
use std::fmt;

/// An event that could not be handled or delivered, as reported to [`Node::rejected`](crate::Node::rejected).
#[derive(Debug)]
#[non_exhaustive]
pub enum Rejected {
    /// This node has no handler for the event. This is reported once per sender and event type. Requests fail
    /// with `NoHandler`.
    Unknown {
        /// The process that sent the event.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The event's version.
        version: u16,
    },
    /// The event cannot be decoded.
    Undecodable {
        /// The process that sent the event.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The decoding error.
        error: DecodeError,
    },
    /// The handler returned an error, and there is no requester to receive it.
    Failed {
        /// The process that sent the event.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The handler's error.
        error: Error,
    },
    /// The handler panicked, and the node uses [`OnPanic::Continue`](crate::settings::OnPanic::Continue).
    Panicked {
        /// The process that sent the event.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The panic message.
        text: String,
    },
    /// An event that this node sent, or a channel that it opened, was accepted but could not be delivered.
    Undeliverable {
        /// The receiver.
        to: NodeId,
        /// The event's wire name.
        name: String,
        /// The reason why delivery failed.
        why: Undeliverable,
    },
}

impl Rejected {
    /// Returns the key by which log lines about similar rejections are rate-limited together.
    pub(crate) fn kind(&self) -> String {
        match self {
            Rejected::Unknown { name, version, .. } => format!("unknown {name} {version}"),
            Rejected::Undecodable { name, .. } => format!("undecodable {name}"),
            Rejected::Failed { name, .. } => format!("failed {name}"),
            Rejected::Panicked { name, .. } => format!("panicked {name}"),
            Rejected::Undeliverable { to, .. } => format!("undeliverable {to}"),
        }
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rejected::Unknown { from, name, version } => {
                // The name comes from a peer. Escape it to prevent log injection.
                let name = name.escape_debug();
                write!(
                    f,
                    "no handler for event `{name}` version {version} of node {}: unless an upgrade is in \
                     progress, add one, or ignore it in the hook `rejected`",
                    from.node
                )
            }
            Rejected::Undecodable { from, name, error } => {
                write!(f, "cannot decode event `{name}` of node {}: {error}", from.node)
            }
            Rejected::Failed { from, name, error } => {
                write!(
                    f,
                    "the handler of event `{name}` of node {} failed: {}",
                    from.node,
                    error::line(error.as_ref())
                )
            }
            Rejected::Panicked { from, name, text } => {
                write!(f, "the handler of event `{name}` of node {} panicked: {text}", from.node)
            }
            Rejected::Undeliverable { to, name, why } => {
                write!(f, "event `{name}` cannot be delivered to node {to}: {}", reason(*why))
            }
        }
    }
}

/// Describes why an accepted call could not be delivered.
pub(crate) fn reason(why: Undeliverable) -> &'static str {
    match why {
        Undeliverable::PeerDown => "the node failed or left",
        Undeliverable::PeerRestarted => "the node restarted",
        _ => "the session with it ended",
    }
}

#[cfg(test)]
mod tests {
    use super::Rejected;
    use devts_proto::{Life, NodeId};

    #[test]
    fn newline_in_unknown_event_name_is_escaped() {
        let from = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let text = Rejected::Unknown { from, name: "x\nleft y".into(), version: 1 }.to_string();
        assert!(text.contains(r"`x\nleft y`") && text.lines().count() == 1, "{text}");
    }
}
