//! `devts emit` and `devts request`: send an event that is given as JSON and encoded as CBOR.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::json_value::JsonValue;
use crate::output::{json, line, note, printable};
use devts::NodeId;
use devts::codecs::Named;
use devts::errors::RequestError;
use devts::remote::KnownNode;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::Value;
use std::collections::BTreeSet;

/// The arguments that describe the event, shared by both commands.
#[derive(clap::Args, Debug)]
struct Event {
    /// Wire name of the event
    #[arg(value_name = "NAME")]
    name: String,
    /// The event as JSON, for example '{"what": "tea"}'
    #[arg(value_name = "JSON", value_parser = parse, allow_hyphen_values = true)]
    value: Value,
    /// Schema version of the event
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    event_version: u16,
}

fn parse(text: &str) -> Result<Value, serde_json::Error> {
    serde_json::from_str(text)
}

impl Event {
    fn named<R>(self) -> Result<Named<Value, R>, Failure> {
        Ok(Named::new(&self.name, self.value)?.version(self.event_version))
    }
}

/// Emit an event to all nodes
///
/// The event must be declared with `codec = "cbor"`. Nodes that have no handler for this name and version
/// ignore it. The command fails if no node has a handler. If a node does not respond and no other node has a
/// handler, the command warns and emits the event anyway.
#[derive(clap::Args, Debug)]
pub(crate) struct Emit {
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    event: Event,
}

impl Emit {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let Emit { access, event } = self;
        let name = event.name.clone();
        let version = event.event_version;
        let event = event.named::<()>()?;
        let emit = async |guest: &Guest| {
            find_handler(guest, &name, version).await?;
            Ok(guest.emit(event).await?)
        };
        access.run_as_guest(emit).await
    }
}

/// Checks that at least one node handles this event in CBOR. If none does, the error lists the versions and
/// codecs that the nodes do handle.
///
/// A member that fails to respond may have a handler, so the error is then only a warning.
async fn find_handler(guest: &Guest, name: &str, version: u16) -> Result<(), Failure> {
    let mut others = BTreeSet::new();
    let mut unresponsive = Vec::new();
    let view = guest.view();
    let members = view.iter().map(|member| member.id).filter(|id| *id != guest.id());
    let mut responses: FuturesUnordered<_> =
        members.map(async |id| (id, guest.events_of(id).await)).collect();
    while let Some((id, response)) = responses.next().await {
        let Ok(events) = response else {
            unresponsive.push(guest.name(id).to_string());
            continue;
        };
        if events.iter().any(|event| event.takes_cbor(name, version)) {
            return Ok(());
        }
        let same_name = events.iter().filter(|event| event.name == name);
        others.extend(same_name.filter_map(|event| Some((event.version?, event.cbor))));
    }
    let known = others.iter().map(|(version, cbor)| {
        format!(
            "version {version} in {}",
            if *cbor { "CBOR" } else { "postcard (declare it with `codec = \"cbor\"`)" }
        )
    });
    let known: Vec<String> = known.collect();
    let suffix = if known.is_empty() { String::new() } else { format!("; found {}", known.join(" and ")) };
    let event = format!("event `{name}` version {version} in CBOR{suffix}");
    if unresponsive.is_empty() {
        return Err(Failure::other(format!("no node handles {event}")));
    }
    let unresponsive = unresponsive.join(", ");
    note(format!(
        "warning: no responding node handles {event}. Emitting it anyway, because {unresponsive} did not respond"
    ));
    Ok(())
}

/// Send an event to one node and print its reply
///
/// The event must be declared with `codec = "cbor"`. Byte strings in the reply are printed in hex.
#[derive(clap::Args, Debug)]
pub(crate) struct Request {
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    event: Event,
    /// Target node or instance, named as in `devts members`. Defaults to ADDR. In an instance with several
    /// nodes, the request goes to the node that handles the event
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
}

impl Request {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let Request { access, event, to } = self;
        let name = event.name.clone();
        let event = event.named::<JsonValue>()?;
        let send_request = async |guest: &Guest| {
            let member = select_target(guest, &guest.resolve(to.as_deref()).await?, &name).await?;
            match guest.request(member, event).await {
                Ok(reply) if access.json => json(&reply),
                Ok(JsonValue(reply)) => line(printable(&format!("{reply:#}"))),
                Err(error @ RequestError::NoHandler { .. }) => Err(Failure::other(format!(
                    "{error}. This command sends CBOR, so the event needs `codec = \"cbor\"`"
                ))),
                Err(RequestError::NotMember { .. }) => Err(guest.down(member)),
                Err(error) => Err(error.into()),
            }
        };
        access.run_as_guest(send_request).await
    }
}

/// Selects the node of an instance that has a handler for the event `name`.
///
/// The version and codec are ignored, because that node's response explains a mismatch best.
async fn select_target(guest: &Guest, nodes: &[KnownNode], name: &str) -> Result<NodeId, Failure> {
    if let [node] = nodes {
        return Ok(node.id);
    }
    let mut handlers = Vec::new();
    for node in nodes {
        let events = guest.events_of(node.id).await.map_err(|error| guest.query_failure(error))?;
        if events.iter().any(|event| event.name == name) {
            handlers.push(node);
        }
    }
    let address = nodes[0].address;
    let describe = |node: &&KnownNode| format!("{} ({})", guest.name(node.id), node.kind);
    match handlers[..] {
        [node] => Ok(node.id),
        [] => Err(Failure::other(format!("no node at {address} handles event `{name}`"))),
        _ => Err(Failure::not_found(format!(
            "several nodes at {address} handle event `{name}`; select one with `--to`: {}",
            handlers.iter().map(describe).collect::<Vec<_>>().join(", ")
        ))),
    }
}
