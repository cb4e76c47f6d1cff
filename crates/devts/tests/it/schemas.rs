//! Tests schema checks for snapshots and channel messages: a node only accepts data that it can decode
//! correctly.

use crate::common::{ArcRuntime, stop};
use devts::errors::{ChannelError, JoinError};
use devts::handlers::Events;
use devts::{Channel, Context, Event, Node};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

on_every_runtime!(
    a_state_of_another_type_is_refused,
    joiner_falls_back_to_a_donor_with_a_matching_schema,
    a_state_of_another_type_with_the_same_encoding_is_accepted,
    channel_messages_of_another_type_are_refused,
    ; not in a simulation:
    channel_message_never_overtakes_its_schema: "it needs two threads",
);

/// Defines one node type per state type, all of the same kind.
macro_rules! shops {
    ($($shop:ident $state:ty;)*) => {$(
        #[derive(Default)]
        struct $shop($state);

        #[devts::node("shop")]
        impl Node for $shop {
            #[snapshot]
            fn snapshot(&self) -> $state {
                self.0.clone()
            }

            #[restore]
            fn restore(&mut self, state: $state) {
                self.0 = state;
            }
        }
    )*};
}

macro_rules! accounts {
    ($($account:ident { $($field:ident: $type:ty),* })*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        struct $account { $($field: $type),* }
    )*};
}

accounts! {
    Account { balance: i64, limit: i64 }
    Swapped { limit: i64, balance: i64 }
    Renamed { balance: i64, most: i128 }
}

shops! {
    Unsigned BTreeMap<String, u32>;
    Signed BTreeMap<String, i64>;
    Wide Vec<(String, u64)>;
    Bank Account;
    SwappedBank Swapped;
    RenamedBank Renamed;
}

/// A node that serves snapshots but never restores one.
struct Donor(BTreeMap<String, i64>);

impl Node for Donor {
    fn kind() -> &'static str {
        "shop"
    }

    fn events(events: &mut Events<Donor>) {
        events.snapshot(|donor| Ok(donor.0.clone()));
    }
}

fn stock<T: From<u8>>() -> BTreeMap<String, T> {
    BTreeMap::from([("rice".into(), 7.into()), ("tea".into(), 10.into())])
}

async fn refusal<A: Node, B: Node>(runtime: &ArcRuntime, donor: A, joiner: B) -> String {
    let donor = devts::join((), donor).runtime(runtime.clone()).await.unwrap();
    let result = devts::join(donor.address(), joiner).runtime(runtime.clone()).must_join().await;
    stop([donor]).await;
    match result {
        Err(JoinError::Restore(error)) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

async fn a_state_of_another_type_is_refused(runtime: ArcRuntime) {
    let text = refusal(&runtime, Unsigned(stock()), Signed::default()).await;
    assert!(["[str=u32]", "[str=i64]", "version = 2"].iter().all(|word| text.contains(word)), "{text}");
    let text = refusal(&runtime, Donor(stock()), Unsigned::default()).await;
    assert!(["[(str,i64)]", "[str=u32]"].iter().all(|word| text.contains(word)), "{text}");
    let text = refusal(&runtime, Bank(Account { balance: 5, limit: 100 }), SwappedBank::default()).await;
    assert!(text.contains("field `balance` is read as `limit`"), "{text}");
}

async fn joiner_falls_back_to_a_donor_with_a_matching_schema(runtime: ArcRuntime) {
    let unsigned = devts::join((), Unsigned(stock())).runtime(runtime.clone()).await.unwrap();
    let signed = Donor(BTreeMap::from([("oil".into(), -1)]));
    let signed = devts::join(unsigned.address(), signed).runtime(runtime.clone()).must_join().await.unwrap();
    let joiner = devts::join(unsigned.address(), Signed::default()).runtime(runtime.clone());
    let joiner = joiner.must_join().await.unwrap();
    assert_eq!(joiner.with(|shop, _| shop.0.clone()).await.unwrap(), [("oil".into(), -1)].into());
    stop([joiner]).await;
    stop([signed]).await;
    stop([unsigned]).await;
}

async fn a_state_of_another_type_with_the_same_encoding_is_accepted(runtime: ArcRuntime) {
    let shop = devts::join((), Unsigned(stock())).runtime(runtime.clone()).await.unwrap();
    let wide =
        devts::join(shop.address(), Wide::default()).runtime(runtime.clone()).must_join().await.unwrap();
    let taken = wide.with(|shop, _| shop.0.clone()).await.unwrap();
    assert_eq!(taken, stock::<u64>().into_iter().collect::<Vec<_>>());
    stop([wide]).await;
    stop([shop]).await;
    let bank = Bank(Account { balance: 5, limit: 100 });
    let bank = devts::join((), bank).runtime(runtime.clone()).await.unwrap();
    let renamed = devts::join(bank.address(), RenamedBank::default()).runtime(runtime.clone());
    let renamed = renamed.must_join().await.unwrap();
    assert_eq!(renamed.with(|bank, _| bank.0.clone()).await.unwrap(), Renamed { balance: 5, most: 100 });
    stop([renamed]).await;
    stop([bank]).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.numbers")]
struct Numbers;

#[derive(Serialize, Deserialize, Event)]
#[event("test.signed")]
struct SignedNumbers;

/// Echoes channel messages, converting them to another type.
struct Echo;

#[devts::node("echo")]
impl Node for Echo {
    #[on]
    fn numbers(&mut self, _: Numbers, cx: &mut Context<Self>) -> devts::Result {
        let channel = cx.accept::<Option<u32>, u32>()?;
        cx.spawn(async move {
            while let Ok(Some(number)) = channel.recv().await {
                channel.send(number.unwrap_or(0)).await.ok();
            }
        });
        Ok(())
    }

    #[on]
    fn signed(&mut self, _: SignedNumbers, cx: &mut Context<Self>) -> devts::Result {
        let channel = cx.accept::<i64, i64>()?;
        cx.spawn(async move {
            while let Ok(Some(number)) = channel.recv().await {
                channel.send(number).await.ok();
            }
        });
        Ok(())
    }
}

async fn channel_messages_of_another_type_are_refused(runtime: ArcRuntime) {
    let echo = devts::join((), Echo).runtime(runtime.clone()).await.unwrap();
    let node = devts::join(echo.address(), Echo).runtime(runtime.clone()).must_join().await.unwrap();
    let right: Channel<Option<u32>, u64> = node.open(echo.id(), Numbers).await.unwrap();
    for number in [None, Some(300)] {
        right.send(number).await.unwrap();
        assert_eq!(right.recv().await, Ok(Some(number.unwrap_or(0).into())));
    }
    let wrong_down: Channel<Option<u32>, i64> = node.open(echo.id(), Numbers).await.unwrap();
    wrong_down.send(Some(10)).await.unwrap();
    match wrong_down.recv().await {
        Err(ChannelError::Decode { source, .. }) => {
            let text = source.to_string();
            assert!(text.contains("u32 is read as i64"), "{text}");
        }
        other => panic!("{other:?}"),
    }
    stop([node]).await;
    stop([echo]).await;
}

/// A number whose serialization blocks until another thread has sent a message, or for at most 200 ms.
struct Slow(u32, Option<(Sender<()>, Receiver<()>)>);

impl Serialize for Slow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some((begins, other_sent)) = &self.1 {
            begins.send(()).ok();
            other_sent.recv_timeout(Duration::from_millis(200)).ok(); // expected to time out
        }
        serializer.serialize_u32(self.0)
    }
}

/// A message that arrived before its schema would be decoded as a different number.
async fn channel_message_never_overtakes_its_schema(runtime: ArcRuntime) {
    let echo = devts::join((), Echo).runtime(runtime.clone()).await.unwrap();
    let node = devts::join(echo.address(), Echo).runtime(runtime.clone()).must_join().await.unwrap();
    let channel: Arc<Channel<Slow, i64>> = Arc::new(node.open(echo.id(), SignedNumbers).await.unwrap());
    let ((begins, begun), (sent, other_sent)) = (mpsc::channel(), mpsc::channel());
    #[expect(clippy::disallowed_methods, reason = "two threads send on one channel")]
    let other = thread::spawn({
        let channel = channel.clone();
        move || {
            begun.recv().unwrap();
            let _ = channel.send(Slow(5, None)).now_or_never().expect("there is capacity"); // may be closed
            sent.send(()).ok();
        }
    });
    channel.send(Slow(7, Some((begins, other_sent)))).await.unwrap();
    other.join().unwrap();
    assert_eq!(channel.recv().await, Err(ChannelError::PeerGone { peer: echo.id() }));
    stop([node]).await;
    stop([echo]).await;
}
