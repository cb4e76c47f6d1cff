//! Tests a node that is excluded as a slow receiver: it either restores a snapshot or reports gaps.

use crate::common::gate::gate;
use crate::common::{ArcRuntime, Ledger, Note, Page, ledger, life, stop, until};
use devts::handlers::Gap;
use devts::{Config, Context, Event, Feed, FeedItem, Node, NodeHandle};
use futures_util::FutureExt;
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

in_virtual_time!(
    a_node_that_was_excluded_as_slow_restores_a_snapshot,
    two_nodes_with_the_same_gap_both_restore_a_snapshot,
    own_events_contained_in_a_restored_snapshot_are_applied_once,
    excluded_stateless_node_reports_gaps,
    calls_held_during_a_state_transfer_run_before_the_node_stops,
);

/// Returns a config with small buffers and short timeouts, so that a slow node is excluded quickly.
fn small_buffers() -> Config {
    let mut config = Config::local();
    config.engine.history = 1 << 20;
    config.engine.receive_window = 128 << 10;
    config.engine.slow_after = Duration::from_millis(100);
    config
}

/// More pages than the event history and all receive windows can hold.
const MANY: u64 = 800;

/// Gets `behind` excluded by blocking it in a turn while `emitter` overflows the event history.
async fn exclude<N: Node>(runtime: &ArcRuntime, emitter: &NodeHandle<Ledger>, behind: &NodeHandle<N>) {
    exclude_while(runtime, emitter, behind, async || ()).await;
}

/// Like `exclude`, but runs `last` before the blocked turn is released.
async fn exclude_while<N: Node>(
    runtime: &ArcRuntime,
    emitter: &NodeHandle<Ledger>,
    behind: &NodeHandle<N>,
    last: impl AsyncFnOnce(),
) {
    let (release, released) = gate();
    let blocked = behind.call(move |_, _| Box::pin(released));
    let emitting = async {
        for number in 0..MANY {
            emitter.emit(Page::new(number)).include_self().await.unwrap();
        }
        until(runtime, async || emitter.stats().await.unwrap().queue("batch").unwrap().held == 0).await;
        last().await;
        release();
    };
    join(blocked, emitting).await.0.unwrap();
}

async fn three_nodes(runtime: &ArcRuntime) -> [NodeHandle<Ledger>; 3] {
    let first = ledger(runtime, ()).config(small_buffers()).await.unwrap();
    let seed = first.address();
    let second = ledger(runtime, seed).config(small_buffers()).must_join().await.unwrap();
    let third = ledger(runtime, seed).config(small_buffers()).must_join().await.unwrap();
    [first, second, third]
}

/// Drains the feed, and returns the numbers of received and missed pages.
fn followed(mut pages: Feed<Page>) -> (u64, u64) {
    let mut seen = 0;
    let mut missed = 0;
    while let Some(Some(next)) = pages.next().now_or_never() {
        match next {
            FeedItem::Item(page) => {
                assert_eq!(page.0, seen + missed);
                seen += 1;
            }
            FeedItem::Lagged(count) => missed += count,
        }
    }
    (seen, missed)
}

async fn a_node_that_was_excluded_as_slow_restores_a_snapshot(runtime: ArcRuntime) {
    let [first, second, behind] = three_nodes(&runtime).await;
    let origin = life(&first);
    let pages = behind.follow::<Page>();
    exclude(&runtime, &first, &behind).await;
    until(&runtime, async || {
        behind.with(move |ledger, _| ledger.of(origin).last().copied()).await.unwrap() == Some(MANY - 1)
    })
    .await;
    let (restored, gaps, complete) = behind
        .with(move |ledger, _| {
            let complete = ledger.of(origin).iter().copied().eq(0..MANY);
            (ledger.restored, ledger.gaps.clone(), complete)
        })
        .await
        .unwrap();
    assert!(restored && gaps.is_empty() && complete, "restored: {restored}, {gaps:?}, complete: {complete}");
    assert_eq!(behind.counted().missed, 0);
    let (seen, missed) = followed(pages);
    assert!(missed > 0 && seen + missed == MANY, "{missed} missed, {seen} received");
    stop([behind, second, first]).await;
}

/// The restored snapshot already contains events that this node emitted with `include_self` but has not
/// handled yet.
async fn own_events_contained_in_a_restored_snapshot_are_applied_once(runtime: ArcRuntime) {
    let [first, second, behind] = three_nodes(&runtime).await;
    let origin = life(&first);
    let behind_origin = life(&behind);
    exclude_while(&runtime, &first, &behind, async || {
        until(&runtime, async || behind.counted().engine.events_missed > 0).await;
        for number in 0..10 {
            behind.emit(Note(number)).include_self().await.unwrap();
        }
    })
    .await;
    behind.emit(Note(10)).include_self().await.unwrap();
    let last = async |origin| behind.with(move |ledger, _| ledger.of(origin).last().copied()).await.unwrap();
    until(&runtime, async || last(origin).await == Some(MANY - 1) && last(behind_origin).await == Some(10))
        .await;
    let (restored, notes) =
        behind.with(move |ledger, _| (ledger.restored, ledger.of(behind_origin))).await.unwrap();
    assert!(restored && notes == (0..=10).collect::<Vec<_>>(), "restored: {restored}, {notes:?}");
    stop([behind, second, first]).await;
}

/// Neither node may restore the other's snapshot, which is missing the same events.
async fn two_nodes_with_the_same_gap_both_restore_a_snapshot(runtime: ArcRuntime) {
    let [first, one, other] = three_nodes(&runtime).await;
    let origin = life(&first);
    let (release, released) = gate();
    let blocked = other.call(move |_, _| Box::pin(released));
    join(blocked, async {
        exclude(&runtime, &first, &one).await;
        release();
    })
    .await
    .0
    .unwrap();
    for behind in [&one, &other] {
        until(&runtime, async || {
            behind.with(move |ledger, _| ledger.of(origin).last().copied()).await.unwrap() == Some(MANY - 1)
        })
        .await;
        let (gaps, complete) = behind
            .with(move |ledger, _| (ledger.gaps.clone(), ledger.of(origin).iter().copied().eq(0..MANY)))
            .await
            .unwrap();
        assert!(gaps.is_empty() && complete, "{gaps:?}, complete: {complete}");
    }
    stop([other, one, first]).await;
}

/// A stateless node that checks that events and gaps together cover every sequence number.
#[derive(Default)]
struct Listener {
    handled: u64,
    missed: u64,
    wrong: Vec<String>,
}

#[devts::node("listener")]
impl Node for Listener {
    #[on]
    fn page(&mut self, page: Page) {
        let number = page.0;
        if number != self.handled + self.missed {
            self.wrong.push(format!("{number} after {} and {}", self.handled, self.missed));
        }
        self.handled += 1;
    }

    async fn gap(&mut self, gap: Gap, cx: &mut Context<Self>) {
        assert_eq!(gap.origin, cx.origin());
        self.missed += gap.last - gap.first + 1;
    }
}

async fn excluded_stateless_node_reports_gaps(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).config(small_buffers()).await.unwrap();
    let behind =
        devts::join(first.address(), Listener::default()).runtime(runtime.clone()).config(small_buffers());
    let behind = behind.must_join().await.unwrap();
    let pages = behind.follow::<Page>();
    exclude(&runtime, &first, &behind).await;
    until(&runtime, async || behind.with(|node, _| node.handled + node.missed).await.unwrap() == MANY).await;
    let (missed, wrong) = behind.with(|node, _| (node.missed, node.wrong.clone())).await.unwrap();
    assert!(missed > 0 && wrong.is_empty(), "missed {missed}, {wrong:?}");
    assert_eq!(behind.counted().missed, missed);
    assert_eq!(followed(pages), (MANY - missed, missed));
    behind.stop().await.unwrap();
    first.stop().await.unwrap();
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.pay")]
struct Pay;

/// Counts payments.
#[derive(Default)]
struct Shop(Arc<AtomicU64>);

#[devts::node("shop")]
impl Node for Shop {
    #[on]
    fn page(&mut self, _: Page) {}

    #[on]
    fn pay(&mut self, _: Pay) {
        self.0.fetch_add(1, Relaxed);
    }

    #[snapshot]
    fn snapshot(&self) -> u64 {
        0
    }

    #[restore]
    fn restore(&mut self, _: u64) {}
}

/// The node is waiting for a snapshot from a donor that is blocked in a turn.
async fn calls_held_during_a_state_transfer_run_before_the_node_stops(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).config(small_buffers()).await.unwrap();
    let mut long_timeout = small_buffers();
    long_timeout.donor_timeout = Duration::from_secs(3600);
    let shop = |shop| {
        devts::join(first.address(), shop).runtime(runtime.clone()).config(long_timeout.clone()).must_join()
    };
    let paid = Arc::new(AtomicU64::new(0));
    let donor = shop(Shop::default()).await.unwrap();
    let behind = shop(Shop(paid.clone())).await.unwrap();
    let (release, released) = gate();
    let blocked = donor.call(move |_, _| Box::pin(released));
    join(blocked, async {
        exclude_while(&runtime, &first, &behind, async || {
            until(&runtime, async || behind.counted().engine.events_missed > 0).await;
        })
        .await;
        // A call may overtake events, but is held back until the state transfer completes.
        until(&runtime, async || behind.stats().await.unwrap().snapshot.is_some()).await;
        first.send(behind.id(), Pay).delivered().await.unwrap();
        assert_eq!(paid.load(Relaxed), 0, "the call is still held back");
        behind.stop().await.unwrap();
        assert_eq!(paid.load(Relaxed), 1);
        release();
    })
    .await
    .0
    .unwrap();
    stop([donor]).await;
    stop([first]).await;
}
