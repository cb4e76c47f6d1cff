//! Starts the node of a workload, and makes its calls.

use super::disk::SlowDisk;
use super::engines::{SlowEngine, SlowHandler, SlowMachine, Work, work};
use super::link::SlowLink;
use crate::Result;
use crate::place::Place;
use crate::stress::cluster::VOTERS;
use crate::stress::protocol::{Caller, Outcome, Role, Workload};
use crate::stress::{SECOND, random_below};
use devts::errors::RequestError;
use devts::{Builder, Node, NodeHandle, NodeId, Process};
use devts_nodes::store::{OnDisk, Store, StoreError, StoreHandle, status};
use devts_rt::Runtime;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub(super) enum Service {
    DiskMachine(StoreHandle<OnDisk<SlowEngine>>),
    Machine(StoreHandle<SlowMachine>),
    Read(StoreHandle<SlowMachine>),
    Request(NodeHandle<SlowHandler>),
}

impl Service {
    pub(super) async fn start(
        process: &Process,
        workload: Workload,
        place: &Place,
        runtime: &Arc<dyn Runtime>,
    ) -> Result<Service> {
        let store = Store::on(Arc::new(SlowDisk(runtime.disk(&place.directory)?)));
        Ok(match workload {
            Workload::DiskMachine => {
                let node = process.join(store.disk_machine(SlowEngine::default()));
                Service::DiskMachine(configure(node, place, runtime)?.await?.into())
            }
            Workload::Machine => {
                let node = process.join(store.machine::<SlowMachine>());
                Service::Machine(configure(node, place, runtime)?.await?.into())
            }
            Workload::Read => {
                let node = process.join(store.machine::<SlowMachine>());
                Service::Read(configure(node, place, runtime)?.await?.into())
            }
            Workload::Request => {
                Service::Request(configure(process.join(SlowHandler), place, runtime)?.await?)
            }
        })
    }

    /// Makes a call, with the backoff of the recipe "Retrying a command".
    pub(super) async fn call(&self, caller: Caller) -> Outcome {
        let mut backoff = Duration::from_millis(250 + random_below(250));
        let mut outcome = self.attempt(caller).await;
        for _ in 1..caller.attempts {
            if outcome == Outcome::Served {
                break;
            }
            sleep(backoff).await;
            backoff *= 2;
            let latest = self.attempt(caller).await;
            // A refusal does not rule out that an earlier attempt has taken effect.
            if latest == Outcome::Served || outcome != Outcome::Unknown {
                outcome = latest;
            }
        }
        outcome
    }

    async fn attempt(&self, caller: Caller) -> Outcome {
        let command = "x".repeat(caller.command_bytes);
        match self {
            Service::DiskMachine(store) => store_outcome(store.apply(command).await),
            Service::Machine(store) => store_outcome(store.apply(command).await),
            Service::Read(store) => store_outcome(store.read(|_| work(1)).await),
            Service::Request(node) => match node.request(next_in_ring(node), Work(command)).await {
                Ok(_) => Outcome::Served,
                Err(RequestError::Busy { .. }) => Outcome::Busy,
                Err(RequestError::Timeout { .. }) => Outcome::Unknown,
                Err(_) => Outcome::OtherError,
            },
        }
    }

    /// Retries until this replica leads. Only the scenarios with a disk machine choose their leader.
    pub(super) async fn take_leadership(&self) {
        let Service::DiskMachine(store) = self else { return };
        while store.take_leadership().await.is_err() {
            sleep(SECOND).await;
        }
    }

    pub(super) fn leads(&self) -> bool {
        let leader = match self {
            Service::DiskMachine(store) => store.leader(),
            Service::Machine(store) | Service::Read(store) => store.leader(),
            Service::Request(_) => None,
        };
        leader.is_some_and(|leader| leader.is_local)
    }

    pub(super) async fn role(&self) -> Option<Role> {
        let node: &devts::Cluster = match self {
            Service::DiskMachine(store) => store.node(),
            Service::Machine(store) | Service::Read(store) => store.node(),
            Service::Request(_) => return None,
        };
        let (_, status) = status(node).await.into_iter().find(|(id, _)| *id == node.id())?;
        status.ok().map(|status| Role { term: status.term, votes: status.votes })
    }
}

fn configure<N: Node>(node: Builder<N>, place: &Place, runtime: &Arc<dyn Runtime>) -> Result<Builder<N>> {
    let node = node.expect(VOTERS).bind(&*place.bound.to_string());
    if place.advertised == place.bound {
        return Ok(node);
    }
    let link = SlowLink::new(runtime.transport(), place.advertised, place.bound)?;
    Ok(node.advertise(place.advertised).transport(link))
}

/// Returns the member with the next higher id, or else the lowest, so that all get the same load.
fn next_in_ring(node: &devts::Cluster) -> NodeId {
    let view = node.view();
    view.iter().map(|member| member.id).min_by_key(|id| (*id <= node.id(), *id)).unwrap_or(node.id())
}

fn store_outcome(result: Result<(), StoreError>) -> Outcome {
    match result {
        Ok(()) => Outcome::Served,
        Err(StoreError::Busy) => Outcome::Busy,
        Err(StoreError::Unknown) => Outcome::Unknown,
        Err(_) => Outcome::OtherError,
    }
}
