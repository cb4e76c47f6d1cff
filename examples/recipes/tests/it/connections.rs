//! One subscription that serves many connections, none of which sees a state before the events that led to
//! it.

use devts::{Event, Feed, FeedItem, Result};
use devts_store::{Announced, At, Machine, StoreHandle};
use futures_channel::mpsc::{Receiver, Sender, channel};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// A connection that is this far behind is closed.
const MAX_QUEUED: usize = 1000;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("counter.reached")]
struct Reached(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): (), at: &mut At) {
        self.0 += 1;
        at.announce("", || Reached(self.0));
    }
}

/// What a connection writes to its socket.
#[derive(Debug, PartialEq)]
enum Message {
    Notification(u64),
    Response(u64),
}

struct Hub {
    feed: Feed<Announced<Reached>>,
    /// A feed wakes the task that has polled it last, so every poll uses the waker of `keep_dispatching`.
    waker: Waker,
    connections: BTreeMap<u64, Sender<Message>>,
    is_complete: bool,
}

impl Hub {
    async fn subscribe(store: &StoreHandle<Counter>) -> Result<Arc<Mutex<Hub>>> {
        let ((), feed) = store.subscribe("", |_| ()).await?;
        let hub = Hub { feed, waker: Waker::noop().clone(), connections: BTreeMap::new(), is_complete: true };
        Ok(Arc::new(Mutex::new(hub)))
    }

    fn connect(&mut self, connection: u64) -> Receiver<Message> {
        let (sender, receiver) = channel(MAX_QUEUED);
        if self.is_complete {
            self.connections.insert(connection, sender);
        }
        receiver
    }

    /// Passes on the events that are queued, without waiting.
    fn dispatch(&mut self) {
        while self.is_complete
            && let Poll::Ready(item) = self.feed.poll_next_unpin(&mut Context::from_waker(&self.waker))
        {
            let Some(FeedItem::Item(announced)) = item else {
                // Events are missing. The clients must reconnect, and read the state again.
                self.connections.clear();
                self.is_complete = false;
                return;
            };
            for Reached(value) in announced.events.iter() {
                self.connections.retain(|_, queue| queue.try_send(Message::Notification(*value)).is_ok());
            }
        }
    }

    fn respond(&mut self, connection: u64, response: Message) {
        self.dispatch();
        if self.connections.get_mut(&connection).is_some_and(|queue| queue.try_send(response).is_err()) {
            self.connections.remove(&connection);
        }
    }
}

/// Returns when events are missing. The server then continues with a new hub.
async fn keep_dispatching(hub: Arc<Mutex<Hub>>) {
    poll_fn(|cx| {
        let mut hub = hub.lock().expect("no dispatch has panicked");
        hub.waker.clone_from(cx.waker());
        hub.dispatch();
        if hub.is_complete { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
}

/// No command is applied while the closure runs, so the feed has the events of this state, and no later ones.
async fn read(store: &StoreHandle<Counter>, hub: Arc<Mutex<Hub>>, connection: u64) -> Result {
    let respond = move |counter: &Counter| {
        hub.lock().expect("no dispatch has panicked").respond(connection, Message::Response(counter.0));
    };
    Ok(store.read_local(respond).await?)
}

mod tests {
    use super::*;
    use crate::cluster::{SECOND, simulate, start};
    use futures_util::FutureExt;
    use futures_util::future::{join, try_join_all};

    fn queued(messages: &mut Receiver<Message>) -> Vec<Message> {
        std::iter::from_fn(|| messages.next().now_or_never().flatten()).collect()
    }

    #[test]
    fn each_response_follows_exactly_the_notifications_of_its_state() -> Result {
        simulate(async |world, hosts| {
            let stores = start(hosts, |store, _| store.machine::<Counter>()).await?;
            let hub = Hub::subscribe(&stores[1]).await?;
            let mut connections = [0, 1].map(|connection| hub.lock().unwrap().connect(connection));
            // This task starts late, as on a busy server.
            let late = world.sleep(SECOND / 10);
            stores[1].node().spawn(late.then({
                let hub = hub.clone();
                |()| keep_dispatching(hub)
            }));
            let writes = try_join_all((0..200).map(async |number| {
                world.sleep(number * SECOND / 1000).await;
                stores[0].apply(()).await
            }));
            let reads = try_join_all((0..300).map(async |number| {
                world.sleep(number * SECOND / 2000).await;
                read(&stores[1], hub.clone(), u64::from(number % 2)).await
            }));
            let (writes, reads) = join(writes, reads).await;
            writes?;
            reads?;
            world.sleep(SECOND).await;

            for messages in connections.iter_mut().map(queued) {
                assert_eq!(messages.len(), 200 + 150);
                let mut notified = 0;
                for message in messages {
                    match message {
                        Message::Notification(value) => notified = value,
                        Message::Response(value) => assert_eq!(value, notified),
                    }
                }
            }
            Ok(())
        })
    }

    #[test]
    fn connection_that_does_not_read_is_closed_alone() -> Result {
        simulate(async |_, hosts| {
            let stores = start(hosts, |store, _| store.machine::<Counter>()).await?;
            let hub = Hub::subscribe(&stores[1]).await?;
            let [_stalled, mut quick] = [0, 1].map(|connection| hub.lock().unwrap().connect(connection));
            for _ in 0..2 {
                try_join_all((0..600).map(|_| stores[1].apply(()))).await?;
                read(&stores[1], hub.clone(), 1).await?;
                assert_eq!(queued(&mut quick).len(), 601);
            }
            assert_eq!(Vec::from_iter(hub.lock().unwrap().connections.keys().copied()), [1]);
            Ok(())
        })
    }
}
