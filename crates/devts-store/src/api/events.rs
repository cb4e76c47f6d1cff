//! Announcing the events of a command, and subscribing to them.

use super::handle::StoreHandle;
use crate::error::StoreError;
use crate::machine::erased::downcast_state;
use crate::machine::events::Announced;
use crate::machine::{At, Machine};
use devts::{Event, Feed};

impl At {
    /// Announces an event to the [subscribers](StoreHandle::subscribe) on every node, once the command has
    /// taken effect there. They select events by their type, and by a prefix of `key`.
    ///
    /// **Events are not durable.** Only a subscriber that is running gets them. To do something for each
    /// command even across a crash, keep an outbox in the state.
    ///
    /// The closure runs only on a node that has a subscriber for the event, so it must have no effect. A
    /// panic while the node creates, encodes or clones the event does not fail the command, but the node's
    /// subscribers get [`Lagged`](devts::FeedItem::Lagged). Events are never sent to another node, so any
    /// release can add or change them.
    ///
    /// The events of a [`DiskMachine`](crate::DiskMachine) are delivered if its `apply` returns `Ok`, so
    /// announce a change only when no savepoint can undo it any more.
    ///
    /// See [`StoreHandle::subscribe`] for an example.
    #[inline]
    pub fn announce<E: Event + Clone + Sync>(&self, key: impl AsRef<[u8]>, event: impl Fn() -> E) {
        if let Some(collector) = &self.collector {
            collector.announce(self.index(), key.as_ref(), &event);
        }
    }

    /// Returns the events of one type that have been announced with a context from [`At::new`], for unit
    /// tests.
    ///
    /// # Examples
    ///
    /// ```
    /// #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize, devts::Event)]
    /// #[event("shop.sold")]
    /// struct Sold(u32);
    ///
    /// let at = devts_store::At::new(1, std::time::Duration::ZERO);
    /// at.announce("tea", || Sold(2));
    /// assert_eq!(at.announced::<Sold>(), [Sold(2)]);
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if the context is not from `At::new`, because the result would then differ between the nodes.
    /// Also panics if an event could not be created or encoded.
    pub fn announced<E: Event + Clone>(&self) -> Vec<E> {
        let collector = self.collector.as_ref().filter(|_| self.is_for_unit_test);
        let events = collector.expect("`At::announced` needs a context from `At::new`").events();
        events.unwrap_or_else(|why| panic!("{why}"))
    }
}

/// # Events
impl<M: Machine> StoreHandle<M> {
    /// Reads the state with `start`, and streams the events that all later commands
    /// [announce](At::announce) for the keys with this prefix.
    ///
    /// The read is linearizable, and no command falls between it and the stream. Each item has the events of
    /// one command, in the order of the Raft log. It is queued before this node completes that command's
    /// call, or a read or a barrier that includes it.
    ///
    /// With a [`Machine`], the item or a `Lagged` in its place is also queued before a closure of
    /// [`read`](StoreHandle::read), [`read_local`](StoreHandle::read_local) or
    /// [`observe`](StoreHandle::observe) sees the command. The files of a disk machine can contain a command
    /// before its item is queued. Your own task still has to take the item, so a server that notifies its
    /// clients should follow the recipe "One subscription for many connections" in `docs/recipes.md`.
    ///
    /// **Events are not durable.** A subscriber gets none from before its start, so it starts over after a
    /// restart. The stream yields [`Lagged`](devts::FeedItem::Lagged) wherever events are missing, and then
    /// continues:
    ///
    /// - when this node catches up from a snapshot or has lost its Raft log, after a restore or a recovery,
    ///   and if an event could not be created. The count is then 1, however many events are missing;
    /// - when the subscriber is 16 MiB behind, which the events of one batch of commands can also cause if
    ///   they are far larger than those commands. A command never waits for a subscriber;
    /// - when the subscriber is among the slowest, and this node's subscribers are 32 MiB behind in total.
    ///
    /// After `Lagged`, the stream may continue at a lower index and repeat events, if the node has lost its
    /// Raft log or the store was restored or recovered. To rebuild a copy of the state, subscribe again.
    ///
    /// The stream is silent while this node is cut off, which [`StoreHandle::watch_leader`] reports. It ends
    /// when the node stops, when another store supersedes this one, and when the server of a stopping
    /// [`Process`](devts::Process) has not exited after 2 s.
    ///
    /// No command is applied while `start` runs, so keep it short. With a
    /// [`DiskMachine`](crate::DiskMachine), it runs on the machine's thread. Let it only open a read
    /// transaction on your own connection, as in `move |_| database.begin_read()`.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts::{Event, FeedItem};
    /// use devts_store::{At, Machine, Store, StoreHandle};
    /// use serde::{Deserialize, Serialize};
    /// use std::collections::BTreeSet;
    ///
    /// #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Event)]
    /// #[event("names.taken")]
    /// struct Taken(String);
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Names(BTreeSet<String>);
    ///
    /// impl Machine for Names {
    ///     const NAME: &'static str = "names";
    ///     type Command = String;
    ///     type Reply = ();
    ///
    ///     fn apply(&mut self, name: String, at: &mut At) {
    ///         if self.0.insert(name.clone()) {
    ///             at.announce(&name, || Taken(name.clone()));
    ///         }
    ///     }
    /// }
    ///
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::temporary()?;
    /// let store = Store::on(process.disk("names")?).machine::<Names>();
    /// let names = StoreHandle::from(process.join(store).await?);
    /// names.apply("ada".into()).await?;
    ///
    /// let (count, mut taken) = names.subscribe::<Taken, _>("", |names| names.0.len()).await?;
    /// names.apply("grace".into()).await?;
    /// assert_eq!(count, 1);
    /// let Some(FeedItem::Item(announced)) = taken.next().await else { panic!("an event is missing") };
    /// assert_eq!(*announced.events, [Taken("grace".into())]);
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read`], or as [`StoreHandle::barrier`] with a disk machine. After
    /// a shutdown has ended the streams, it returns [`StoreError::Stopped`], which is the normal end of a
    /// loop that subscribes again.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future or the stream unsubscribes.
    pub async fn subscribe<E, T>(
        &self,
        prefix: impl AsRef<[u8]>,
        start: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<(T, Feed<Announced<E>>), StoreError>
    where
        E: Event + Clone + Sync,
        T: Send + 'static,
    {
        let prefix = prefix.as_ref().to_vec();
        let feeds = self.client.feeds();
        let subscribe = move |state: &M| Ok((start(state), feeds.listen(prefix)?));
        if const { M::DISK_MACHINE_LOG_BYTES.is_some() } {
            // `M` is `OnDisk`, which holds no data.
            self.client.between_batches(move || subscribe(&M::default())).await?
        } else {
            self.client.read(move |state| subscribe(downcast_state(state))).await?
        }
    }
}
