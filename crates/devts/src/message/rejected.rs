//! The reports to the hook `rejected`: events that failed.

use crate::encode::DecodeError;
use crate::{Error, Undeliverable};
use devts_proto::{Life, NodeId};
use std::fmt;

/// An event that was not handled, here or at its receiver.
#[derive(Debug)]
#[non_exhaustive]
pub enum Rejected {
    /// This node has no handler for the event. Reported once for each origin and type. Requests fail with
    /// `NoHandler`.
    Unknown {
        /// The process that emitted or sent it.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The event's version.
        version: u16,
    },
    /// The event cannot be decoded.
    Undecodable {
        /// The process that emitted or sent it.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The error of the decoder.
        error: DecodeError,
    },
    /// The handler returned an error, and no requester gets it.
    Failed {
        /// The process that emitted or sent it.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The handler's error.
        error: Error,
    },
    /// The handler panicked, and the node continues ([`crate::OnPanic::Continue`]).
    Panicked {
        /// The process that emitted or sent it.
        from: Life,
        /// The event's wire name.
        name: String,
        /// The panic's text.
        text: String,
    },
    /// An accepted send of this node, or a channel that it has opened, cannot be delivered.
    Undeliverable {
        /// The receiver.
        to: NodeId,
        /// The event's wire name.
        name: String,
        /// Why it cannot be delivered.
        why: Undeliverable,
    },
}

impl Rejected {
    /// What rejected events have in common that are logged together.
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
                // An unknown name is a peer's text. It must not add lines to the log.
                let name = name.escape_debug();
                write!(
                    f,
                    "no handler for event `{name}` version {version} of node {}: add one, or ignore it \
                     in the hook `rejected`",
                    from.node
                )
            }
            Rejected::Undecodable { from, name, error } => {
                write!(f, "cannot decode event `{name}` of node {}: {error}", from.node)
            }
            Rejected::Failed { from, name, error } => {
                write!(f, "the handler of event `{name}` of node {} failed: {}", from.node, error.line())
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

/// Why an accepted call cannot be delivered.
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
    fn an_unknown_name_stays_on_its_line() {
        let from = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let text = Rejected::Unknown { from, name: "x\nleft y".into(), version: 1 }.to_string();
        assert!(text.contains(r"`x\nleft y`") && text.lines().count() == 1, "{text}");
    }
}
