//! The settings, the progress and the result of a node's join.

use super::{Cause, Core};
use crate::error::line;
use crate::node_core::join_error::JoinError;
use crate::node_core::seed_fault::SeedFault;
use crate::sync::lock;
use crate::sync::oneshot::Sender;
use devts_proto::NodeId;
use devts_proto::sorted::SortedMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// Reports a result to the caller of `join`.
type Caller = Sender<Result<(), JoinError>>;

/// The settings that a node keeps after its start, and that the later nodes of its process inherit.
#[derive(Clone, Debug)]
pub(crate) struct ProcessSettings {
    pub(crate) may_vote: bool,
    pub(crate) zone: Option<String>,
    /// Whether a node that is not well acts on that, instead of only reporting it.
    pub(crate) enforces_health: bool,
    /// The ids of the commands to skip.
    pub(crate) skip: Vec<u64>,
    /// Whether the process was configured from variables, so that messages name them.
    pub(crate) has_variables: bool,
    /// If the process has founded its cluster at once: the time in which it would have waited for peers.
    pub(crate) skipped_wait: Option<Range<Duration>>,
}

#[derive(Debug)]
pub(crate) struct JoinState {
    pub(crate) settings: ProcessSettings,
    pub(crate) may_start_alone: bool,
    /// Whether the node id comes from the data directory, rather than from the settings or at random.
    pub(crate) is_id_stored: bool,
    /// For each seed address, why its last dial failed.
    pub(crate) seed_faults: Mutex<SortedMap<String, SeedFault>>,
    /// The other nodes that are waiting to found a cluster with this node.
    pub(crate) joiners: Mutex<Vec<SocketAddr>>,
    /// The address of another process with the same node id, while this node waits for it to stop.
    pub(crate) duplicate: Mutex<Option<SocketAddr>>,
    /// The member through which this node joined.
    pub(crate) joined_through: OnceLock<NodeId>,
    /// When the `joined` hook last restarted the join timeout.
    pub(crate) extended_at: Mutex<Option<Duration>>,
    /// Whether `join` has succeeded.
    pub(crate) has_joined: AtomicBool,
    pub(super) result: Mutex<Option<Caller>>,
    pub(super) dialled_back: Mutex<Option<Caller>>,
}

impl JoinState {
    pub(crate) fn new(
        settings: ProcessSettings,
        may_start_alone: bool,
        is_id_stored: bool,
        result: Caller,
        dialled_back: Caller,
    ) -> JoinState {
        JoinState {
            settings,
            may_start_alone,
            is_id_stored,
            seed_faults: Mutex::default(),
            joiners: Mutex::default(),
            duplicate: Mutex::new(None),
            joined_through: OnceLock::new(),
            extended_at: Mutex::new(None),
            has_joined: AtomicBool::new(false),
            result: Mutex::new(Some(result)),
            dialled_back: Mutex::new(Some(dialled_back)),
        }
    }
}

impl Core {
    /// Completes `join` with `result`. If `join` has returned early, an error stops the node instead.
    pub(crate) fn joined(&self, result: Result<(), JoinError>) {
        let caller = lock(&self.joining.result).take(); // release the lock before waking the caller
        match (caller, result) {
            (Some(caller), result) => caller.send(result),
            (None, Err(error)) if self.founding.has_joined_early.load(Relaxed) => {
                let text = line(&error);
                self.log_line(log::Level::Error, "devts::node", &text);
                self.stop(Cause::Failed(text));
            }
            (None, _) => {}
        }
    }

    /// Completes `join`, although the node is still waiting for its data.
    pub(crate) fn join_early(&self) {
        let caller = lock(&self.joining.result).take();
        if let Some(caller) = caller {
            self.founding.has_joined_early.store(true, Relaxed);
            caller.send(Ok(()));
        }
    }

    /// Reports to `join` whether a member was able to connect back to this node's advertised address. Later
    /// calls have no effect.
    pub(crate) fn dialled_back(&self, result: Result<(), JoinError>) {
        let caller = lock(&self.joining.dialled_back).take(); // release the lock before waking the caller
        if let Some(caller) = caller {
            caller.send(result);
        }
    }

    /// Returns why a seed address did not lead to a member.
    pub(crate) fn seed_fault(&self, seed: &str) -> Option<SeedFault> {
        let unresolved = self.lookups.failure(seed).map(SeedFault::Unresolved);
        unresolved.or_else(|| lock(&self.joining.seed_faults).get(seed).cloned())
    }

    /// Formats the seed addresses, each with its last fault if `shows` accepts that fault.
    pub(crate) fn seeds_with_faults<'a>(
        &self,
        seeds: impl Iterator<Item = &'a str>,
        shows: impl Fn(&SeedFault) -> bool,
    ) -> Vec<String> {
        let shown = |seed| self.seed_fault(seed).filter(&shows);
        seeds.map(|seed| shown(seed).map_or(seed.into(), |why| format!("{seed} ({why})"))).collect()
    }
}
