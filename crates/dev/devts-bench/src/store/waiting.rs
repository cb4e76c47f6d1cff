//! The tasks that wait for changes in a member, while it is measured.

use super::machines::{Added, Count, MARKED_KEY, NoEngine};
use super::member::Member;
use super::protocol::Waiters;
use crate::Result;
use devts::Feed;
use devts_nodes::store::{Machine, OnDisk, StoreHandle};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const TASKS: u64 = 1000;
const IDLE_SUBSCRIBERS: u64 = 10_000;
/// The time for the tasks to take their first values, which is not measured.
const START: Duration = Duration::from_millis(300);

/// Dropping this cancels the tasks.
#[derive(Default)]
pub(super) struct Waiting {
    tasks: JoinSet<()>,
    /// Each task has its own counter, so that the threads do not contend for one.
    wake_ups: Vec<Arc<AtomicU64>>,
}

impl Waiting {
    pub(super) async fn start(member: &Member, waiters: Waiters) -> Result<Waiting> {
        let mut waiting = Waiting::default();
        match (member, waiters) {
            (_, Waiters::None) => {}
            (Member::DiskMachine(store), Waiters::Floor) => waiting.follow_through_channel(store.clone()),
            (Member::DiskMachine(store), Waiters::OtherKeysOfEvents | Waiters::KeyOfEvents) => {
                waiting.subscribe(store, waiters).await?;
            }
            (Member::Machine(store), Waiters::OtherKeysOfEvents | Waiters::KeyOfEvents) => {
                waiting.subscribe(store, waiters).await?;
            }
            _ => {
                for number in 0..TASKS {
                    waiting.add(member, waiters, number).await?;
                }
            }
        }
        if !waiting.tasks.is_empty() {
            tokio::time::sleep(START).await;
            waiting.wake_ups.iter().for_each(|count| count.store(0, Relaxed));
        }
        Ok(waiting)
    }

    pub(super) fn wake_ups(&self) -> u64 {
        self.wake_ups.iter().map(|count| count.load(Relaxed)).sum()
    }

    async fn add(&mut self, member: &Member, waiters: Waiters, number: u64) -> Result {
        let other_key = format!("other/{number}/");
        let total = |count: &Count| count.0;
        match (member, waiters) {
            (Member::DiskMachine(store), Waiters::LaterIndexes) => {
                self.follow(store.clone(), u64::MAX / 2 + number);
            }
            (Member::DiskMachine(store), Waiters::NextIndex) => self.follow(store.clone(), 0),
            (Member::DiskMachine(store), Waiters::Leader) => self.drain(store.watch_leader()),
            (Member::Machine(store), Waiters::Constant) => {
                self.drain(store.observe(|count| count.0 > 0).await?)
            }
            (Member::Machine(store), Waiters::State) => self.drain(store.observe(total).await?),
            (Member::Machine(store), Waiters::OtherKeysOfState) => {
                self.drain(store.observe_key(&other_key, total).await?);
            }
            (Member::Machine(store), Waiters::KeyOfState) => {
                self.drain(store.observe_key(MARKED_KEY, total).await?);
            }
            (Member::Map(store), Waiters::OtherKeysOfMap) => self.drain(store.watch(&other_key).await?.1),
            (Member::Map(store), Waiters::KeyOfMap) => self.drain(store.watch("").await?.1),
            _ => return Err("this side has no such waiters".into()),
        }
        Ok(())
    }

    async fn subscribe<M: Machine>(&mut self, store: &StoreHandle<M>, waiters: Waiters) -> Result {
        let prefixes = match waiters {
            Waiters::KeyOfEvents => vec![MARKED_KEY.to_owned(); TASKS as usize],
            // They sort before and after the key, so the search for its prefixes is not trivial.
            _ => (0..IDLE_SUBSCRIBERS).map(|number| format!("{number:x}/")).collect(),
        };
        for prefix in prefixes {
            self.drain(store.subscribe::<Added, _>(prefix, |_| ()).await?.1);
        }
        Ok(())
    }

    fn new_counter(&mut self) -> Arc<AtomicU64> {
        let counter = Arc::<AtomicU64>::default();
        self.wake_ups.push(counter.clone());
        counter
    }

    fn follow(&mut self, store: StoreHandle<OnDisk<NoEngine>>, mut seen: u64) {
        let wake_ups = self.new_counter();
        self.tasks.spawn(async move {
            while let Ok(last) = store.applied_after(seen).await {
                seen = last;
                wake_ups.fetch_add(1, Relaxed);
            }
        });
    }

    fn drain<T: Send + 'static>(&mut self, mut feed: Feed<T>) {
        let wake_ups = self.new_counter();
        self.tasks.spawn(async move {
            while feed.next().await.is_some() {
                wake_ups.fetch_add(1, Relaxed);
            }
        });
    }

    fn follow_through_channel(&mut self, store: StoreHandle<OnDisk<NoEngine>>) {
        let sender = watch::Sender::new(0);
        for _ in 0..TASKS {
            let wake_ups = self.new_counter();
            let mut receiver = sender.subscribe();
            self.tasks.spawn(async move {
                while receiver.changed().await.is_ok() {
                    wake_ups.fetch_add(1, Relaxed);
                }
            });
        }
        self.tasks.spawn(async move {
            let mut seen = 0;
            while let Ok(last) = store.applied_after(seen).await {
                seen = last;
                sender.send_replace(last);
            }
        });
    }
}
