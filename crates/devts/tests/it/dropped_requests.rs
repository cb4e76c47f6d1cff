//! Tests that a request whose future is dropped gives back what it holds at its peer. Runs in virtual time.

use devts::errors::RequestError;
use devts::handlers::{Deferred, Reply};
use devts::sim::{Fault, World};
use devts::{Context, Event, Node, NodeHandle};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::{HOUR, SECOND, with_world};
use futures_util::future::{join, join_all, select};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

/// The default of `engine.requests`.
const SLOTS: usize = 256;

/// A long poll, which is never answered.
#[derive(Serialize, Deserialize, Event)]
#[event("news.next", reply = ())]
struct Next;

/// Keeps the node busy for this long, and returns how many of these it has handled.
#[derive(Serialize, Deserialize, Event)]
#[event("news.work", reply = u32)]
struct Work(Duration);

#[derive(Default)]
struct News {
    polls: Vec<Reply<()>>,
    discards_abandoned: bool,
    handled: u32,
}

#[devts::node("news")]
impl Node for News {
    #[on]
    fn next(&mut self, _: Next, cx: &mut Context<Self>) -> Deferred<()> {
        if self.discards_abandoned {
            self.polls.retain(Reply::is_awaited);
        }
        let (reply, later) = cx.defer();
        self.polls.push(reply);
        later
    }
    #[on]
    async fn work(&mut self, Work(time): Work, cx: &mut Context<Self>) -> u32 {
        cx.sleep(time).await;
        self.handled += 1;
        self.handled
    }
}

/// A node that serves requests, and one that sends them.
struct Pair {
    world: World,
    server: NodeHandle<News>,
    client: NodeHandle<News>,
}

impl Pair {
    /// Sends a request, and drops it after `time` unless it has completed.
    async fn visit<E: Event>(&self, event: E, time: Duration) {
        let request = self.client.request(self.server.id(), event).timeout(HOUR);
        select(request, pin!(self.world.sleep(time))).await;
    }

    async fn work(&self) -> Result<u32, RequestError> {
        self.client.request(self.server.id(), Work(Duration::ZERO)).await
    }

    /// Returns how many long polls the server holds, and how many of them are awaited.
    async fn polls(&self) -> (usize, usize) {
        self.world.sleep(SECOND).await;
        let count =
            |polls: &[Reply<()>]| (polls.len(), polls.iter().filter(|poll| poll.is_awaited()).count());
        self.server.with(move |news, _| count(&news.polls)).await.unwrap()
    }
}

fn with_pair(discards_abandoned: bool, test: impl AsyncFnOnce(&Pair)) {
    with_world(1, async |world| {
        let join = async |name| {
            let news = News { discards_abandoned, ..News::default() };
            devts::join("n1:4000", news).runtime(world.machine(name)).bind(4000).await.unwrap()
        };
        let pair = Pair { world: world.clone(), server: join("n1").await, client: join("n2").await };
        world.sleep(SECOND).await;
        test(&pair).await;
    });
}

#[test]
fn dropped_long_polls_fail_no_other_request() {
    for discards_abandoned in [true, false] {
        with_pair(discards_abandoned, async |pair| {
            let visit = async |_| {
                pair.visit(Next, 2 * SECOND).await;
                Outcome::Served
            };
            let other = async |_| if pair.work().await.is_ok() { Outcome::Served } else { Outcome::Busy };
            let loads = join(offer(&pair.world, &[(20, 30)], visit), offer(&pair.world, &[(2, 30)], other));
            assert!(loads.await.1.slowest_from(0) < SECOND / 10);
            assert_eq!(pair.polls().await.1, 0);
        });
    }
}

#[test]
fn handler_still_runs_after_all_of_its_requests_were_dropped_at_once() {
    with_pair(true, async |pair| {
        for _ in 0..3 {
            join_all((0..SLOTS).map(|_| pair.visit(Next, SECOND))).await;
            assert_eq!(pair.polls().await, (SLOTS, 0));
        }
    });
}

#[test]
fn dropping_requests_starts_only_a_limited_amount_of_work() {
    with_pair(false, async |pair| {
        for _ in 0..10 {
            join_all((0..SLOTS).map(|_| pair.visit(Next, SECOND / 10))).await;
        }
        assert_eq!(pair.polls().await, (2 * SLOTS, 0));
        assert_eq!(pair.work().await, Ok(1));

        pair.server.with(|news, _| news.polls.clear()).await.unwrap();
        pair.visit(Next, SECOND).await;
        assert_eq!(pair.polls().await, (1, 0));
    });
}

#[test]
fn dropped_requests_that_are_queued_do_not_run() {
    with_pair(true, async |pair| {
        join_all((0..SLOTS).map(|_| pair.visit(Work(SECOND), SECOND / 2))).await;
        assert_eq!(pair.work().await, Ok(2));
        assert_eq!(pair.server.counted().expired, SLOTS as u64 - 1);
    });
}

#[test]
fn dropped_request_still_runs_on_a_node_that_keeps_up() {
    with_pair(true, async |pair| {
        assert_eq!(pair.work().await, Ok(1));
        pair.visit(Work(Duration::ZERO), Duration::from_micros(1)).await;
        assert_eq!(pair.work().await, Ok(3));
    });
}

#[test]
fn dropped_request_does_not_delay_the_stop_of_its_server() {
    with_pair(false, async |pair| {
        pair.visit(Next, SECOND).await;
        let start = pair.world.now();
        pair.server.stop().await.unwrap();
        assert!(pair.world.now() - start < SECOND / 2);
    });
}

#[test]
fn stop_does_not_wait_for_a_cancellation_to_arrive() {
    let times = [false, true].map(|drops_request| {
        let mut time = Duration::ZERO;
        with_pair(false, async |pair| {
            let cut_off = async {
                pair.world.sleep(SECOND / 2).await;
                pair.world.apply(&Fault::isolate(pair.world.at(0).unwrap().id(), 2)).unwrap();
                pair.world.sleep(SECOND / 5).await;
            };
            match drops_request {
                true => _ = join(pair.visit(Next, 3 * SECOND / 5), cut_off).await,
                false => cut_off.await,
            }
            let start = pair.world.now();
            pair.client.stop().await.unwrap();
            time = pair.world.now() - start;
        });
        time
    });
    assert_eq!(times[0], times[1]);
}
