//! Commands and reads of a machine, from any task.

use super::{RETRY, StoreHandle};
use crate::feed::Listeners;
use crate::limits::VALUE_MAX;
use crate::store::api::node::Store;
use crate::store::error::StoreError;
use crate::store::machine::Machine;
use crate::store::machine::callers::Ending;
use crate::store::machine::check::Check;
use crate::store::machine::format::{Sent, catch, encode, encode_checked};
use crate::store::server::machine::polling::Knows;
use crate::store::storage::map::Map;
use bytes::Bytes;
use devts::__private::warn;
use devts::{Context, Feed, NodeId};
use futures_util::future::join_all;
use std::time::Duration;

/// So many values of an observer that reads slowly are kept.
const OBSERVED: usize = 16;
/// For so long a caller waits for an answer of nodes that may not know its command, before it asks again.
const PATIENCE: Duration = Duration::from_millis(500);

/// The command of a caller.
#[derive(Clone)]
struct Call {
    command: Bytes,
    makes_room: bool,
    /// Whether the caller has found that all members know it.
    is_known: bool,
    /// When its time is up.
    end: Duration,
}

/// The decision of a node about a call.
enum Admission<M: Machine> {
    Taken {
        id: u64,
        ending: Ending<M::Reply>,
        check: Option<Check<M>>,
    },
    /// It may take it soon. Else this is the error.
    Later(StoreError),
    /// A majority is missing, or members may not know the command.
    Unsure,
}

impl<M: Machine> Store<M> {
    fn begin_call(&mut self, call: Call, cx: &mut Context<Store<M>>) -> Result<Admission<M>, StoreError> {
        if self.journal.is_full() {
            return Err(StoreError::StorageFull); // this node could not tell what becomes of the command
        }
        if let Some(Map { machine, .. }) = self.map_at(0).filter(|_| !call.makes_room)
            && let Some(refusal) = self.machine.compaction.refusal::<M>(machine)
        {
            // The last commands may have made room.
            return if self.machine.compaction.is_current(machine) {
                Err(refusal)
            } else {
                Ok(Admission::Later(refusal))
            };
        }
        if !self.machine.callers.has_room() {
            return Ok(Admission::Later(StoreError::Busy));
        }
        if !(call.is_known || self.sees_majority() && self.strangers().is_empty()) {
            return Ok(Admission::Unsure);
        }
        let clocks = &self.machine.clocks;
        let has_clock = |disk| disk == self.me || clocks.has_heard(disk);
        if !self.replica.as_ref().is_some_and(|replica| replica.is_majority(has_clock)) {
            return Ok(Admission::Later(StoreError::NoMajority));
        }
        let time = clocks.median(cx.wall(), cx.now());
        let (id, check) = (cx.random(), self.machine.check.clone());
        check.iter().for_each(|check| check.begins(id));
        let sent = Sent::Command { id, time, command: call.command };
        let ending =
            self.machine.callers.add(id, encode(&sent).expect("numbers and bytes can be encoded"), call.end);
        self.advance(cx);
        Ok(Admission::Taken { id, ending, check })
    }

    /// The error of a call that has waited in vain for these nodes to say whether they know its command.
    fn blame_silence(&self, silent: &[NodeId]) -> StoreError {
        let responds =
            |disk| disk == self.me || self.members.node(disk).is_some_and(|node| !silent.contains(&node));
        match silent.first() {
            Some(node) if self.replica.as_ref().is_some_and(|replica| replica.is_majority(responds)) => {
                StoreError::Unresponsive { node: *node }
            }
            _ => StoreError::NoMajority,
        }
    }

    /// Runs a closure that only reads the state. It cannot have changed anything, so a panic fails only its call.
    fn read_state<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, StoreError> {
        catch(|| read(self.machine.state())).map_err(|message| StoreError::Panicked { message })
    }
}

impl<M: Machine> StoreHandle<M> {
    /// Applies a command, once. When it returns the reply, a majority of the disks has the command.
    ///
    /// # Errors
    /// See [`StoreError`]. Only after `Unknown` and `Stopped` the command may have happened, or may still happen.
    pub async fn apply(&self, command: M::Command) -> Result<M::Reply, StoreError> {
        let (makes_room, end) = (M::makes_room(&command), self.node().now() + self.time);
        let mut call = Call { command: self.encode(command)?, makes_room, is_known: false, end };
        // A command that is sent later would hardly get its answer in time.
        let last = end - self.time / 4;
        loop {
            let again = call.clone();
            match self.node().with(move |store, cx| store.begin_call(again, cx)).await?? {
                Admission::Taken { id, ending, check } => {
                    let reply = ending.await.unwrap_or(Err(StoreError::Stopped));
                    check.iter().for_each(|check| check.ended(id, reply.as_ref().err()));
                    return reply;
                }
                Admission::Later(error) if self.node().now() >= last => return Err(error),
                Admission::Later(_) => self.node().sleep(RETRY).await,
                Admission::Unsure => {
                    self.until_known(&call.command, last).await?;
                    call.is_known = true;
                }
            }
        }
    }

    fn encode(&self, command: M::Command) -> Result<Bytes, StoreError> {
        match encode_checked(&command) {
            Ok(command) if command.len() <= VALUE_MAX => Ok(command),
            Ok(_) => Err(StoreError::Invalid { text: "a command has at most 1 MiB" }),
            Err(error) => {
                let text = format!("cannot encode a command of `{}`: {error}", M::NAME);
                warn(self.node(), module_path!(), "command", text);
                Err(StoreError::Invalid { text: "the command cannot be encoded: the log has the reason" })
            }
        }
    }

    /// Waits until a majority is there, and all members know the command. A node that meets an unknown one in the log stops.
    async fn until_known(&self, command: &Bytes, end: Duration) -> Result<(), StoreError> {
        loop {
            let look =
                |store: &mut Store<M>, _: &mut _| (store.permit(), store.sees_majority(), store.strangers());
            let (permit, has_majority, strangers) = self.node().with(look).await?;
            let Some(_permit) = permit else {
                if self.node().now() >= end {
                    return Err(StoreError::Busy);
                }
                self.node().sleep(RETRY).await;
                continue;
            };
            let ask = |node| self.node().request(node, Knows { command: command.clone() }).timeout(PATIENCE);
            let answers = join_all(strangers.iter().copied().map(ask)).await;
            let mut silent = Vec::new();
            for (node, knows) in strangers.into_iter().zip(answers) {
                match knows {
                    Ok(true) => {}
                    Ok(false) => return Err(StoreError::NotYet { node }),
                    Err(_) => silent.push(node),
                }
            }
            if has_majority && silent.is_empty() {
                return Ok(());
            }
            if self.node().now() >= end {
                return Err(self.node().with(move |store, _| store.blame_silence(&silent)).await?);
            }
            self.node().sleep(RETRY).await;
        }
    }

    /// Reads the state, with all commands that had ended before. The closure holds up the node, so keep it short.
    ///
    /// # Errors
    /// See [`StoreError`]. If the closure panics, this call returns [`StoreError::Panicked`] and the node keeps running.
    pub async fn read<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&M) -> T + Send + 'static,
    {
        let known = self.node().with(|store, _| store.machine.check.as_ref().map(Check::known)).await?;
        let read = move |store: &mut Store<M>| {
            if let (Some(check), Some(known)) = (&store.machine.check, known) {
                check.read(known, store.applied());
            }
            store.read_state(read)
        };
        self.see(read).await?
    }

    /// Reads the state as this node has it, without a message. It has each command of this node that has returned a reply, and may lack the last ones of
    /// others.
    ///
    /// # Errors
    /// `NoMajority` if this node has no state in time, as before the first start of the store. `Stopped` if it has stopped.
    /// `Panicked` if the closure panics.
    pub async fn read_local<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&M) -> T + Send + 'static,
    {
        self.see_here(|store| store.read_state(read)).await?
    }

    /// Follows a part of the state, as this node has it: its value now, and each later one that differs. If commands come fast, it skips some
    /// values, but not the last. `see` runs after each write, so keep it short.
    ///
    /// # Errors
    /// As [`StoreHandle::read_local`].
    pub async fn observe<T, F>(&self, see: F) -> Result<Feed<T>, StoreError>
    where
        T: Clone + PartialEq + Send + 'static,
        F: Fn(&M) -> T + Send + 'static,
    {
        let node = self.node().clone();
        let observe = move |store: &mut Store<M>| {
            let mut told = Listeners::new(OBSERVED);
            let feed = told.listen(String::new());
            let mut last = store.read_state(|state| {
                let first = see(state);
                told.tell("", &first, 1);
                first
            })?;
            let observer = move |state: &M| {
                let new = see(state);
                if new != last {
                    last = new;
                    told.tell("", &last, 1);
                }
                told.count() > 0
            };
            store.machine.follow(Box::new(observer), &node);
            Ok(feed)
        };
        self.see_here(observe).await?
    }

    /// Reads on this node, once its state is no earlier one than it has shown before. After an error of the disk it is, for a while.
    async fn see_here<T, F>(&self, see: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Store<M>) -> T + Send + 'static,
    {
        let end = self.node().now() + self.time;
        let shown = self.node().with(|store, _| store.machine.shown).await?;
        self.see_at(shown.max(1), end, see).await
    }
}
