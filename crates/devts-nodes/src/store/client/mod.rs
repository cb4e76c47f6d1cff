//! `StoreHandle`: reads and writes from any task, through whichever node leads.

pub(crate) mod machine;

use crate::limits::{KEY_MAX, VALUE_MAX};
use crate::store::api::node::{Change, Store};
use crate::store::error::StoreError;
use crate::store::lease::acquire::LeaseBuilder;
use crate::store::machine::Machine;
use crate::store::raft::message::{Answer, Ask, Propose, Reach, Refused};
use crate::store::storage::map::{Only, Outcome, Part, Versioned, Write};
use bytes::Bytes;
use devts::{Context, Fed, Feed, NodeHandle, NodeId, RequestError};
use futures_util::future::{Either, select};
use std::future::{Future, IntoFuture};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

/// The time until a call gives up, unless another one is set.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a refused call is tried again.
pub(crate) const RETRY: Duration = Duration::from_millis(50);
/// The time after which a reader looks at the map again.
const REACH: Duration = Duration::from_secs(1);

/// The id of a write that another node gets, and the answer as this node sees it.
type Sent = (u64, Feed<Answer>);

/// The way of a call to the leader.
struct Route {
    leader: NodeId,
    /// For a write through another node.
    sent: Option<Sent>,
    /// While a call of a user waits for another node, it counts there.
    permit: Option<Arc<()>>,
}

impl Route {
    /// For a read, or a write to this part of the map. Leases do not wait for calls of users.
    fn to<M: Machine>(
        leader: NodeId,
        written: Option<Part>,
        store: &mut Store<M>,
        cx: &mut Context<Store<M>>,
    ) -> Result<Route, Refused> {
        if leader == cx.id() {
            return Ok(Route { leader, sent: None, permit: None });
        }
        let permit = match written {
            Some(Part::Leases) => None,
            _ => Some(store.permit().ok_or(Refused::Busy)?),
        };
        let id = cx.random();
        let sent = written.map(|_| (id, store.writers.sent(id)));
        Ok(Route { leader, sent, permit })
    }
}

/// A handle to a [`Store`] node, for use from any task. Cheap to clone. See the [module](super).
#[derive(Debug)]
pub struct StoreHandle<M: Machine = ()> {
    node: NodeHandle<Store<M>>,
    /// The time until a call gives up.
    pub(crate) time: Duration,
}

impl<M: Machine> Clone for StoreHandle<M> {
    fn clone(&self) -> StoreHandle<M> {
        StoreHandle { node: self.node.clone(), time: self.time }
    }
}

impl<M: Machine> From<NodeHandle<Store<M>>> for StoreHandle<M> {
    fn from(node: NodeHandle<Store<M>>) -> StoreHandle<M> {
        StoreHandle { node, time: TIMEOUT }
    }
}

impl<M: Machine> StoreHandle<M> {
    /// The handle of the node itself: to see the members, and to stop it.
    pub fn node(&self) -> &NodeHandle<Store<M>> {
        &self.node
    }

    /// Sets the time until a call gives up.
    pub(crate) fn within(mut self, time: Duration) -> StoreHandle<M> {
        self.time = time;
        self
    }

    /// Sets a key. Await it. Once it returns the new version, a majority of the disks has the value.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn put(&self, key: impl Into<String>, value: impl AsRef<[u8]>) -> Put<M> {
        let value = Some(Bytes::copy_from_slice(value.as_ref()));
        Put { store: self.clone(), write: Write { key: key.into(), value, only: Only::Always } }
    }

    /// Deletes a key. Await it.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn delete(&self, key: impl Into<String>) -> Put<M> {
        Put { store: self.clone(), write: Write { key: key.into(), value: None, only: Only::Always } }
    }

    /// The newest value of a key.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn get(&self, key: &str) -> Result<Option<Versioned>, StoreError> {
        let key = key.to_owned();
        self.see(move |store| store.map_at(0).and_then(|map| map.get(&key)).cloned()).await
    }

    /// All keys that begin with `prefix` with their newest values, sorted by key.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Versioned)>, StoreError> {
        let prefix = prefix.to_owned();
        self.see(move |store| entries(store, &prefix)).await
    }

    /// The same as [`StoreHandle::scan`], and a stream of the later changes.
    ///
    /// A node that was away for long gets the map instead of each change. Then the stream has [`Fed::Lagged`](crate::Fed::Lagged), with 1 because
    /// nobody knows the number, and the newest value of each key that has changed.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn watch(&self, prefix: &str) -> Result<(Vec<(String, Versioned)>, Feed<Change>), StoreError> {
        let prefix = prefix.to_owned();
        self.see(move |store| (entries(store, &prefix), store.watchers.add(prefix))).await
    }

    /// A lease: at most one node of the cluster has it.
    pub fn lease(&self, name: &str) -> LeaseBuilder<M> {
        LeaseBuilder::new(self.clone(), name)
    }

    /// Reads on this node, once its map has all that was acknowledged before the call.
    pub(crate) async fn see<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Store<M>) -> T + Send + 'static,
    {
        let end = self.node.now() + self.time;
        match self.ask(Ask::Read, end).await? {
            Answer::Read(index) => self.see_at(index, end, read).await,
            _ => Err(StoreError::NoMajority),
        }
    }

    /// Reads on this node, once it has the entries up to this index.
    pub(crate) async fn see_at<T, F>(&self, index: u64, end: Duration, mut read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Store<M>) -> T + Send + 'static,
    {
        loop {
            let at = move |store: &mut Store<M>, _: &mut Context<Store<M>>| match store.map_at(index) {
                Some(_) => Ok(read(store)),
                None => Err(read),
            };
            read = match self.node.with(at).await? {
                Ok(found) => return Ok(found),
                Err(read) => read,
            };
            if self.node.now() >= end {
                let is_full = self.node.with(|store, _| store.journal.is_full()).await?;
                return Err(if is_full { StoreError::StorageFull } else { StoreError::NoMajority });
            }
            // The answer may be lost while the disk fails.
            match self.node.request(self.node.id(), Reach(index)).timeout(REACH).await {
                Ok(()) => {}
                Err(RequestError::Stopped) => return Err(StoreError::Stopped),
                Err(_) => self.node.sleep(RETRY).await,
            }
        }
    }

    /// Writes within this time, and returns the version.
    pub(crate) async fn write(&self, write: Write, time: Duration) -> Result<u64, StoreError> {
        match self.ask(Ask::Write(write), self.node.now() + time).await? {
            Answer::Wrote(Outcome::Done(version)) => Ok(version),
            Answer::Wrote(Outcome::Changed(now)) => Err(StoreError::Changed { now }),
            Answer::Read(_) | Answer::Refused(_) => Err(StoreError::Unknown),
        }
    }

    /// Asks the leader. Tries again while it is certain that nothing has happened.
    pub(crate) async fn ask(&self, ask: Ask, end: Duration) -> Result<Answer, StoreError> {
        let mut refused = StoreError::NoMajority;
        let written = match &ask {
            Ask::Write(write) => Some(Part::of(&write.key)),
            Ask::Read => None,
        };
        loop {
            let find = move |store: &mut Store<M>, cx: &mut Context<Store<M>>| {
                store.leader(cx.id()).map(|leader| Route::to(leader, written, store, cx))
            };
            let found = self.node.with(find).await?;
            let left = end.saturating_sub(self.node.now());
            if left.is_zero() {
                return Err(refused); // a request without time would fail, and hide the reason
            }
            if let Some(route) = found {
                let answer = match route {
                    Ok(route) => self.ask_leader(route, &ask, left).await?,
                    Err(refused) => Answer::Refused(refused),
                };
                match answer {
                    Answer::Refused(Refused::Full) => return Err(StoreError::Full),
                    Answer::Refused(why) => refused = StoreError::of(why),
                    answer => return Ok(answer),
                }
            }
            self.node.sleep(RETRY).await;
        }
    }

    /// Writes through another node, which may fail before it answers. Then this node sees in its own log what has become of the write.
    async fn propose(
        &self,
        leader: NodeId,
        write: &Write,
        (id, mut outcome): Sent,
        left: Duration,
    ) -> Result<Answer, RequestError> {
        let end = self.node.now() + left;
        let answer = self.node.request(leader, Propose { write: write.clone(), id }).timeout(left);
        let mut outcome = pin!(outcome.next());
        let error = match select(outcome.as_mut(), answer).await {
            Either::Left((Some(Fed::Item(answer)), _)) => return Ok(answer),
            Either::Left((_, answer)) => return answer.await,
            Either::Right((Err(error), _)) if error.may_have_run() => error,
            Either::Right((answer, _)) => return answer,
        };
        _ = self.node.with(move |store, _| store.writers.lost(id)).await;
        match select(outcome, pin!(self.node.sleep(end.saturating_sub(self.node.now())))).await {
            Either::Left((Some(Fed::Item(answer)), _)) => Ok(answer),
            _ => Err(error),
        }
    }

    async fn ask_leader(&self, route: Route, ask: &Ask, left: Duration) -> Result<Answer, StoreError> {
        let Route { leader, sent, permit: _permit } = route;
        let mut answer = match (ask, sent) {
            (Ask::Write(write), Some(sent)) => self.propose(leader, write, sent, left).await,
            _ => self.node.request(leader, ask.clone()).timeout(left).await,
        };
        if let Err(RequestError::NoHandler { .. }) = answer {
            answer = self.node.request(leader, ask.clone()).timeout(left).await; // an earlier release leads
        }
        match answer {
            Ok(answer) => Ok(answer),
            Err(RequestError::Stopped) => Err(StoreError::Stopped),
            Err(RequestError::Busy { .. } | RequestError::Full { .. }) => Ok(Answer::Refused(Refused::Busy)),
            // A read can be repeated always.
            Err(error) if !error.may_have_run() || matches!(ask, Ask::Read) => {
                Ok(Answer::Refused(Refused::NotLeader))
            }
            Err(_) => Err(StoreError::Unknown),
        }
    }
}

/// All but the leases.
fn entries<M: Machine>(store: &Store<M>, prefix: &str) -> Vec<(String, Versioned)> {
    let entries = store
        .map_at(0)
        .into_iter()
        .flat_map(|map| map.scan(prefix))
        .filter(|(key, _)| Part::of(key) == Part::Users);
    entries.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// A write that happens once it is awaited.
#[must_use = "a write does nothing until it is awaited"]
#[derive(Clone, Debug)]
pub struct Put<M: Machine = ()> {
    store: StoreHandle<M>,
    write: Write,
}

impl<M: Machine> Put<M> {
    /// Writes only if the key has this [version](Versioned::version). 0: only if it has no value.
    pub fn if_version(mut self, version: u64) -> Put<M> {
        self.write.only = Only::Version(version);
        self
    }

    fn check(&self) -> Result<(), StoreError> {
        let value = self.write.value.as_ref().map_or(0, Bytes::len);
        let text = match &self.write.key {
            key if key.starts_with('\0') => "a key cannot begin with the character 0",
            key if key.len() > KEY_MAX => "a key has at most 1 KiB",
            _ if value > VALUE_MAX => "a value has at most 1 MiB",
            _ => return Ok(()),
        };
        Err(StoreError::Invalid { text })
    }
}

impl<M: Machine> IntoFuture for Put<M> {
    type Output = Result<u64, StoreError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            self.check()?;
            self.store.write(self.write, self.store.time).await
        })
    }
}
