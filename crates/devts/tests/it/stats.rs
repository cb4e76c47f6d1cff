//! Tests the queue sizes and lag that `stats` reports: they grow while a peer is stalled, and drain
//! afterwards.

use crate::common::{ArcRuntime, Note, ledger, stop, until};
use devts::errors::ChannelError;
use devts::settings::Profile;
use devts::stats::{Lag, Stats, StatsError, Way};
use devts::{Channel, Config, Context, Event, Node, NodeHandle, NodeId};
use futures_util::future::{AbortHandle, AbortRegistration, Abortable, join, join_all, join3, pending};
use serde::{Deserialize, Serialize};
use std::time::Duration;

on_every_runtime!(
    stats_show_a_peer_that_does_not_read,
    events_refused_in_a_turn_are_counted,
    stats_show_an_unread_channel,
    stats_of_a_stopped_node_return_an_error,
);

in_virtual_time!(
    a_dropped_receiver_does_not_block_the_sender,
    a_flood_from_all_peers_stays_within_the_receive_budget,
);

/// Returns the fill level of the fullest queue with this name.
fn fullest(stats: &Stats, name: &str) -> usize {
    stats.queue(name).unwrap().fullest
}

fn lag(stats: &Stats, peer: NodeId) -> Lag {
    stats.peer(peer).unwrap().lag.unwrap()
}

/// Runs a turn that blocks until `until` is aborted.
async fn block<N: Node>(node: &NodeHandle<N>, until: AbortRegistration) {
    let released = Abortable::new(pending::<()>(), until);
    let turn = node.call(move |_, _| {
        Box::pin(async move {
            let _ended = released.await;
        })
    });
    turn.await.unwrap();
}

async fn stats_show_a_peer_that_does_not_read(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.engine.history = 1 << 20;
    config.engine.receive_window = 128 << 10;
    // Prevent false failures when the test machine stalls briefly.
    config.engine.silent_after = Duration::from_secs(30);
    let first = ledger(&runtime, ()).config(config.clone()).await.unwrap();
    let second = ledger(&runtime, first.address()).config(config).must_join().await.unwrap();
    // The second node receives one window of events and then stops reading.
    let (release, released) = AbortHandle::new_pair();
    let blocked = block(&second, released);
    let checks = async {
        // Less than the send window, so the emitter does not wait.
        for number in 0..50_000 {
            first.emit(Note(number)).await.unwrap();
        }
        // Slightly less than a window, because credit is returned a quarter window at a time.
        until(&runtime, async || {
            first.stats().await.unwrap();
            fullest(&second.stats().await.unwrap(), "events received") > 90 << 10
        })
        .await;
        let sender = first.stats().await.unwrap();
        let reader = second.stats().await.unwrap();
        let behind = lag(&sender, second.id());
        assert!(behind.events > 10_000 && behind.bytes > 100 << 10, "{sender}");
        let held = sender.queue("unacknowledged").unwrap();
        assert!(held.held > 100 << 10 && held.bound == Some(512 << 10), "{sender}");
        assert_eq!(reader.queue("events received").unwrap().bound, Some(128 << 10));
        assert!(fullest(&reader, "mailbox") > 0 && reader.peer(first.id()).unwrap().unhandled > 90 << 10);
        assert_eq!(sender.peer(second.id()).unwrap().way, Way::Stream);
        let dropped =
            |stats: &Stats| stats.queues.iter().map(|queue| queue.dropped + queue.refused).sum::<u64>();
        assert_eq!([dropped(&sender), dropped(&reader)], [0, 0], "{sender}\n{reader}");
        release.abort();
    };
    join(blocked, checks).await;
    until(&runtime, async || {
        let sender = first.stats().await.unwrap();
        let reader = second.stats().await.unwrap();
        lag(&sender, second.id()) == Lag::default()
            && ["batch", "unacknowledged"].iter().all(|name| fullest(&sender, name) == 0)
            && ["events received", "mailbox"].iter().all(|name| fullest(&reader, name) == 0)
    })
    .await;
    stop([second, first]).await;
}

async fn events_refused_in_a_turn_are_counted(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.outgoing = 4096;
    let node = ledger(&runtime, ()).config(config).await.unwrap();
    // The driver drains the batch concurrently, so emit until one event is refused.
    node.with(|_, cx| while cx.emit(Note(1)).is_ok() {}).await.unwrap();
    let batch = *node.stats().await.unwrap().queue("batch").unwrap();
    assert_eq!(batch.refused, 1, "{batch:?}");
    assert_eq!((batch.bound, batch.dropped), (Some(4096), 0));
    stop([node]).await;
}

async fn stats_of_a_stopped_node_return_an_error(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    runtime.sleep(Duration::from_millis(1)).await;
    assert!(node.stats().await.is_ok());
    node.stop().await.unwrap();
    assert_eq!(node.stats().await, Err(StatsError::Stopped));
    assert_eq!(node.counted().panicked, 0, "counters stay readable");
}

/// An event of 8 KiB.
#[derive(Serialize, Deserialize, Event)]
#[event("test.load")]
struct Load(Vec<u8>);

#[derive(Default)]
struct LoadCounter(usize);

#[devts::node("load-counter")]
impl Node for LoadCounter {
    #[on]
    fn load(&mut self, load: Load) {
        self.0 += load.0.len() / LOAD;
    }
}

const LOAD: usize = 8 << 10;

/// Four nodes emit and send as fast as they can while the receiver is blocked in a turn.
async fn a_flood_from_all_peers_stays_within_the_receive_budget(runtime: ArcRuntime) {
    const EACH: usize = 100;
    let mut config = Config::local();
    (config.engine.receive_window, config.engine.receive_budget) = (512 << 10, 1 << 20);
    let join =
        |seeds| devts::join(seeds, LoadCounter::default()).runtime(runtime.clone()).config(config.clone());
    let mut nodes = vec![join(None).await.unwrap()];
    for _ in 0..4 {
        nodes.push(join(Some(nodes[0].address())).must_join().await.unwrap());
    }
    let (release, released) = AbortHandle::new_pair();
    let blocked = block(&nodes[0], released);
    let flood = join_all(nodes[1..].iter().map(async |node| {
        for _ in 0..EACH {
            node.emit(Load(vec![1; LOAD])).await.unwrap();
            node.send(nodes[0].id(), Load(vec![1; LOAD])).await.unwrap();
        }
    }));
    let checks = async {
        let mut peak = 0;
        for _ in 0..100 {
            let stats = nodes[0].stats().await.unwrap();
            let held = ["events received", "calls received"].map(|name| stats.queue(name).unwrap().held);
            peak = peak.max(held.iter().sum::<usize>());
            runtime.sleep(Duration::from_millis(10)).await;
        }
        assert!((600 << 10..=1 << 20).contains(&peak), "{peak}");
        release.abort();
    };
    join3(blocked, flood, checks).await;
    let handled = async || nodes[0].with(|node, _| node.0).await.unwrap();
    until(&runtime, async || handled().await == 4 * 2 * EACH).await;
    stop(nodes).await;
}

/// Opens a channel from which the receiver never reads.
#[derive(Serialize, Deserialize, Event)]
#[event("test.unread")]
struct Unread;

#[derive(Default)]
struct NotReading(Option<Channel<(), Vec<u8>>>);

#[devts::node("receiver")]
impl Node for NotReading {
    #[on]
    fn unread(&mut self, _: Unread, cx: &mut Context<Self>) -> devts::Result {
        self.0 = Some(cx.accept()?);
        Ok(())
    }
}

/// Stopping the sender must not wait for messages that will never be read.
async fn a_dropped_receiver_does_not_block_the_sender(runtime: ArcRuntime) {
    let join =
        |seeds| devts::join(seeds, NotReading::default()).runtime(runtime.clone()).profile(Profile::Local);
    let receiver = join(None).await.unwrap();
    let node = join(Some(receiver.address())).must_join().await.unwrap();
    let channel: Channel<Vec<u8>, ()> = node.open(receiver.id(), Unread).await.unwrap();
    let filled = node.call(move |_, _| {
        Box::pin(async move {
            while channel.send(vec![0; 1000]).await.is_ok() {}
            channel
        })
    });
    let channel = filled.await.unwrap();
    until(&runtime, async || receiver.with(|receiver, _| receiver.0.is_some()).await.unwrap()).await;
    receiver.with(|receiver, _| receiver.0 = None).await.unwrap();
    assert_eq!(channel.recv().await, Err(ChannelError::PeerGone { peer: receiver.id() }));
    drop(channel);
    let started_at = runtime.now();
    node.stop().await.unwrap();
    assert!(runtime.now() - started_at < Duration::from_secs(4), "the stop waited for its deadline of 5 s");
    stop([receiver]).await;
}

async fn stats_show_an_unread_channel(runtime: ArcRuntime) {
    let join =
        |seeds| devts::join(seeds, NotReading::default()).runtime(runtime.clone()).profile(Profile::Local);
    let receiver = join(None).await.unwrap();
    let node = join(Some(receiver.address())).must_join().await.unwrap();
    let mut channel: Channel<Vec<u8>, ()> = node.open(receiver.id(), Unread).await.unwrap();
    // A send in a turn fails instead of waiting for capacity. The first turn fills the window, and the second
    // fills the buffer.
    for _ in 0..2 {
        let end = node.call(move |_, _| {
            Box::pin(async move {
                loop {
                    if let Err(full) = channel.send(vec![0; 1000]).await {
                        return (full, channel);
                    }
                }
            })
        });
        let full;
        (full, channel) = end.await.unwrap();
        assert_eq!(full, ChannelError::Full);
        until(&runtime, async || fullest(&receiver.stats().await.unwrap(), "channels received") > 200 << 10)
            .await;
    }
    let stats = node.stats().await.unwrap();
    let waits = stats.queue("channels").unwrap();
    assert!((waits.count, waits.refused, waits.dropped) == (1, 2, 0) && waits.held > 0, "{stats}");
    drop(channel);
    receiver.with(|receiver, _| receiver.0 = None).await.unwrap();
    until(&runtime, async || node.stats().await.unwrap().queue("channels").unwrap().count == 0).await;
    stop([node, receiver]).await;
}
