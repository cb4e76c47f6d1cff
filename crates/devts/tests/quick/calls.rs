//! Tests `send` and `request`: ordering, responses and errors.

use crate::common::{ArcRuntime, Count, Fail, Note, ledger, ledgers, life, stop, until};
use devts::errors::{ChannelError, RequestError, SendError, TurnError};
use devts::handlers::{Answer, Deferred, Events, Handler, Reply};
use devts::settings::OnPanic;
use devts::{Context, Event, Feed, FeedItem, Node, NodeHandle, NodeId};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize, Serializer};
use std::time::Duration;

on_every_runtime!(
    sends_arrive_in_order,
    sends_and_requests_share_one_order,
    calls_to_nonmembers_return_the_event,
    request_returns_a_reply_or_a_typed_error,
    deferred_replies_reach_the_caller,
    timed_out_requests_do_not_count_against_the_limit,
    a_node_can_send_to_itself_and_request_from_itself,
    deadlocks_are_reported,
    a_reply_that_cannot_be_encoded_is_reported,
);

in_virtual_time!(
    a_request_times_out_at_its_deadline,
    a_slow_handler_delays_only_its_own_node,
    batched_requests_behave_like_individual_ones,
);

async fn sends_arrive_in_order(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let to = nodes[1].id();
    for number in 0..1000 {
        nodes[0].send(to, Note(number)).await.unwrap();
    }
    nodes[0].send(to, Note(1000)).delivered().await.unwrap();
    let origin = life(&nodes[0]);
    until(&runtime, async || nodes[1].with(move |ledger, _| ledger.of(origin).len()).await.unwrap() == 1001)
        .await;
    let notes = nodes[1].with(move |ledger, _| ledger.of(origin)).await.unwrap();
    assert_eq!(notes, (0..=1000).collect::<Vec<_>>());
    stop(nodes).await;
}

async fn sends_and_requests_share_one_order(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let to = nodes[1].id();
    for number in 1..=50 {
        nodes[0].send(to, Note(number)).await.unwrap();
        assert_eq!(nodes[0].request(to, Count).await.unwrap(), number);
    }
    stop(nodes).await;
}

async fn calls_to_nonmembers_return_the_event(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    let unknown_id = NodeId::new(1).unwrap();
    let error = nodes[0].send(unknown_id, Note(1)).await.unwrap_err();
    assert!(matches!(error, SendError::NotMember { to, .. } if to == unknown_id), "{error}");
    assert_eq!(error.into_event(), Some(Note(1)));
    let error = nodes[0].request(unknown_id, Count).await.unwrap_err();
    assert_eq!((error.peer(), error.is_retryable()), (Some(unknown_id), true));
    let error = nodes[0].open::<_, u8, u8>(unknown_id, Note(1)).await.unwrap_err();
    assert_eq!(error, ChannelError::NotMember { to: unknown_id });
    stop(nodes).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.unhandled", reply = String)]
struct Unhandled;

async fn request_returns_a_reply_or_a_typed_error(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let to = nodes[1].id();
    assert_eq!(nodes[0].request(to, Count).await, Ok(0));
    let error = nodes[0].request(to, Fail { panic: false }).await.unwrap_err();
    assert_eq!(error, RequestError::Remote { to, text: "failed on purpose".into() });
    let error = nodes[0].request(to, Fail { panic: true }).await.unwrap_err();
    assert_eq!(error, RequestError::Remote { to, text: "panicked: on purpose".into() });
    let error = nodes[0].request(to, Unhandled).await.unwrap_err();
    assert_eq!(error, RequestError::NoHandler { to, name: "test.unhandled" });
    assert_eq!(nodes[0].request(to, Count).await, Ok(0));
    stop(nodes).await;
}

/// Makes the handler sleep for `millis` or send a request to another node before it replies.
#[derive(Serialize, Deserialize, Event)]
#[event("test.wait", reply = u32)]
struct Wait {
    millis: u32,
    /// The id of the node to which the handler sends a request, or 0 for none.
    ask: u64,
}

fn wait(millis: u32) -> Wait {
    Wait { millis, ask: 0 }
}

struct Waiter {
    runtime: ArcRuntime,
    /// The reply handles of requests that are never answered.
    kept: Vec<Reply<u32>>,
}

impl Waiter {
    fn new(runtime: &ArcRuntime) -> Waiter {
        Waiter { runtime: runtime.clone(), kept: Vec::new() }
    }
}

#[devts::node("waiter")]
impl Node for Waiter {
    #[on]
    async fn wait(&mut self, event: Wait, cx: &mut Context<Self>) -> devts::Result<u32> {
        if let Some(other) = NodeId::new(event.ask) {
            let ask = Wait { millis: event.millis, ask: cx.id().get() };
            return Ok(cx.request(other, ask).timeout(Duration::from_secs(30)).await?);
        }
        self.runtime.sleep(Duration::from_millis(event.millis.into())).await;
        Ok(event.millis)
    }

    #[on]
    fn later(&mut self, event: Later, cx: &mut Context<Self>) -> Deferred<u32> {
        let (reply, later) = cx.defer();
        assert!(reply.is_awaited());
        match event {
            Later::Answer => {
                cx.spawn(async move { reply.send(7) });
            }
            Later::Fail => reply.fail(devts::Error::msg("failed later")),
            Later::Drop => drop(reply),
            Later::Never => self.kept.push(reply),
        }
        later
    }
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.later", reply = u32)]
enum Later {
    Answer,
    Fail,
    Drop,
    Never,
}

async fn waiters(runtime: &ArcRuntime, count: usize) -> Vec<NodeHandle<Waiter>> {
    let mut nodes = vec![devts::join((), Waiter::new(runtime)).runtime(runtime.clone()).await.unwrap()];
    while nodes.len() < count {
        let seed = nodes[0].address();
        let node = devts::join(seed, Waiter::new(runtime)).runtime(runtime.clone()).must_join();
        nodes.push(node.await.unwrap());
    }
    for node in &nodes {
        until(runtime, async || node.view().len() == count).await;
    }
    nodes
}

async fn a_request_times_out_at_its_deadline(runtime: ArcRuntime) {
    let nodes = waiters(&runtime, 2).await;
    let me = nodes[0].id();
    let to = nodes[1].id();
    for to in [to, me] {
        let error = nodes[0].request(to, wait(400)).timeout(Duration::from_millis(20)).await.unwrap_err();
        assert!(error.is_timeout() && error.to_string().contains("test.wait"), "{error}");
    }
    // A request whose deadline expires while it is in the mailbox is not executed.
    assert_eq!(nodes[0].request(to, wait(1)).await, Ok(1));
    stop(nodes).await;
}

async fn deferred_replies_reach_the_caller(runtime: ArcRuntime) {
    let nodes = waiters(&runtime, 2).await;
    for to in [nodes[0].id(), nodes[1].id()] {
        assert_eq!(nodes[0].request(to, Later::Answer).await, Ok(7));
        let error = nodes[0].request(to, Later::Fail).await.unwrap_err();
        assert_eq!(error, RequestError::Remote { to, text: "failed later".into() });
        let error = nodes[0].request(to, Later::Drop).await.unwrap_err();
        assert_eq!(
            error,
            RequestError::Remote { to, text: "the handler dropped the request without a reply".into() }
        );
    }
    stop(nodes).await;
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.mixed", reply = u32)]
enum Mixed {
    Answer(u32),
    Defer(u32),
    Fail,
    Panic,
    /// Subscribes to `Mixed` events.
    Follow,
    Sleep,
}

struct Mixer {
    runtime: ArcRuntime,
    followed: Option<Feed<Mixed>>,
}

impl Handler<Mixed> for Mixer {
    async fn handle(&mut self, event: Mixed, cx: &mut Context<Self>) -> devts::Result<Answer<u32>> {
        match event {
            Mixed::Answer(number) => return Ok(Answer::Now(number)),
            Mixed::Defer(number) => {
                let (reply, later) = cx.defer();
                let runtime = self.runtime.clone();
                cx.spawn(async move {
                    runtime.sleep(Duration::from_millis(5)).await;
                    reply.send(number);
                });
                return Ok(Answer::Later(later));
            }
            Mixed::Fail => return Err(devts::Error::msg("failed")),
            Mixed::Panic => panic!("in a handler"),
            Mixed::Follow => self.followed = Some(cx.follow()),
            Mixed::Sleep => self.runtime.sleep(Duration::from_secs(1)).await,
        }
        Ok(Answer::Now(0))
    }
}

impl Node for Mixer {
    fn kind() -> &'static str {
        "mixer"
    }

    fn events(on: &mut Events<Self>) {
        on.event::<Mixed>();
    }
}

/// Requests that arrive together are handled in shared turns. The last two time out while `Sleep` runs, and
/// are never executed.
async fn batched_requests_behave_like_individual_ones(runtime: ArcRuntime) {
    use Mixed::{Answer, Defer, Fail, Follow, Panic, Sleep};
    let mixer = Mixer { runtime: runtime.clone(), followed: None };
    let mixer = devts::join((), mixer).runtime(runtime.clone()).on_panic(OnPanic::Continue).await.unwrap();
    let caller = ledger(&runtime, mixer.address()).await.unwrap();
    let to = mixer.id();
    let request = |event| caller.request(to, event).timeout(Duration::from_millis(500));
    let first = [Answer(1), Fail, Defer(2), Answer(3), Panic, Answer(4), Defer(5), Follow];
    let later = [Answer(6), Fail, Answer(7), Sleep, Answer(8), Answer(9)];
    let answers = join_all(first.into_iter().chain(later).map(request)).await;
    let remote = |text: &str| Err(RequestError::Remote { to, text: text.into() });
    let late = Err(RequestError::Timeout { to, name: "test.mixed", after: Duration::from_millis(500) });
    let expected = [
        Ok(1),
        remote("failed"),
        Ok(2),
        Ok(3),
        remote("panicked: in a handler"),
        Ok(4),
        Ok(5),
        Ok(0),
        Ok(6),
        remote("failed"),
        Ok(7),
        late.clone(),
        late.clone(),
        late,
    ];
    assert_eq!(answers, expected);
    until(&runtime, async || mixer.counted().expired == 2).await;
    let mut followed = mixer.with(|mixer, _| mixer.followed.take()).await.unwrap().unwrap();
    let handled = [Follow, Answer(6), Fail, Answer(7), Sleep];
    for event in handled {
        assert_eq!(followed.next().await, Some(FeedItem::Item(event)));
    }
    stop([caller]).await;
    stop([mixer]).await;
}

/// Sends more requests in total than a peer may have pending. Requests that have timed out must release their
/// slots.
async fn timed_out_requests_do_not_count_against_the_limit(runtime: ArcRuntime) {
    let nodes = waiters(&runtime, 2).await;
    let to = nodes[1].id();
    for _ in 0..2 {
        let requests =
            (0..250).map(|_| nodes[0].request(to, Later::Never).timeout(Duration::from_millis(300)));
        for error in join_all(requests).await {
            assert!(error.as_ref().is_err_and(RequestError::is_timeout), "{error:?}");
        }
        let is_abandoned = |node: &mut Waiter| !node.kept.iter().any(Reply::is_awaited);
        until(&runtime, async || nodes[1].with(move |node, _| is_abandoned(node)).await.unwrap()).await;
    }
    assert_eq!(nodes[0].request(to, Later::Answer).await, Ok(7));
    stop(nodes).await;
}

async fn a_node_can_send_to_itself_and_request_from_itself(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    let me = nodes[0].id();
    nodes[0].send(me, Note(1)).await.unwrap();
    nodes[0].send(me, Note(2)).delivered().await.unwrap();
    assert_eq!(nodes[0].request(me, Count).await, Ok(2));
    let error = nodes[0].request(me, Fail { panic: true }).await.unwrap_err();
    assert!(matches!(error, RequestError::Remote { .. }), "{error}");
    let error = nodes[0].request(me, Unhandled).await.unwrap_err();
    assert_eq!(error, RequestError::NoHandler { to: me, name: "test.unhandled" });
    stop(nodes).await;
}

async fn deadlocks_are_reported(runtime: ArcRuntime) {
    let nodes = waiters(&runtime, 2).await;
    let a = nodes[0].id();
    let b = nodes[1].id();
    let to_itself = Wait { millis: 1, ask: b.get() };
    let error = nodes[0].request(b, to_itself).timeout(Duration::from_secs(30)).await.unwrap_err();
    assert!(matches!(&error, RequestError::Remote { text, .. } if text.contains("deadlock")), "{error}");
    // A cycle: the handler on `b` sends a request to `a`, whose handler sends one back to `b`.
    let in_a_cycle = Wait { millis: 1, ask: a.get() };
    let error = nodes[0].request(b, in_a_cycle).timeout(Duration::from_secs(30)).await.unwrap_err();
    assert!(matches!(&error, RequestError::Remote { text, .. } if text.contains("deadlock")), "{error}");
    let inside =
        nodes[0].call(move |_, cx| Box::pin(async move { cx.request(a, wait(1)).await })).await.unwrap();
    assert!(matches!(inside, Err(RequestError::Deadlock { .. })), "{inside:?}");
    let handle = nodes[0].clone();
    let inside =
        nodes[0].call(move |_, _| Box::pin(async move { handle.with(|_, _| ()).await })).await.unwrap();
    assert_eq!(inside, Err(TurnError::Deadlock));
    assert_eq!(nodes[0].request(b, wait(1)).await, Ok(1));
    stop(nodes).await;
}

async fn a_slow_handler_delays_only_its_own_node(runtime: ArcRuntime) {
    let nodes = waiters(&runtime, 3).await;
    let slow = nodes[1].id();
    let quick = nodes[2].id();
    let blocked = nodes[0].request(slow, wait(1500));
    let others = async {
        for _ in 0..100 {
            nodes[0].request(quick, wait(0)).await.unwrap();
        }
        runtime.now()
    };
    let stamped = async {
        assert_eq!(blocked.await, Ok(1500));
        runtime.now()
    };
    let (slow, quick) = join(stamped, others).await;
    assert!(quick < slow, "the quick node replies while the slow handler runs");
    stop(nodes).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.unencodable", reply = Unencodable)]
struct AskUnencodable;

/// A reply whose `Serialize` fails.
#[derive(Deserialize, Debug, PartialEq)]
struct Unencodable;

impl Serialize for Unencodable {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("cannot be encoded")
    }
}

struct Replier;

#[devts::node("replier")]
impl Node for Replier {
    #[on]
    fn ask(&mut self, _: AskUnencodable) -> Unencodable {
        Unencodable
    }
}

/// Sends more requests than a peer may have pending, to check that failed requests release their slots.
async fn a_reply_that_cannot_be_encoded_is_reported(runtime: ArcRuntime) {
    let node = devts::join((), Replier).runtime(runtime.clone()).on_panic(OnPanic::Continue).await.unwrap();
    let other = ledger(&runtime, node.address()).must_join().await.unwrap();
    for _ in 0..300 {
        let refused = other.request(node.id(), AskUnencodable).await;
        assert!(matches!(refused, Err(RequestError::Remote { .. })), "{refused:?}");
    }
    let refused = node.request(node.id(), AskUnencodable).await;
    assert!(matches!(refused, Err(RequestError::Remote { .. })), "{refused:?}");
    stop([other]).await;
    node.stop().await.unwrap();
}
