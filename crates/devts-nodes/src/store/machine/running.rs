//! The machine of a node: it applies what is committed, and shows the results to callers and observers.

use super::Machine;
use super::callers::Callers;
use super::check::Check;
use super::clock::Clocks;
use super::compaction::Compaction;
use super::format::guard;
use super::replay::{Done, Loaded};
use crate::hash::hash_bytes;
use crate::store::raft::replica::Applied;
use crate::store::server::apply::discard;
use crate::store::storage::encoded::Encoded;
use crate::store::storage::map::{Outcome, Part, Write};
use crate::store::storage::record::Position;
use devts::__private::{form, warn};
use devts::Cluster;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

/// Is called with each new state, and returns false once nobody follows it.
pub(crate) type Observer<M> = Box<dyn FnMut(&M) -> bool + Send>;

/// See the module.
pub(crate) struct Hosted<M: Machine> {
    pub(crate) running: Loaded<M>,
    /// Whether this node has seen two different states after the same command.
    pub(crate) has_diverged: bool,
    pub(crate) clocks: Clocks,
    /// How often another state has replaced it.
    pub(crate) restores: u64,
    pub(crate) compaction: Compaction,
    /// Whether a compaction runs, maybe of a state that was replaced since.
    pub(crate) compacts: bool,
    /// Hashes of the forms of commands and states.
    pub(crate) forms: [u64; 2],
    pub(crate) callers: Callers<M::Reply>,
    /// The mutex only keeps `Store` `Sync`.
    observers: Vec<Mutex<Observer<M>>>,
    /// Users of this node have seen the state with the entries up to this index.
    pub(crate) shown: u64,
    pub(crate) check: Option<Check<M>>,
}

impl<M: Machine> Default for Hosted<M> {
    fn default() -> Hosted<M> {
        let forms = if M::NAME.is_empty() { Default::default() } else { [form::<M::Command>(), form::<M>()] };
        Hosted {
            running: Loaded::default(),
            has_diverged: false,
            clocks: Clocks::default(),
            restores: 0,
            compaction: Compaction::default(),
            compacts: false,
            forms: forms.map(|text| hash_bytes(text.as_bytes())),
            callers: Callers::default(),
            observers: Vec::new(),
            shown: 0,
            check: None,
        }
    }
}

impl<M: Machine> fmt::Debug for Hosted<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(M::NAME)
    }
}

impl<M: Machine> Hosted<M> {
    pub(crate) fn state(&self) -> &M {
        &self.running.state
    }

    /// Handles the entry that the replica has applied, if it is a command. Fails if this program cannot.
    pub(crate) fn applied(
        &mut self,
        applied: &Applied,
        encoded: &Encoded,
        node: &Cluster,
    ) -> Result<(), String> {
        let Some((Write { key, value: Some(value), .. }, Outcome::Done(index))) = &applied.write else {
            return Ok(());
        };
        if Part::of(key) != Part::Machine {
            return Ok(());
        }
        let before = self.running.time;
        let Done { id, command, at, reply } = self.running.apply(*index, value)?;
        if let Some(check) = &self.check {
            check.applied((id, &at), &command, self.state(), &reply);
        }
        self.callers.end(id, Ok(reply));
        self.compaction.applied(before, &self.running, encoded, self.has_diverged, || node.now());
        Ok(())
    }

    /// Replaces the running state, from a snapshot or from the disk.
    pub(crate) fn restore(&mut self, loaded: Loaded<M>, node: &Cluster) {
        self.callers.skipped_entries();
        (self.restores, self.compaction) = (self.restores + 1, Compaction::default());
        discard(node, std::mem::replace(&mut self.running, loaded));
    }

    /// Looks after the callers. The replica has applied so much.
    pub(crate) fn tick(&mut self, applied: Position, now: Duration) {
        self.callers.tick(applied, now);
    }

    /// Shows the observers the state with the entries up to this index, unless they have seen a later one before the disk failed.
    pub(crate) fn show(&mut self, applied: u64, node: &Cluster) {
        if applied > self.shown {
            self.shown = applied;
            self.tell(node);
        }
    }

    /// Adds an observer, and forgets those that nobody follows.
    pub(crate) fn follow(&mut self, observer: Observer<M>, node: &Cluster) {
        self.tell(node);
        self.observers.push(Mutex::new(observer));
    }

    fn tell(&mut self, node: &Cluster) {
        self.observers.retain_mut(|sees| {
            let sees = sees.get_mut().expect("it is never locked");
            guard(|| Ok(sees(&self.running.state))).unwrap_or_else(|why| {
                let text = format!("an observer of `{}` gets no further values: {why}", M::NAME);
                warn(node, module_path!(), "observer", text);
                false
            })
        });
    }
}
