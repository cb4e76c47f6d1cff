//! The user's state machine: every node applies the same commands to it, in the order of the Raft log.
//!
//! Each node applies a command to its running state, and appends it to the encoded state in its map. So a
//! store with a state machine uses the same log, files and messages as one without.

mod base;
pub(crate) mod callers;
pub(crate) mod check;
pub(crate) mod clock;
pub(crate) mod compaction;
pub(crate) mod compactor;
pub(crate) mod digest;
pub(crate) mod envelope;
pub(crate) mod erased;
pub(crate) mod events;
pub(crate) mod field_set;
pub(crate) mod fields;
mod filter;
pub(crate) mod final_state;
pub(crate) mod format;
mod head;
pub(crate) mod loan;
pub(crate) mod lossless;
mod map_order;
pub(crate) mod observers;
mod occurrences;
pub(crate) mod replay;
mod round_trip;
pub(crate) mod running;
pub(crate) mod samples;
pub(crate) mod served;
mod state_codec;
pub(crate) mod state_thread;
mod state_writer;
pub(crate) mod stored_sample;
pub(crate) mod timers;
mod tokens;
pub(crate) mod vocabulary;

use crate::support::hash::{hash_bytes, hash_words};
use devts::Cluster;
use events::collector::Collector;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::any::TypeId;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use timers::{PendingTimers, Refusals};

/// A deterministic state machine that a store replicates with Raft.
///
/// Every node applies the same commands in the same order. Add it with
/// [`Store::machine`](crate::Store::machine), change it with [`StoreHandle::apply`], and query it with
/// [`StoreHandle::read`](super::StoreHandle::read). A command can also [announce events](At::announce), and
/// schedule later commands with [`At::timers`].
///
/// # Examples
///
/// ```
/// use devts_store::{At, Machine, Store, StoreHandle};
/// use serde::{Deserialize, Serialize};
/// use std::collections::BTreeMap;
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Bank(BTreeMap<String, i64>);
///
/// #[derive(Serialize, Deserialize)]
/// enum Order {
///     Pay { from: String, to: String, amount: i64 },
/// }
///
/// impl Machine for Bank {
///     const NAME: &'static str = "bank";
///     type Command = Order;
///     type Reply = i64;
///
///     fn apply(&mut self, Order::Pay { from, to, amount }: Order, _at: &mut At) -> i64 {
///         *self.0.entry(from).or_default() -= amount;
///         let account = self.0.entry(to).or_default();
///         *account += amount;
///         *account
///     }
/// }
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::temporary()?;
/// let store = Store::on(process.disk("bank")?).machine::<Bank>();
/// let bank = StoreHandle::from(process.join(store).await?);
/// let savings = bank.apply(Order::Pay { from: "wages".into(), to: "savings".into(), amount: 5 }).await?;
/// assert_eq!(savings, 5);
/// assert_eq!(bank.read(|bank| bank.0.values().sum::<i64>()).await?, 0);
/// # process.stop().await }) }
/// ```
///
/// # Upgrades
///
/// States and commands are stored in CBOR, with the names of their fields and variants. A graceful stop
/// stores the state. After a crash, a node replays its last commands with the binary that it runs then, and
/// checks the result against its last sample. A replica that lags applies them with its own binary too. So
/// once a store is in production:
///
/// - Never change what a command does. Add a variant instead. Until all nodes know it,
///   [`StoreHandle::apply`] returns [`StoreError::NotYet`]. Its first use also waits for nodes that are down.
/// - Give a new field of the state `#[serde(default)]`, and let only new commands change it. Old and new
///   binaries can run side by side and replace each other until the first new command is applied.
/// - Only a field that no command reads can be removed, in two releases. In the first, give it
///   `#[serde(default)]`, stop issuing commands that change it, and apply a new command that resets it to its
///   default. In the second, declare it as `#[serde(default, skip_serializing)] name: serde::de::IgnoredAny`.
/// - Defaults may change. A store keeps the values that it got when it was bootstrapped, or when a field was
///   added.
///
/// A node refuses a state with an unknown field that holds data. It cannot see unknown fields inside
/// `#[serde(flatten)]`, `#[serde(tag = "..")]` and `#[serde(untagged)]`.
///
/// Keep the declaration of a removed field and the command that resets it, because checkpoints and backups
/// may still contain them. The first start with a new field rewrites the stored state, which takes several
/// times as long as a normal start.
///
/// # Adding a state machine to a store
///
/// A store with a state machine has another node kind than one without, so it is a new store. To keep the map
/// and the leases, stop writing to the old store and back it up with `devts backup --via raft-store`. Before
/// the first start of the new store, put that backup into the empty directory of one of its voters, as a file
/// named `backup`. `devts restore` cannot do this, because it looks for nodes of the old kind.
///
/// # New commands while a node is down
///
/// A new command waits until every running node can decode it.
///
/// This concerns only upgrades: the commands that all nodes know at the first start of a store work as soon
/// as it has a quorum. A command that a later release adds is *new* until it has been applied once, or until
/// all nodes have run with it for five minutes.
///
/// A node that is down may return with the previous binary, so a new command waits for it too. `apply` then
/// returns `Unresponsive`, timers are held back, and the log names the node. The wait for a voter lasts until
/// it is back or replaced. A node that does not vote is awaited for a minute after a failure, and for 10 s
/// after a graceful stop. All other commands keep working while a minority of the voters is down.
///
/// [`StoreHandle::apply`]: super::StoreHandle::apply
/// [`StoreError::NotYet`]: super::StoreError::NotYet
#[diagnostic::on_unimplemented(note = "if `{Self}` is a `DiskMachine`, write `OnDisk<{Self}>`")]
pub trait Machine: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The name of the state machine, 1 to 200 bytes long. The store's nodes have the kind
    /// `raft-store/<NAME>`.
    const NAME: &'static str;
    /// The maximum size of the state and its timers, encoded as CBOR. The default is 256 MiB, and it can be
    /// raised to 2 GiB.
    ///
    /// This is a soft limit. The size is measured at each compaction, and in between each command is assumed
    /// to add its own length. So the state can overshoot, and a command that adds much more than its length
    /// must check the size itself. If commands arrive faster than a node compacts them, that estimate can
    /// exceed the limit by a quarter. The node's callers then wait for the compaction, or get `Busy`.
    ///
    /// A node needs memory for two copies of the state, and disk space for ten times its encoded size.
    /// Allow 17 times for a `HashMap` at full load, whose slower compactions let commands pile up.
    ///
    /// A backup that is uploaded for a restore can have twice this size, plus 64 MiB.
    ///
    /// # Scratch files and the allocator
    ///
    /// From an encoded size of 4 MiB, a node keeps the encoding in scratch files in its data directory. They
    /// are unlinked, so `df` counts them and `du` does not. If the disk is full or a scratch file is damaged,
    /// the node logs a warning and keeps the encoding in memory until it restarts. That takes up to five
    /// times the encoded size in addition.
    ///
    /// The allocator of glibc keeps freed memory in a separate arena for each thread, so it can retain a
    /// state that a snapshot has replaced. Either start the process with `MALLOC_ARENA_MAX=1`, which makes
    /// threads contend for one arena, or allow four times the in-memory size.
    ///
    /// # The retained log
    ///
    /// For a follower that is absent or behind, each node of a `Machine` retains about as much Raft log as
    /// the state is large, and at least 4 MiB. A follower that has missed more gets a snapshot. While a
    /// follower catches up, the leader retains up to four times the state, or a quarter of `MAX_BYTES` if
    /// that is more. For a disk machine, `LOG_BYTES` sets both amounts. A node that is short of space deletes
    /// its retained log, and retains none for at least ten minutes.
    ///
    /// Retaining the log writes each command a second time, so nodes stop doing so while all followers keep
    /// up. A follower whose disk is put back from an older copy may then need a snapshot. After a node has
    /// restarted, or another has left the store, an absent node may still return. The log is therefore
    /// retained until that node would need a snapshot anyway.
    const MAX_BYTES: usize = 256 << 20;
    /// The maximum size of a command, encoded as CBOR. The default is 1 MiB, and it can be raised to 8 MiB.
    ///
    /// All later calls wait while a large command is replicated. Only the caller's node checks the limit, so
    /// any release can change it.
    const MAX_COMMAND_BYTES: usize = 1 << 20;
    /// Set only by [`OnDisk`](crate::OnDisk).
    #[doc(hidden)]
    const DISK_MACHINE_LOG_BYTES: Option<u64> = None;
    /// The input that changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command, which is returned to the caller. The caller's node computes it, so it need
    /// not be serializable.
    type Reply: fmt::Debug + Send + 'static;

    /// Applies a command to the state, and returns the reply.
    ///
    /// This must be deterministic. A node can apply a command twice, once to the state that serves callers
    /// and once to the state that it stores, and again after a restart. The result may depend only on the
    /// state, the command and `at`: not on clocks, random numbers, files or the iteration order of a
    /// `HashMap`. Every field that it depends on must be serialized.
    ///
    /// Nodes compare their states about once a minute, large ones less often, and raise an alarm if they
    /// differ. A node stops only if a majority is known to agree on a different state. If no majority agrees,
    /// the store refuses commands and linearizable reads until it is restored.
    ///
    /// Encoding the served state blocks the node, so a state above 2 MiB is only encoded for some of these
    /// comparisons, and one above 32 MiB for none. The others use a [cheap copy](Machine::cheap_copy), or
    /// else the result of replaying the commands, which can reveal a divergence but never stops a node.
    /// Replays cannot reveal a field that is not serialized, so test the machine with [`Check`](crate::Check)
    /// while its state is small. That names a command which depends on such a field.
    ///
    /// It must not panic. If it does, each node stops with an error at this command. It resumes there once it
    /// runs a corrected binary, or after the command once an operator has set `DEVTS_SKIP` as the error says.
    /// If the process has another store, a restart that fails here again leaves only this store down.
    fn apply(&mut self, command: Self::Command, at: &mut At) -> Self::Reply;

    /// Returns whether a command only removes data. The default is `false`.
    ///
    /// While the state exceeds [`MAX_BYTES`](Machine::MAX_BYTES), all other commands fail with
    /// [`StoreError::Full`](super::StoreError::Full). While the volumes of the store are nearly full, they
    /// fail with [`StoreError::StorageFull`](super::StoreError::StorageFull).
    fn makes_room(_command: &Self::Command) -> bool {
        false
    }

    /// Returns a copy of the state, if making one takes no more than a few milliseconds. The default is
    /// `None`.
    ///
    /// A node compacts a large state by decoding the stored one, and applying its commands a second time.
    /// With this method it encodes the copy instead. Keep large collections in persistent ones, such as those
    /// of the crate `imbl`, and return `Some(self.clone())`. The copy must have every field, and must share
    /// no `Mutex` or atomic with the state.
    ///
    /// The first copy and at least every eighth one are checked against a replay. If one differs, the node
    /// stores the result of the replay, logs a warning, and makes no further copies of that state. The other
    /// copies are stored unchecked, so test the machine with [`Check`](crate::Check), which compares the copy
    /// at every command.
    fn cheap_copy(&self) -> Option<Self> {
        None
    }

    /// Publishes metrics of the state with [`Cluster::set_gauge`]. The default publishes nothing.
    ///
    /// Each node calls this once a second, with the [time of the store](super::StoreHandle::time). It blocks
    /// the node while it runs, so keep it short.
    fn publish_gauges(&self, _node: &Cluster, _time: Duration) {}

    /// Responds to a query from [`RemoteStore::query`](super::RemoteStore::query), at this
    /// [time of the store](super::StoreHandle::time).
    ///
    /// The machine chooses the encoding of queries and responses. Return `None` for an unknown query, which
    /// is the default. This blocks the node while it runs, so keep it short.
    fn query(&self, _query: &[u8], _time: Duration) -> Option<Vec<u8>> {
        None
    }

    /// Encodes the reply to a command from [`RemoteStore::apply`](super::RemoteStore::apply). By default,
    /// such a caller receives no bytes.
    fn encode_reply(_reply: Self::Reply) -> Vec<u8> {
        Vec::new()
    }
}

/// The deterministic context of a command: its log index, its time, random numbers and the pending timers. It
/// is the same on all nodes.
///
/// A clone has its own copy of the timers, so changing them there has no effect on the store.
#[derive(Clone)]
pub struct At {
    index: u64,
    time: Duration,
    random: u64,
    /// The timers of the state machine, which are moved here while it applies the command.
    pub(crate) timers: PendingTimers,
    pub(crate) refusals: Refusals,
    /// The type of the commands in `timers`. In a unit test, the first use of the timers determines it.
    pub(crate) command_type: Option<TypeId>,
    /// The hashes of the keys that the command has marked as changed.
    changed: Vec<u64>,
    /// `None` if no event of the command is wanted.
    pub(crate) collector: Option<Arc<Collector>>,
    pub(crate) is_for_unit_test: bool,
}

impl fmt::Debug for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let At { index, time, random, .. } = self;
        f.debug_struct("At").field("index", index).field("time", time).field("random", random).finish()
    }
}

impl At {
    /// Creates the context for calling [`Machine::apply`] in a unit test, without a store.
    ///
    /// The random numbers are derived from `index`.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts_store::{At, Machine};
    /// use std::time::Duration;
    ///
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct LastSeen(Duration);
    ///
    /// impl Machine for LastSeen {
    ///     const NAME: &'static str = "last-seen";
    ///     type Command = ();
    ///     type Reply = Duration;
    ///
    ///     fn apply(&mut self, (): (), at: &mut At) -> Duration {
    ///         at.time() - std::mem::replace(&mut self.0, at.time())
    ///     }
    /// }
    ///
    /// let mut seen = LastSeen::default();
    /// seen.apply((), &mut At::new(1, Duration::from_secs(60)));
    /// assert_eq!(seen.apply((), &mut At::new(2, Duration::from_secs(65))), Duration::from_secs(5));
    /// ```
    pub fn new(index: u64, time: Duration) -> At {
        let collector = Some(Collector::of_everything());
        At { collector, is_for_unit_test: true, ..At::seeded(index, time, index) }
    }

    /// Creates the context for a disk machine. `At` is not the command type of any machine, so [`At::timers`]
    /// panics instead of accepting a timer that would never fire.
    pub(crate) fn without_timers(index: u64, time: Duration, random: u64) -> At {
        At { command_type: Some(TypeId::of::<At>()), ..At::seeded(index, time, random) }
    }

    pub(crate) fn with_collector(self, collector: Option<&Arc<Collector>>) -> At {
        At { collector: collector.cloned(), ..self }
    }

    fn seeded(index: u64, time: Duration, random: u64) -> At {
        let timers = PendingTimers::default();
        At {
            index,
            time,
            random,
            timers,
            refusals: Refusals::default(),
            command_type: None,
            changed: Vec::new(),
            collector: None,
            is_for_unit_test: false,
        }
    }

    /// Returns the command's index in the Raft log. Indexes are unique and increasing, so they make good ids.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the time at which the command was issued, as a duration since the Unix epoch.
    ///
    /// This is the median of the wall clocks of the store's voters and spares, so with three or more, one
    /// wrong clock does not move it. It never goes back: if an earlier command had a later time, this is that
    /// time.
    ///
    /// After most clocks have been set back, the time stays ahead of them. It runs 1 % slower than real time
    /// until they have caught up.
    pub fn time(&self) -> Duration {
        self.time
    }

    /// Returns the next pseudo-random number. It is not cryptographically secure.
    pub fn random(&mut self) -> u64 {
        self.random = hash_words(&[self.random]);
        self.random
    }

    /// Declares that this command changes the part of the state that has this key, so that the
    /// [observers of other keys](super::StoreHandle::observe_key) need not run.
    ///
    /// The machine chooses its keys. A command that marks one must mark every key whose part it changes. A
    /// command that marks none runs all observers. Marks are not stored, so any release can add or change
    /// them. See [`StoreHandle::observe_key`](super::StoreHandle::observe_key) for an example.
    pub fn mark_changed(&mut self, key: &str) {
        self.changed.push(hash_bytes(key.as_bytes()));
    }
}

/// The uninhabited command type of a store without a state machine.
#[doc(hidden)]
#[derive(Debug, Serialize, Deserialize)]
pub enum Never {}

#[doc(hidden)]
impl Machine for () {
    const NAME: &'static str = "";
    const MAX_BYTES: usize = 0;
    type Command = Never;
    type Reply = ();

    fn apply(&mut self, command: Never, _at: &mut At) {
        match command {}
    }
}
