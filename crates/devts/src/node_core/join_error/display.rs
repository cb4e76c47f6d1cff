//! The messages of [`JoinError`].

use super::JoinError;
use crate::node_core::seed_fault::{ONLY_READY_INSTANCES, UNRESOLVED};
use crate::text::address;
use devts_proto::engine::Refusal;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JoinError::NoRuntime(error) => error.fmt(f),
            JoinError::Config(error) => error.fmt(f),
            JoinError::Kind { kind } => {
                write!(f, "a node kind must have 1 to 255 bytes, this one has {}", kind.len())
            }
            JoinError::Events(error) => error.fmt(f),
            JoinError::Info(error) => error.fmt(f),
            JoinError::Address { what, address, source } => write_address(f, what, address, source.is_none()),
            JoinError::NotLoopback(error) => error.fmt(f),
            JoinError::Bind { address, source } => write_bind(f, *address, source),
            JoinError::Random(_) => f.write_str("the runtime cannot generate random numbers"),
            JoinError::Refused { refusal, text } => write_refused(f, refusal, text),
            JoinError::SeedRefused { refusal, text } => {
                write!(f, "this node refused the node at a seed address: {refusal}: {text}")
            }
            JoinError::Unreachable { address, why } => write!(
                f,
                "other members cannot reach this node at {address}: {why}. Set `advertise` to an address and \
                 port that they can connect to"
            ),
            JoinError::Untrusted { address, why } => write!(
                f,
                "the node at {address} does not belong to this node's cluster: {why}. Configure all nodes \
                 with `.security(..)`, using the same key or valid certificates from the same CAs"
            ),
            JoinError::IdInUse { id, address, after } => write!(
                f,
                "node id {id} is in use: the node at {address} still runs after {after:?}. Stop it, or give \
                 each node its own id. If this node's data directory is a copy, start with an empty one"
            ),
            JoinError::NobodyAnswered { seeds, after } => write!(
                f,
                "no member answered at {} within {after:?}: start one first, or remove `must_join` to start a \
                 new cluster",
                seeds.join(", ")
            ),
            JoinError::NoMajority { expected, met, seeds, after, could_serve_alone } => {
                write_no_majority(f, *expected, met, seeds, *after, *could_serve_alone)
            }
            JoinError::Snapshot { arriving, after } => write!(
                f,
                "the snapshot transfer stalled for {after:?}: received {arriving}. Check the connection between \
                 the two nodes, and the donor's log for slow handlers"
            ),
            JoinError::NoState { why, after } => {
                write!(f, "no member gave this node a state within {after:?}: {}", why.join("; "))
            }
            JoinError::Timeout { after } => write!(
                f,
                "the node was not ready within {after:?}: no member provided a snapshot, or its `joined` \
                 hook is too slow. `Builder::timeout` sets the limit"
            ),
            JoinError::Loading { what, after } => write!(
                f,
                "cannot load {what}: no progress for {after:?}. Check the disk, and whether the state machine \
                 blocks. `Builder::timeout` sets the limit"
            ),
            JoinError::Data { directory, source } => write!(f, "data in {}: {source}", directory.display()),
            JoinError::Restore(_) => f.write_str("cannot restore the node's state"),
            // The hook may be a library's, such as that of a store, so only its error helps the user.
            JoinError::Hook(error) => write!(f, "cannot start the node: {error}"),
            JoinError::Stopped => f.write_str("the node was stopped before it had joined"),
        }
    }
}

fn write_address(f: &mut fmt::Formatter<'_>, option: &str, text: &str, is_malformed: bool) -> fmt::Result {
    if is_malformed {
        write!(f, "`{option}`: {text:?} {}", address::fault(text))
    } else {
        write!(f, "`{option}`: {text:?} does not resolve")
    }
}

fn write_bind(f: &mut fmt::Formatter<'_>, address: SocketAddr, source: &io::Error) -> fmt::Result {
    if source.kind() != io::ErrorKind::AddrInUse {
        return write!(f, "cannot listen on {address}");
    }
    write!(
        f,
        "{address} is in use: stop the process or node that listens there, or bind another port (0 picks a \
         free one)"
    )
}

fn write_refused(f: &mut fmt::Formatter<'_>, refusal: &Refusal, text: &str) -> fmt::Result {
    match refusal {
        Refusal::NotThatNode => f.write_str(text),
        _ => write!(f, "the cluster refused this node: {refusal}: {text}"),
    }
}

fn write_no_majority(
    f: &mut fmt::Formatter<'_>,
    expected: usize,
    met: &[SocketAddr],
    seeds: &[String],
    after: Duration,
    could_serve_alone: bool,
) -> fmt::Result {
    let needed = expected / 2 + 1;
    write!(
        f,
        "no cluster found within {after:?}, and {needed} of {expected} nodes are needed to found one. "
    )?;
    match met {
        [] => f.write_str("This node met no other node")?,
        met => {
            let met: Vec<String> = met.iter().map(SocketAddr::to_string).collect();
            write!(f, "This node met {}", met.join(", "))?;
        }
    }
    if !seeds.is_empty() {
        write!(f, ". Its seed addresses: {}", seeds.join(", "))?;
    }
    if met.len() + 1 >= needed {
        return f.write_str(". Make sure that the nodes reach each other at their advertised addresses");
    }
    f.write_str(
        ". Start the missing nodes, each with `bind` to its seed address, or fix the causes in parentheses",
    )?;
    if seeds.iter().any(|seed| seed.contains(UNRESOLVED)) {
        write!(f, ". {ONLY_READY_INSTANCES}")?;
    }
    if !could_serve_alone {
        return Ok(());
    }
    f.write_str(
        ". To serve from this node while the others are down, start it with the setting `start_alone`",
    )
}
