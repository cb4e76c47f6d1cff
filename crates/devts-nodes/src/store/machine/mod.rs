//! The user's state machine: every node applies the same commands to it, in the order of the Raft log.
//!
//! A command is a write to a reserved key, tagged with the term in which it is valid. Each node applies it to the
//! running state, and appends it to the encoded state in its map. So a store with a state machine uses the same
//! log, files and messages as one without.

pub(crate) mod callers;
pub(crate) mod check;
pub(crate) mod clock;
mod compaction;
pub(crate) mod digest;
pub(crate) mod erased;
pub(crate) mod fields;
mod filter;
pub(crate) mod format;
pub(crate) mod replay;
pub(crate) mod running;

use crate::hash::hash_words;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// A state of your own that a majority of the nodes agrees on, and the commands that change it. Use it with [`Store::machine`](crate::store::Store::machine).
///
/// ```
/// use devts_nodes::store::{At, Machine, Store, StoreHandle};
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
/// # let directory = std::env::temp_dir().join(format!("devts-machine-{}", std::process::id()));
/// let node = devts::join((), Store::open(&directory)?.machine::<Bank>()).expect(1).await?;         // most often 3 nodes
/// let bank = StoreHandle::from(node.clone());
/// let savings = bank.apply(Order::Pay { from: "wages".into(), to: "savings".into(), amount: 5 }).await?;
/// assert_eq!(savings, 5);
/// assert_eq!(bank.read(|bank| bank.0.values().sum::<i64>()).await?, 0);
/// # node.stop().await?;
/// # std::fs::remove_dir_all(directory)?;
/// # Ok(()) }) }
/// ```
///
/// # Upgrades
///
/// States and commands are stored in CBOR, with the names of their fields and variants. After a restart, a node
/// replays its last commands with the binary that it runs then. So once a store has data:
///
/// - Never change what a command does. Add a variant instead. Until all running nodes know it,
///   [`StoreHandle::apply`] returns [`StoreError::NotYet`].
/// - Give a new field of the state `#[serde(default)]`, and let only new commands change it. Old and new binaries can
///   run side by side and replace each other until the first new command is applied.
/// - Only a field that no command reads can be removed, in two releases. In the first, give it `#[serde(default)]`,
///   stop issuing commands that change it, and apply a new command that resets it to its default. In the second,
///   declare it as `#[serde(default, skip_serializing)] name: serde::de::IgnoredAny`.
/// - Defaults may change. A store keeps the values that it got when it was founded, or when a field was added.
///
/// A node refuses a state with an unknown field that holds data. It cannot see unknown fields inside
/// `#[serde(flatten)]`, `#[serde(tag = "..")]` and `#[serde(untagged)]`.
///
/// [`StoreHandle::apply`]: super::StoreHandle::apply
/// [`StoreError::NotYet`]: super::StoreError::NotYet
pub trait Machine: Default + Serialize + DeserializeOwned + Send + 'static {
    /// Its name, 1 to 200 bytes. The kind of its nodes is `raft-store/` with this name.
    const NAME: &'static str;
    /// The most bytes of the state in CBOR: up to 2 GiB. It is measured now and then, as if each command added its own length. So
    /// the last commands can exceed that, and one that adds much more must check for room itself.
    ///
    /// A node needs memory for the state twice, and for its encoding up to five times.
    const MAX_BYTES: usize = 256 << 20;
    /// What changes the state: at most 1 MiB.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// What the caller gets.
    type Reply: fmt::Debug + Send + 'static;

    /// Applies a command. Each node does so twice, for its callers and for the state that it stores, and again after a restart. So the result must follow
    /// from the state, the command and `at` alone: without clocks, random numbers, files, or the order of a `HashMap`. Each field that it needs must be serialized.
    ///
    /// Nodes compare their states about once a minute, large ones less often, and log any difference. A node stops only
    /// if a majority is known to serve one and the same other state.
    ///
    /// It must not panic. If it does, each node stops with an error at this command, and resumes there once it runs a
    /// corrected binary.
    fn apply(&mut self, command: Self::Command, at: &mut At) -> Self::Reply;

    /// Whether a command only removes data. Once the state has more than [`MAX_BYTES`](Machine::MAX_BYTES), others are refused as [`StoreError::Full`](super::StoreError::Full).
    fn makes_room(_command: &Self::Command) -> bool {
        false
    }
}

/// What a command can use beside the state. It is the same on all nodes.
#[derive(Clone, Debug)]
pub struct At {
    index: u64,
    time: Duration,
    random: u64,
}

impl At {
    /// The place in the log, as an id for something new. Later commands have greater ones.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// When the command was issued, as the time since the Unix epoch.
    ///
    /// This is the median of the wall clocks of the store's nodes, so with three nodes or more, one wrong clock does
    /// not move it. It never goes back: if an earlier command had a later time, this is that time.
    pub fn time(&self) -> Duration {
        self.time
    }

    /// The next random number. Not for secrets.
    pub fn random(&mut self) -> u64 {
        self.random = hash_words(&[self.random]);
        self.random
    }
}

/// The command of a store without a machine: there is none.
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
