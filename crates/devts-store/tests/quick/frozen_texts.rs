//! Tests that a `RemoteStore` recognizes the errors that the nodes of a release send, whatever their wording
//! is today. The texts in this file are copied from the releases, and must not change.

use bytes::Bytes;
use devts::errors::RequestError;
use devts::sim::{Machine as Host, World};
use devts::{Error, Event, Node, NodeId, Result};
use devts_fixtures::SECOND;
use devts_fixtures::nodes::Script;
use devts_fixtures::store::hosts::with_hosts;
use devts_store::__private::{Effect, call_machine};
use devts_store::{RemoteStore, Status, StoreError};
use serde::{Deserialize, Serialize};

const NO_MAJORITY: &str = "the store has no quorum, or this replica is not keeping up with it, so nothing has \
    happened. More than half of its voters must be running and connected, and all expected nodes for the first \
    start. The nodes' logs name a stuck replica, and the missing ones: start them again [code: not-applied]";
const STORAGE_FULL: &str = "a disk of the store is full, so nothing has happened: free up space on the node that \
    logs the full disk, or delete data if all are nearly full [code: not-applied]";
const BUSY: &str = "the store is overloaded, or this replica is behind the others, so nothing has happened: retry \
    with fewer concurrent calls or on another instance. The node's log and its readiness name a slow disk or \
    state machine [code: not-applied]";
const UNKNOWN: &str = "the response was lost, so the write may have been applied or may still be: retry a `put` \
    only with `if_version`, and a command only if it is idempotent [code: indeterminate]";
const STOPPED: &str = "the store's node has stopped [code: indeterminate]";
const STOPPING: &str = "the store's node is stopping; nothing has happened [code: not-applied]";
const UNKNOWN_QUERY: &str =
    "the state machine does not know this query; nothing has happened [code: not-applied]";
const NOT_YET: &str = "node 00000000000000ff does not know this command, so nothing has happened: upgrade it \
    first [code: not-applied]";

#[derive(Serialize, Deserialize, Event)]
#[event("raft-store.status", codec = "cbor", reply = Status)]
struct StatusRequest {}

#[derive(Serialize, Deserialize, Event)]
#[event("raft-store.machine", codec = "cbor", reply = Bytes)]
struct MachineRequest {
    name: String,
    is_command: bool,
    payload: Bytes,
    time: u64,
}

/// Stands in for a node of a store. The one that has an error claims to lead, so a client tries it first.
struct Replica {
    error: Option<&'static str>,
}

#[devts::node("replica")]
impl Node for Replica {
    #[on]
    fn status(&mut self, _: StatusRequest) -> Status {
        let mut status = Status::default();
        status.leads = self.error.is_some();
        status
    }

    #[on]
    fn call(&mut self, _: MachineRequest) -> Result<Bytes> {
        self.error.map_or(Ok("served".into()), |text| Err(Error::msg(text)))
    }
}

struct Clients {
    failing_node: NodeId,
    of_failing_node: RemoteStore,
    of_any_node: RemoteStore,
}

/// Starts one node that fails every call with this text, and one that works.
async fn start(world: &World, hosts: &[Host], error: &'static str) -> Result<Clients> {
    let failing = devts::join((), Replica { error: Some(error) }).runtime(hosts[0].clone()).await?;
    devts::join(failing.address(), Replica { error: None }).runtime(hosts[1].clone()).await?;
    let script = devts::join(failing.address(), Script).runtime(hosts[2].clone()).await?;
    world.sleep(SECOND).await;
    Ok(Clients {
        failing_node: failing.id(),
        of_failing_node: RemoteStore::new(&script, failing.id()),
        of_any_node: RemoteStore::of_kind(&script, "replica"),
    })
}

#[test]
fn command_moves_to_another_node_if_it_was_not_applied() {
    for text in [NO_MAJORITY, STOPPING, STORAGE_FULL] {
        with_hosts(1, async |world, hosts| {
            let store = start(world, hosts, text).await?.of_any_node;
            assert_eq!(store.apply("machine", Bytes::new()).await, Ok("served".into()));
            Ok(())
        });
    }
}

#[test]
fn only_a_query_moves_to_another_node_if_the_outcome_is_unknown() {
    for text in [UNKNOWN, STOPPED] {
        with_hosts(1, async |world, hosts| {
            let store = start(world, hosts, text).await?.of_any_node;
            let error = store.apply("machine", Bytes::new()).await.unwrap_err();
            assert!(RemoteStore::may_have_happened(&error), "{error}");
            assert_eq!(store.query("machine", Bytes::new()).await, Ok("served".into()));
            Ok(())
        });
    }
}

#[test]
fn query_moves_to_a_node_that_knows_it() {
    with_hosts(1, async |world, hosts| {
        let store = start(world, hosts, UNKNOWN_QUERY).await?.of_any_node;
        assert_eq!(store.query("machine", Bytes::new()).await, Ok("served".into()));
        Ok(())
    });
}

#[test]
fn overloaded_store_is_reported_as_busy() {
    with_hosts(1, async |world, hosts| {
        let clients = start(world, hosts, BUSY).await?;
        let result = clients.of_any_node.apply("machine", Bytes::new()).await;
        assert_eq!(result, Err(StoreError::Busy));
        Ok(())
    });
}

#[test]
fn caller_gets_a_known_error_with_its_type_and_any_other_as_text() {
    let unlisted = "any other error [code: indeterminate]";
    for (sent, known) in [(STORAGE_FULL, Some(StoreError::StorageFull)), (unlisted, None)] {
        with_hosts(1, async |world, hosts| {
            let clients = start(world, hosts, sent).await?;
            let written = clients.of_failing_node.apply("machine", Bytes::new()).await;
            assert_eq!(written, Err(known.clone().unwrap_or(StoreError::Unknown)));
            let result = clients.of_failing_node.query("machine", Bytes::new()).await;
            let as_text = RequestError::Remote { to: clients.failing_node, text: sent.into() };
            assert_eq!(result, Err(known.clone().unwrap_or(StoreError::Request(as_text.into()))));
            Ok(())
        });
    }
}

#[test]
fn node_that_needs_an_upgrade_is_identified() {
    for (text, named) in [(NOT_YET, NodeId::new(255)), (UNKNOWN_QUERY, None)] {
        with_hosts(1, async |world, hosts| {
            let clients = start(world, hosts, text).await?;
            let result = call_machine(&clients.of_failing_node, "machine", Effect::Read, Bytes::new()).await;
            assert_eq!(result, Err(StoreError::NotYet { node: named.unwrap_or(clients.failing_node) }));
            Ok(())
        });
    }
}
