//! Tests channels: bidirectional messages, backpressure and closing.

use crate::common::{ArcRuntime, Ledger, ledger, until};
use devts::errors::ChannelError;
use devts::{Channel, Config, Context, Event, Node, NodeHandle};
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::time::Duration;

on_every_runtime!(
    channels_carry_messages_in_both_directions,
    messages_sent_before_a_channel_is_open_arrive,
    messages_sent_before_a_channel_is_dropped_arrive,
    final_message_arrives_when_receiver_drops_the_channel,
    #[ignore = "slow"]
    both_ends_can_close_a_channel_concurrently,
    dropping_a_channel_with_full_windows_frees_it,
    channel_errors_report_why_it_closed,
    opening_too_many_channels_fails_with_busy,
);

#[derive(Serialize, Deserialize, Event)]
#[event("test.unhandled", reply = String)]
struct Unhandled;

#[derive(Serialize, Deserialize, Event)]
#[event("test.echo")]
struct Echo {
    accept: bool,
}

/// Opens a channel on which the receiver sends `count` numbers.
#[derive(Serialize, Deserialize, Event)]
#[event("test.numbers")]
struct Numbers {
    count: u64,
    close: bool,
}

/// Opens a channel on which the receiver reads one message, responds, and drops the channel.
#[derive(Serialize, Deserialize, Event)]
#[event("test.upload")]
struct Upload;

struct Echoes;

#[devts::node("echoes")]
impl Node for Echoes {
    #[on]
    fn upload(&mut self, _: Upload, cx: &mut Context<Self>) -> devts::Result {
        let channel = cx.accept::<String, Vec<u8>>()?;
        let clock = cx.handle();
        cx.spawn(async move {
            clock.sleep(Duration::from_millis(100)).await; // let the sender fill the window
            channel.recv().await.unwrap();
            channel.send("it is full".into()).await.unwrap();
        });
        Ok(())
    }

    #[on]
    fn numbers(&mut self, Numbers { count, close }: Numbers, cx: &mut Context<Self>) -> devts::Result {
        let channel = cx.accept::<(), u64>()?;
        cx.spawn(async move {
            for number in 0..count {
                channel.send(number).await.unwrap();
            }
            if close {
                channel.close();
            }
        });
        Ok(())
    }

    #[on]
    fn echo(&mut self, event: Echo, cx: &mut Context<Self>) -> devts::Result {
        if event.accept {
            let channel = cx.accept::<String, usize>()?;
            assert_eq!(cx.accept::<String, usize>().unwrap_err(), ChannelError::NotOpened);
            cx.spawn(async move {
                while let Ok(Some(text)) = channel.recv().await {
                    channel.send(text.len()).await.ok();
                }
                channel.close();
            });
        }
        Ok(())
    }
}

async fn echoes(runtime: &ArcRuntime) -> (NodeHandle<Echoes>, NodeHandle<Ledger>) {
    let echoes = devts::join((), Echoes).runtime(runtime.clone()).await.unwrap();
    let node = ledger(runtime, echoes.address()).must_join().await.unwrap();
    (echoes, node)
}

async fn channels_carry_messages_in_both_directions(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    let channel: Channel<String, usize> = node.open(echoes.id(), Echo { accept: true }).await.unwrap();
    assert_eq!(channel.peer(), echoes.id());
    // Send more than one flow control window, so that the receiver has to return credit.
    let texts: Vec<usize> = (0..400).map(|number| number * 10).collect();
    let sending = async {
        for len in &texts {
            channel.send("x".repeat(*len)).await.unwrap();
        }
        channel.close();
    };
    let receiving = async {
        let mut lengths = Vec::new();
        while let Some(len) = channel.recv().await.unwrap() {
            lengths.push(len);
        }
        lengths
    };
    let ((), lengths) = join(sending, receiving).await;
    assert_eq!(lengths, texts);
    assert_eq!(channel.send(String::new()).await, Err(ChannelError::Closed));
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.bulk")]
struct Bulk(Vec<u8>);

/// The call that opens the channel is queued behind other calls in the outgoing buffer.
async fn messages_sent_before_a_channel_is_open_arrive(runtime: ArcRuntime) {
    let echoes = devts::join((), Echoes).runtime(runtime.clone()).await.unwrap();
    let mut config = Config::local();
    config.engine.session = 128 << 10;
    let node = ledger(&runtime, echoes.address()).config(config).must_join().await.unwrap();
    let to = echoes.id();
    let opened = node.call(move |_, cx| {
        Box::pin(async move {
            (0..20).for_each(|_| cx.send(to, Bulk(vec![0; 20 << 10])).unwrap());
            let channel: Channel<String, usize> = cx.open(to, Echo { accept: true }).await.unwrap();
            channel.send("abc".into()).await.unwrap();
            channel.close();
            channel
        })
    });
    let channel = opened.await.unwrap();
    assert_eq!((channel.recv().await, channel.recv().await), (Ok(Some(3)), Ok(None)));
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

async fn messages_sent_before_a_channel_is_dropped_arrive(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    for close in [true, false] {
        let channel: Channel<(), u64> =
            node.open(echoes.id(), Numbers { count: 10_000, close }).await.unwrap();
        for number in 0..10_000 {
            assert_eq!(channel.recv().await, Ok(Some(number)));
        }
        let peer_gone = ChannelError::PeerGone { peer: echoes.id() };
        assert_eq!(channel.recv().await, if close { Ok(None) } else { Err(peer_gone.clone()) });
        until(&runtime, async || channel.send(()).await == Err(peer_gone.clone())).await;
    }
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

async fn final_message_arrives_when_receiver_drops_the_channel(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    let peer = echoes.id();
    for _ in 0..5 {
        let channel: Channel<Vec<u8>, String> = node.open(peer, Upload).await.unwrap();
        let sending = async { while channel.send(vec![0; 10_000]).await.is_ok() {} };
        let receiving = async { [channel.recv().await, channel.recv().await] };
        let ((), received) = join(sending, receiving).await;
        assert_eq!(received, [Ok(Some("it is full".into())), Err(ChannelError::PeerGone { peer })]);
    }
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

async fn both_ends_can_close_a_channel_concurrently(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    for _ in 0..1000 {
        let channel: Channel<(), u64> =
            node.open(echoes.id(), Numbers { count: 1, close: true }).await.unwrap();
        channel.close();
        assert_eq!((channel.recv().await, channel.recv().await), (Ok(Some(0)), Ok(None)));
    }
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

async fn dropping_a_channel_with_full_windows_frees_it(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    let channel: Channel<String, usize> = node.open(echoes.id(), Echo { accept: true }).await.unwrap();
    // The peer keeps reading until its responses fill this node's window, because this node never reads.
    let filling = async {
        loop {
            channel.send("x".into()).await.unwrap();
        }
    };
    let full = async {
        let count = async || node.stats().await.unwrap().queue("channels").unwrap().held;
        until(&runtime, async || count().await > 200 << 10).await;
    };
    futures_util::future::select(std::pin::pin!(filling), std::pin::pin!(full)).await;
    drop(channel);
    for node in [&*node, &*echoes] {
        until(&runtime, async || node.stats().await.unwrap().queue("channels").unwrap().count == 0).await;
    }
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

async fn opening_too_many_channels_fails_with_busy(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    let mut channels: Vec<Channel<String, usize>> = Vec::new();
    for _ in 0..1024 {
        channels.push(node.open(echoes.id(), Echo { accept: true }).await.unwrap());
    }
    let refused: Channel<String, usize> = node.open(echoes.id(), Echo { accept: true }).await.unwrap();
    let error = refused.recv().await.unwrap_err();
    assert_eq!(error, ChannelError::Busy { peer: echoes.id() });
    assert!(error.is_retryable() && error.to_string().contains("too many open channels"), "{error}");
    channels.pop();
    let next: Channel<String, usize> = node.open(echoes.id(), Echo { accept: true }).await.unwrap();
    next.send("abc".into()).await.unwrap();
    assert_eq!(next.recv().await, Ok(Some(3)));
    node.stop().await.unwrap();
    echoes.stop().await.unwrap();
}

async fn channel_errors_report_why_it_closed(runtime: ArcRuntime) {
    let (echoes, node) = echoes(&runtime).await;
    let peer = echoes.id();
    let unhandled: Channel<String, usize> = node.open(peer, Echo { accept: false }).await.unwrap();
    assert_eq!(unhandled.recv().await, Err(ChannelError::NoHandler { peer }));
    let unknown: Channel<String, usize> = node.open(peer, Unhandled).await.unwrap();
    assert_eq!(unknown.recv().await, Err(ChannelError::NoHandler { peer }));
    let other_types: Channel<u8, String> = node.open(peer, Echo { accept: true }).await.unwrap();
    other_types.send(200).await.unwrap();
    assert_eq!(
        other_types.recv().await,
        Ok(None),
        "the peer cannot decode the message, and closes the channel"
    );
    let open: Channel<String, usize> = node.open(peer, Echo { accept: true }).await.unwrap();
    open.send("abc".into()).await.unwrap();
    assert_eq!(open.recv().await, Ok(Some(3)));
    echoes.stop().await.unwrap();
    assert_eq!(open.recv().await, Err(ChannelError::PeerGone { peer }));
    node.stop().await.unwrap();
}
