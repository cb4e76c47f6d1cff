//! `Check`: a test in the simulator verifies that a machine is linearizable. The log is the order to verify, so it needs no search.

use super::erased::{AnyMachine, AnyReply, downcast_state};
use super::format::decode;
use super::{At, Machine};
use crate::hash::{hash_bytes, hash_words};
use crate::store::error::StoreError;
use devts::Cbor;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Verifies what the nodes of a simulated cluster do. All of them share it: clones have the same record.
///
/// - Each node has the same state and reply after each command, also after a restart. So has a fresh machine.
/// - Each command happens once, or not at all if its error says so.
/// - A command or a read that begins after the end of another one comes after that.
///
/// ```
/// use devts::sim::{Faults, Sim, seeds};
/// use devts_nodes::store::{Check, Machine, Store};
///
/// fn is_linearizable<M: Machine>(sim: &mut Sim<Store<M>>) {
///     let check = Check::<M>::default();
///     let seen = check.clone();
///     sim.joining(3, move |place| {
///         let disk = place.runtime().disk("store".as_ref()).expect("a simulated disk can be opened");
///         devts::join(place.seeds(), Store::on(disk).machine::<M>().check(&seen)).expect(3)
///     });
///     sim.faults(Faults::all());
///     sim.always("the machine is linearizable", move || check.verdict());
/// }
/// ```
#[derive(Debug, Default)]
pub struct Check<M: Machine>(Arc<Mutex<Record<M>>>);

#[derive(Debug, Default)]
struct Record<M> {
    /// Applies each command as the first node does.
    model: M,
    /// A hash of the state and the reply after each command, by its index.
    results: BTreeMap<u64, u64>,
    /// The last index that a caller knew when a call began.
    began: BTreeMap<u64, u64>,
    /// The index of each command that has happened.
    happened: BTreeMap<u64, u64>,
    /// The calls with an error after which nothing has happened.
    denied: BTreeSet<u64>,
    /// The greatest index that a caller knows of.
    known: u64,
    wrong: Option<String>,
}

impl<M: Machine> Clone for Check<M> {
    fn clone(&self) -> Check<M> {
        Check(self.0.clone())
    }
}

impl<M: Machine> Record<M> {
    fn verify(&mut self, holds: bool, text: impl FnOnce() -> String) {
        if !holds {
            self.wrong.get_or_insert_with(text);
        }
    }
}

impl<M: Machine> Check<M> {
    /// The first mistake, if there was one.
    ///
    /// # Errors
    /// Its text.
    pub fn verdict(&self) -> Result<(), String> {
        self.lock().wrong.clone().map_or(Ok(()), Err)
    }

    fn lock(&self) -> MutexGuard<'_, Record<M>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The observations that a node reports to a [`Check`].
pub(crate) trait Verifier: Send + Sync {
    /// The node has detected a violation itself.
    fn fail(&self, text: &str);
    /// The highest log index that any caller has seen.
    fn known(&self) -> u64;
    /// A caller submits the command with this id.
    fn begins(&self, id: u64);
    /// The node has applied a command.
    fn applied(&self, id: u64, at: &At, command: &[u8], state: &dyn AnyMachine, reply: &dyn AnyReply);
    /// A caller has received its reply, or this error.
    fn ended(&self, id: u64, error: Option<&StoreError>);
    /// A read that started when `known` was the highest index seen has observed the state at `index`.
    fn read(&self, known: u64, index: u64);
}

impl<M: Machine> Verifier for Check<M> {
    fn fail(&self, text: &str) {
        self.lock().verify(false, || text.into());
    }

    fn known(&self) -> u64 {
        self.lock().known
    }

    fn begins(&self, id: u64) {
        let mut record = self.lock();
        let known = record.known;
        record.began.insert(id, known);
    }

    fn applied(&self, id: u64, at: &At, command: &[u8], state: &dyn AnyMachine, reply: &dyn AnyReply) {
        let (index, mut record) = (at.index, self.lock());
        let result = result(downcast_state::<M>(state), reply);
        if !record.results.contains_key(&index) {
            let Ok(command) = decode::<M::Command>(command) else { return };
            let reply = record.model.apply(command, &mut at.clone());
            let expected = self::result(&record.model, &reply);
            record.results.insert(index, expected);
            let (began, earlier) = (record.began.get(&id).copied(), record.happened.insert(id, index));
            record.verify(earlier.is_none(), || format!("command {index} is the same as {earlier:?}"));
            record
                .verify(began < Some(index), || format!("command {index} began after the end of {began:?}"));
            let is_denied = record.denied.contains(&id);
            record
                .verify(!is_denied, || format!("command {index} has happened after an error that denies it"));
        }
        let is_same = record.results[&index] == result;
        record.verify(is_same, || format!("two nodes differ after command {index}: {reply:?}"));
    }

    fn ended(&self, id: u64, error: Option<&StoreError>) {
        let mut record = self.lock();
        let index = record.happened.get(&id).copied();
        match error {
            None => record.known = record.known.max(index.unwrap_or_default()),
            Some(StoreError::Unknown | StoreError::Stopped) => {}
            Some(error) => {
                record.denied.insert(id);
                record.verify(index.is_none(), || {
                    format!("command {index:?} has happened, and its caller got: {error}")
                });
            }
        }
    }

    fn read(&self, known: u64, index: u64) {
        let mut record = self.lock();
        record.known = record.known.max(index);
        record.verify(known <= index, || format!("a read at {index} began after the end of {known}"));
    }
}

fn result<M: Machine>(state: &M, reply: &dyn AnyReply) -> u64 {
    let state = postcard::to_allocvec(&Cbor(state)).unwrap_or_default();
    hash_words(&[hash_bytes(&state), hash_bytes(format!("{reply:?}").as_bytes())])
}
