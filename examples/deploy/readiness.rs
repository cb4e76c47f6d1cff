//! `Process::ready`, with an exception for a rolling upgrade that adds the store to a running service.
//!
//! A new store needs all expected instances, but the supervisor replaces the next instance only when this one
//! is ready. If your service has had its store from the start, call `process.ready()` and omit this file.

use devts::process::NotReady;
use devts::{Cluster, Node, NodeHandle, Process};
use devts_nodes::Kv;
use devts_nodes::store::Store;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Starting,
    /// All expected instances have been present, some without a store. The exception then also applies while
    /// an instance restarts. Otherwise, replacing the last one would make all the others unready.
    Upgrading,
    /// The store has worked, so a missing instance is a failure and no longer a step of the upgrade.
    Running,
}

#[derive(Clone)]
pub(crate) struct Readiness {
    process: Process,
    kv: NodeHandle<Kv>,
    phase: Arc<Mutex<Phase>>,
}

impl Readiness {
    /// Spawns a task that follows the upgrade, so that the phase does not depend on when probes arrive.
    pub(crate) fn watch(process: Process, kv: NodeHandle<Kv>) -> Readiness {
        let readiness = Readiness { process, kv, phase: Arc::new(Mutex::new(Phase::Starting)) };
        let watched = readiness.clone();
        tokio::spawn(async move {
            while watched.advance(watched.process.ready().is_ok()) != Phase::Running {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        readiness
    }

    /// Returns the body of a successful `/ready` response, or the reason why this instance cannot serve.
    pub(crate) fn check(&self) -> Result<String, NotReady> {
        let ready = self.process.ready();
        let phase = self.advance(ready.is_ok());
        let Err(reason) = ready else { return Ok("ready\n".into()) };
        // The second condition covers a rollback, in which the store loses its quorum for good.
        let is_upgrading = phase == Phase::Upgrading || is_partly_upgraded(&self.kv);
        if is_upgrading && reason.kind() == Some(store_kind()) {
            return Ok(format!("ready for an upgrade, although {reason}\n"));
        }
        Err(reason)
    }

    fn advance(&self, is_ready: bool) -> Phase {
        let mut phase = self.phase.lock().expect("nothing panics with this lock");
        if is_ready {
            *phase = Phase::Running;
        } else if *phase == Phase::Starting && is_partly_upgraded(&self.kv) {
            *phase = Phase::Upgrading;
        }
        *phase
    }
}

/// Returns whether all expected instances are present, and some of them run without a store.
fn is_partly_upgraded(cluster: &Cluster) -> bool {
    let view = cluster.view();
    let instances = view.instances().len();
    let stores = view.iter().filter(|member| member.kind == store_kind()).count();
    instances >= cluster.expected() && stores < instances
}

fn store_kind() -> &'static str {
    <Store as Node>::kind()
}
