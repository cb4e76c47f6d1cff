//! Erases the types of the machine under test, so that the rest of the kit is compiled only once.

use super::report::{Rule, contrast};
use crate::disk_machine::scan::Scan;
use crate::disk_machine::snapshot::Snapshot;
use crate::disk_machine::{DiskMachine, erased};
use crate::machine::At;
use crate::machine::digest::Digest;
use crate::machine::events::collector::{Collector, describe};
use crate::machine::format::encode;
use bytes::Bytes;
use devts::rt::Disk;
use devts::sim::host::Rng;
use devts::{Error, Result};
use std::any::Any;
use std::fmt::Debug;
use std::iter::zip;
use std::sync::Arc;

/// Opens the files of one instance. It must outlive the machine, because it may own a temporary directory.
pub(super) type Opener<D = Box<dyn Engine>> = Arc<dyn Fn(Arc<dyn Disk>) -> Result<D> + Send + Sync>;

type Generator = Box<dyn Fn(&mut Rng) -> Result<Bytes> + Send + Sync>;

/// The closures of the user.
pub(super) struct Subject {
    pub(super) new_instance: Box<dyn Fn() -> Result<Opener> + Send + Sync>,
    pub(super) command: Generator,
}

impl Subject {
    pub(super) fn new<D: DiskMachine, S: State>(
        new_instance: impl Fn() -> Result<Opener<D>> + Send + Sync + 'static,
        command: impl Fn(&mut Rng) -> D::Command + Send + Sync + 'static,
        state: impl Fn(&mut D) -> Result<S> + Send + Sync + 'static,
    ) -> Subject {
        let state = Arc::new(state);
        let new_instance = move || -> Result<Opener> {
            let open = new_instance()?;
            let state = state.clone();
            Ok(Arc::new(move |disk| Ok(Box::new(Typed { machine: open(disk)?, state: state.clone() }))))
        };
        Subject {
            new_instance: Box::new(new_instance),
            command: Box::new(move |rng| encode(&command(rng)).map_err(Error::msg)),
        }
    }
}

/// The whole state of a machine.
pub(super) trait State: Any + Debug + Send {
    fn difference(&self, expected: &dyn State) -> Option<String>;
}

impl<S: Any + Debug + Send + PartialEq> State for S {
    fn difference(&self, expected: &dyn State) -> Option<String> {
        let is_equal = (expected as &dyn Any).downcast_ref() == Some(self);
        (!is_equal).then(|| contrast(&format!("{self:?}"), &format!("{expected:?}")))
    }
}

/// A [`DiskMachine`] with encoded commands. Each reply is formatted together with the command's events.
pub(super) trait Engine: Send {
    fn applied(&mut self) -> Result<Option<Vec<u8>>>;
    fn apply(&mut self, batch: Vec<(Bytes, At)>, position: &[u8]) -> Result<Vec<String>>;
    fn sync(&mut self) -> Result;
    fn snapshot(&mut self) -> Result<Snapshot>;
    fn install(&mut self, records: Vec<Result<Vec<u8>>>, position: &[u8]) -> Result;
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>>;
    fn state(&mut self) -> Result<Box<dyn State>>;

    /// Returns what the replicas of a store would compare.
    fn digest(&mut self) -> Result<Option<(u32, Digest)>> {
        let sample = self.snapshot_to_compare()?.map(|pinned| Scan::new(pinned).finish());
        Ok(sample.transpose().map_err(Error::msg)?.map(|sample| (sample.tag, sample.digest)))
    }
}

struct Typed<D, F> {
    machine: D,
    state: Arc<F>,
}

impl<D: DiskMachine, S: State, F: Fn(&mut D) -> Result<S> + Send + Sync> Engine for Typed<D, F> {
    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        self.machine.applied()
    }

    fn apply(&mut self, batch: Vec<(Bytes, At)>, position: &[u8]) -> Result<Vec<String>> {
        let len = batch.len();
        let collectors = Vec::from_iter(batch.iter().map(|_| Collector::of_everything()));
        let mut commands = zip(&batch, &collectors)
            .map(|((command, at), collector)| (&command[..], at.clone().with_collector(Some(collector))));
        let replies = erased::AnyDiskMachine::apply(&mut self.machine, &mut commands, position)?;
        if replies.len() != len {
            return Err(Rule::REPLIES.broken(format!("{len} commands have {} replies", replies.len())));
        }
        zip(replies, &collectors)
            .map(|(reply, collector)| Ok(describe(&reply, &collector.take().map_err(Error::msg)?)))
            .collect()
    }

    fn sync(&mut self) -> Result {
        self.machine.sync()
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        self.machine.snapshot()
    }

    fn install(&mut self, records: Vec<Result<Vec<u8>>>, position: &[u8]) -> Result {
        self.machine.install(Snapshot::new(records.into_iter()), position)
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        self.machine.snapshot_to_compare()
    }

    fn state(&mut self) -> Result<Box<dyn State>> {
        Ok(Box::new((self.state)(&mut self.machine)?))
    }
}
