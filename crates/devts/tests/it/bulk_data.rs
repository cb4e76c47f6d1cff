//! Tests that channels and large replies fill a slow link without delaying small calls. Runs in virtual time.

use devts::sim::{Plan, Shared};
use devts::{Bytes, Channel, Config, Context, Event, Node, NodeHandle, Result};
use devts_fixtures::{SECOND, with_world};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const TEN_MEGABITS: &str = "latency 1ms rate 1250000";

/// Requests this many bytes.
#[derive(Serialize, Deserialize, Event)]
#[event("bulk.get", reply = Bytes)]
struct Get(usize);

/// Opens a channel whose reader stalls after this many messages.
#[derive(Serialize, Deserialize, Event)]
#[event("bulk.read")]
struct Read(usize);

/// Has the bytes that each channel has read.
#[derive(Default)]
struct Sink(Vec<Shared<usize>>);

#[devts::node("sink")]
impl Node for Sink {
    #[on]
    fn get(&mut self, Get(len): Get) -> Bytes {
        vec![7; len].into()
    }

    #[on]
    fn read(&mut self, Read(count): Read, cx: &mut Context<Self>) -> Result {
        let channel = cx.accept::<Bytes, ()>()?;
        let total = Shared::default();
        self.0.push(total.clone());
        cx.spawn(async move {
            for _ in 0..count {
                let Ok(Some(message)) = channel.recv().await else { return };
                total.with(|total| *total += message.len());
            }
            std::future::pending().await
        });
        Ok(())
    }
}

struct Pair {
    sender: NodeHandle<Sink>,
    receiver: NodeHandle<Sink>,
}

impl Pair {
    async fn flood(&self, channels: usize, len: usize, reads: usize) {
        self.start_flood(channels, len, reads).await;
        self.sender.sleep(3 * SECOND).await;
    }

    async fn start_flood(&self, channels: usize, len: usize, reads: usize) {
        let message = Bytes::from(vec![0; len]);
        for _ in 0..channels {
            let channel: Channel<Bytes, ()> =
                self.sender.open(self.receiver.id(), Read(reads)).await.unwrap();
            let message = message.clone();
            self.sender.spawn(async move { while channel.send(message.clone()).await.is_ok() {} });
        }
    }

    /// Returns the bytes that a new channel delivers in its first 3 s.
    async fn throughput(&self) -> usize {
        self.flood(1, 64 << 10, usize::MAX).await;
        self.totals().await.pop().unwrap()
    }

    async fn slowest_request(&self, len: usize) -> Duration {
        let mut slowest = Duration::ZERO;
        for _ in 0..5 {
            self.sender.sleep(SECOND).await;
            let start = self.sender.now();
            assert_eq!(self.sender.request(self.receiver.id(), Get(len)).await.unwrap().len(), len);
            slowest = slowest.max(self.sender.now() - start);
        }
        slowest
    }

    async fn totals(&self) -> Vec<usize> {
        self.receiver.with(|sink, _| sink.0.iter().map(Shared::get).collect()).await.unwrap()
    }

    async fn unread(&self) -> usize {
        self.receiver.stats().await.unwrap().queue("channels received").unwrap().held
    }
}

/// `windows` has the channel windows of the sender and the receiver, unless they are the default.
fn with_pair<T>(link: &str, windows: [Option<usize>; 2], test: impl AsyncFnOnce(Pair) -> T) -> T {
    with_world(1, async |world| {
        let join = async |name, window: Option<usize>| {
            let mut config = Config::lan();
            config.engine.channel_window = window.unwrap_or(config.engine.channel_window);
            devts::join("n1:4000", Sink::default())
                .config(config)
                .runtime(world.machine(name))
                .bind(4000)
                .await
                .unwrap()
        };
        let pair = Pair { sender: join("n1", windows[0]).await, receiver: join("n2", windows[1]).await };
        world.sleep(SECOND).await;
        world
            .apply(&Plan::parse(&format!("at 0s slow n1 from n2 {link}"), 2).unwrap().steps[0].fault)
            .unwrap();
        test(pair).await
    })
}

#[test]
fn request_overtakes_any_number_of_channels_and_large_messages() {
    let beside = |channels, len| {
        with_pair(TEN_MEGABITS, [None; 2], async |pair| {
            pair.flood(channels, len, usize::MAX).await;
            pair.slowest_request(0).await
        })
    };
    for (channels, len) in [(32, 64 << 10), (4, 4 << 20), (32, 500)] {
        let [one, many] = [1, channels].map(|channels| beside(channels, len));
        assert!(many <= 2 * one && many < SECOND / 5, "with messages of {len} B: {one:?} and {many:?}");
    }
}

#[test]
fn smaller_replies_overtake_a_large_one() {
    with_pair(TEN_MEGABITS, [None; 2], async |pair| {
        let large = pair.sender.request(pair.receiver.id(), Get(15_000_000)).timeout(15 * SECOND);
        let others = async { [pair.slowest_request(0).await, pair.slowest_request(100_000).await] };
        let (large, [small, medium]) = futures_util::future::join(large, others).await;
        assert!(large.unwrap()[..] == vec![7; 15_000_000]);
        assert!(small < SECOND / 5 && medium < SECOND / 3, "{small:?}, {medium:?}");
    });
}

#[test]
fn channels_fill_the_link_and_share_it_equally() {
    let totals = with_pair(TEN_MEGABITS, [None; 2], async |pair| {
        pair.flood(8, 64 << 10, usize::MAX).await;
        pair.sender.sleep(13 * SECOND).await;
        pair.totals().await
    });
    assert!(totals.iter().all(|total| (2_200_000..2_800_000).contains(total)), "{totals:?}");
}

/// A simulated connection has 256 KiB in flight, which limits it to 10 MB/s at this latency.
#[test]
fn one_channel_fills_a_long_link() {
    let totals = with_pair("latency 25ms rate 8000000", [None; 2], async |pair| {
        pair.flood(1, 64 << 10, usize::MAX).await;
        pair.totals().await
    });
    assert!(totals[0] > 19_000_000, "{totals:?} in 3 s");
}

#[test]
#[ignore = "slow"]
fn paused_readers_do_not_slow_a_channel_that_is_read() {
    for link in ["latency 25ms rate 8000000", "latency 50ms rate 4000000"] {
        let beside = |channels, len, reads| {
            with_pair(link, [None; 2], async |pair| {
                for _ in 0..channels {
                    pair.flood(1, len, reads).await;
                }
                pair.throughput().await
            })
        };
        let alone = beside(0, 0, 0);
        for (channels, len, reads) in [(20, 64 << 10, 60), (4, 4 << 20, 0)] {
            let total = beside(channels, len, reads);
            assert!(total >= alone / 100 * 95, "{link}: {total} of {alone} B beside {channels} readers");
        }
    }
}

/// Each round drops a waiting `recv`, a waiting `send` and the channel, and then an `open` that was polled.
#[test]
#[ignore = "slow"]
fn dropped_futures_and_channels_return_their_slots_and_windows() {
    with_pair("latency 1ms", [None; 2], async |pair| {
        let open = || pair.sender.open::<_, Bytes, ()>(pair.receiver.id(), Read(usize::MAX));
        let message = Bytes::from(vec![0; 64 << 10]);
        for _ in 0..1100 {
            let channel = open().await.unwrap();
            assert!(channel.recv().now_or_never().is_none());
            while channel.send(message.clone()).now_or_never().is_some() {}
            drop(channel);
            drop(open().now_or_never());
            pair.sender.sleep(SECOND / 50).await;
        }
        assert!(pair.totals().await.iter().step_by(2).all(|total| *total == 256 << 10));
        for node in [&pair.sender, &pair.receiver] {
            let stats = node.stats().await.unwrap();
            for name in ["channels", "channels received"] {
                let queue = stats.queue(name).unwrap();
                assert_eq!((queue.count, queue.refused), (0, 0), "{name}");
            }
        }
        pair.flood(1, 64 << 10, 200).await;
        assert!(pair.unread().await > 2 << 20);
    });
}

#[test]
fn large_messages_complete_one_after_another() {
    let totals = with_pair(TEN_MEGABITS, [None; 2], async |pair| {
        pair.flood(8, 1 << 20, usize::MAX).await;
        pair.totals().await
    });
    assert_eq!(totals.iter().sum::<usize>(), 3 << 20, "{totals:?}");
}

#[test]
fn request_overtakes_hundreds_of_closed_uploads() {
    with_pair(TEN_MEGABITS, [None; 2], async |pair| {
        let mut uploads = Vec::new();
        for _ in 0..600 {
            let channel: Channel<Bytes, ()> = pair.sender.open(pair.receiver.id(), Read(2)).await.unwrap();
            channel.send(vec![0; 64 << 10].into()).await.unwrap();
            channel.close();
            uploads.push(channel);
        }
        assert!(pair.slowest_request(0).await < SECOND / 5);
    });
}

#[test]
fn window_that_either_node_has_configured_stays_a_limit() {
    const WINDOW: usize = 256 << 10;
    for windows in [[None, None], [Some(WINDOW), None], [None, Some(WINDOW)]] {
        let unread = with_pair("latency 1ms", windows, async |pair| {
            pair.flood(1, 64 << 10, 100).await;
            pair.unread().await
        });
        assert_eq!(unread > WINDOW, windows == [None; 2], "{unread} B with {windows:?}");
    }
}

#[test]
#[ignore = "slow"]
fn thousand_unread_channels_stay_within_their_initial_windows() {
    with_pair("latency 1ms", [None; 2], async |pair| {
        pair.flood(1000, 64 << 10, 0).await;
        assert!(pair.slowest_request(0).await < SECOND / 10);
        assert!((128_000 << 10..=256_000 << 10).contains(&pair.unread().await));
    });
}

/// The handler's node takes no more calls, so the channel's bytes stay in flight until the reply has arrived.
#[test]
fn large_reply_reaches_a_handler_behind_which_a_channel_has_stalled() {
    #[derive(Serialize, Deserialize, Event)]
    #[event("bulk.ballast")]
    struct Ballast(Bytes);

    with_pair("latency 1ms rate 12500000", [None; 2], async |pair| {
        pair.flood(4, 64 << 10, usize::MAX).await;
        let sender = pair.sender.id();
        let turn = pair.receiver.call(move |_, cx| {
            Box::pin(async move {
                cx.sleep(2 * SECOND).await;
                cx.request(sender, Get(2_000_000)).await
            })
        });
        let ballast = async {
            for _ in 0..6 {
                pair.sender.send(pair.receiver.id(), Ballast(vec![0; 1 << 20].into())).await.unwrap();
            }
        };
        let (reply, ()) = futures_util::future::join(turn, ballast).await;
        assert_eq!(reply.unwrap().unwrap().len(), 2_000_000);
    });
}
