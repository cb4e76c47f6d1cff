//! A state machine of either kind whose events form a chain, so that a subscriber notices a missing one.

use devts::rt::Runtime;
use devts::sim::{self, Shared};
use devts::{Bytes, Event, Feed, Process, Result};
use devts_store::{Announced, At, DiskMachine, Machine, OnDisk, Snapshot, Store, StoreError, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};

/// The key for which creating the event panics.
pub(super) const PANICS: &str = "panics";
/// The key for which cloning the event panics.
pub(super) const CLONE_PANICS: &str = "clone panics";

/// Announces one [`Link`] for each key.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Append {
    keys: Vec<String>,
    padding: Bytes,
    /// The size of each event, which the command itself does not carry.
    event_bytes: usize,
}

impl Append {
    pub(super) fn to(keys: &[&str]) -> Append {
        Append { keys: keys.iter().map(|key| key.to_string()).collect(), ..Append::default() }
    }

    pub(super) fn padded(self, bytes: usize) -> Append {
        Append { padding: vec![0; bytes].into(), ..self }
    }

    pub(super) fn with_events_of(self, event_bytes: usize) -> Append {
        Append { event_bytes, ..self }
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("chain.link")]
pub(super) struct Link {
    pub(super) key: String,
    /// The index of the command before this one.
    pub(super) previous: u64,
    content: Bytes,
}

impl Clone for Link {
    fn clone(&self) -> Link {
        assert_ne!(self.key, CLONE_PANICS, "a bug in `clone`");
        Link { key: self.key.clone(), previous: self.previous, content: self.content.clone() }
    }
}

pub(super) type Links = Feed<Announced<Link>>;

/// The index of the last command.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Chain(u64);

impl Chain {
    pub(super) fn last_command(&self) -> u64 {
        self.0
    }
}

impl Machine for Chain {
    const NAME: &'static str = "chain";
    type Command = Append;
    type Reply = u64;

    fn apply(&mut self, append: Append, at: &mut At) -> u64 {
        for key in &append.keys {
            at.announce(key, || {
                assert_ne!(key, PANICS, "a bug in the closure");
                Link { key: key.clone(), previous: self.0, content: vec![0; append.event_bytes].into() }
            });
        }
        self.0 = at.index();
        self.0
    }
}

#[derive(Clone, Default)]
pub(super) struct Contents {
    chain: Chain,
    position: Option<Vec<u8>>,
}

/// The same machine with files, which are in memory.
#[derive(Clone, Default)]
pub(super) struct Files {
    current: Shared<Contents>,
    durable: Shared<Contents>,
    /// Makes `apply` fail after it has announced its events.
    pub(super) is_full: Shared<bool>,
}

impl Files {
    pub(super) fn after_power_loss(&self) -> Files {
        let contents = || Shared::new(self.durable.get());
        Files { current: contents(), durable: contents(), is_full: Shared::default() }
    }
}

impl DiskMachine for Files {
    const NAME: &'static str = "chain";
    const LOG_BYTES: u64 = 4 << 10;
    type Command = Append;
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.current.get().position)
    }

    fn apply(&mut self, batch: Vec<(Append, At)>, position: &[u8]) -> Result<Vec<u64>> {
        let mut chain = self.current.get().chain;
        let replies = batch.into_iter().map(|(append, mut at)| chain.apply(append, &mut at)).collect();
        if self.is_full.get() {
            return Err(io::Error::from(ErrorKind::StorageFull).into());
        }
        self.current.set(Contents { chain, position: Some(position.into()) });
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        self.durable.set(self.current.get());
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let last = self.current.get().chain.0;
        Ok(Snapshot::new((last > 0).then(|| Ok(last.to_string().into())).into_iter()))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let mut chain = Chain::default();
        for record in snapshot {
            chain = Chain(String::from_utf8(record?)?.parse()?);
        }
        self.current.set(Contents { chain, position: Some(position.into()) });
        self.sync()
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

/// `Chain` or `OnDisk<Files>`.
pub(super) trait Kind: Machine<Command = Append, Reply = u64> {
    /// The padding of a command, of which six are more than a node retains for an absent follower.
    const PADDING: usize;
    fn add_to(store: Store, files: Files) -> Store<Self>;
    fn last(&self, files: &Files) -> u64;
}

impl Kind for Chain {
    const PADDING: usize = 1_000_000;

    fn add_to(store: Store, _: Files) -> Store<Chain> {
        store.machine()
    }

    fn last(&self, _: &Files) -> u64 {
        self.0
    }
}

impl Kind for OnDisk<Files> {
    const PADDING: usize = 100_000;

    fn add_to(store: Store, files: Files) -> Store<OnDisk<Files>> {
        store.disk_machine(files)
    }

    fn last(&self, files: &Files) -> u64 {
        files.current.get().chain.0
    }
}

pub(super) struct Instance<K: Kind> {
    pub(super) store: StoreHandle<K>,
    pub(super) process: Process,
    pub(super) files: Files,
}

impl<K: Kind> Clone for Instance<K> {
    fn clone(&self) -> Instance<K> {
        Instance { store: self.store.clone(), process: self.process.clone(), files: self.files.clone() }
    }
}

impl<K: Kind> Instance<K> {
    pub(super) async fn start(host: &sim::Machine, files: Files) -> Result<Instance<K>> {
        let store = K::add_to(Store::on(Runtime::disk(host, "store".as_ref())?), files.clone());
        let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(host.clone());
        Ok(Instance { store: process.join(store).bind(4000).expect(3).await?.into(), process, files })
    }

    pub(super) async fn start_three(hosts: &[sim::Machine]) -> Result<Vec<Instance<K>>> {
        try_join_all(hosts[..3].iter().map(|host| Instance::start(host, Files::default()))).await
    }

    /// Also returns the index of the last command before the feed.
    pub(super) async fn subscribe(&self, prefix: &str) -> std::result::Result<(u64, Links), StoreError> {
        let files = self.files.clone();
        self.store.subscribe(prefix, move |state| state.last(&files)).await
    }
}
