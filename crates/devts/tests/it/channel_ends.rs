//! Tests how channels end, and byte streams. A channel from a node to itself must behave like any other.

use crate::common::{ArcRuntime, until};
use devts::errors::ChannelError;
use devts::settings::OnPanic;
use devts::{Bytes, Channel, Context, Error, Event, Node, NodeHandle, NodeId, Result};
use futures_util::future::join;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::time::Duration;

on_every_runtime!(
    error_of_the_handler_follows_its_messages,
    byte_streams_carry_many_windows_in_both_directions,
    only_a_closed_byte_stream_looks_complete,
    channel_to_the_node_itself_is_bounded_and_never_hangs,
);

#[derive(Clone, Copy, Debug, Serialize, Deserialize, Event)]
#[event("ends.open")]
enum Open {
    Ignore,
    Refuse,
    Echo,
    /// For this and the later variants, the handler first sends two messages.
    Close,
    Drop,
    Fail,
    Panic,
    Hold,
}

#[derive(Default)]
struct Server(Vec<Channel<Bytes, Bytes>>);

#[devts::node("server")]
impl Node for Server {
    #[on]
    async fn open(&mut self, how: Open, cx: &mut Context<Self>) -> Result {
        let channel = match how {
            Open::Ignore => return Ok(()),
            Open::Refuse => return Err(Error::msg("no such blob")),
            _ => cx.accept::<Bytes, Bytes>()?,
        };
        if let Open::Echo = how {
            // This end uses the traits of tokio, and the other those of `futures-io`.
            let (mut reader, mut writer) = tokio::io::split(channel.into_byte_stream());
            cx.spawn(async move {
                tokio::io::copy(&mut reader, &mut writer).await.unwrap();
                tokio::io::AsyncWriteExt::shutdown(&mut writer).await.unwrap();
            });
            return Ok(());
        }
        channel.send(Bytes::default()).await?;
        channel.send(Bytes::from_static(b"hello")).await?;
        match how {
            Open::Close => channel.close(),
            Open::Fail => return Err(Error::msg("disk full")),
            Open::Panic => std::panic::resume_unwind(Box::new("a bug")),
            Open::Hold => self.0.push(channel),
            _ => {}
        }
        Ok(())
    }
}

/// Runs a test with another node as the peer, and then with the node itself. No channel may remain.
async fn with_each_peer(runtime: ArcRuntime, test: impl AsyncFn(&NodeHandle<Server>, NodeId)) {
    let start = |seeds: Vec<String>| {
        devts::join(seeds, Server::default()).runtime(runtime.clone()).on_panic(OnPanic::Continue)
    };
    let other = start(Vec::new()).await.unwrap();
    let node = start(vec![other.address().to_string()]).must_join().await.unwrap();
    test(&node, other.id()).await;
    test(&node, node.id()).await;
    for node in [&node, &other] {
        until(&runtime, async || node.stats().await.unwrap().queue("channels").unwrap().count == 0).await;
    }
    node.stop().await.unwrap();
    other.stop().await.unwrap();
}

async fn error_of_the_handler_follows_its_messages(runtime: ArcRuntime) {
    with_each_peer(runtime, async |node, peer| {
        let remote = |text: &str| ChannelError::Remote { peer, text: text.into() };
        for (how, messages, error) in [
            (Open::Ignore, 0, ChannelError::NoHandler { peer }),
            (Open::Refuse, 0, remote("no such blob")),
            (Open::Drop, 2, ChannelError::PeerGone { peer }),
            (Open::Fail, 2, remote("disk full")),
            (Open::Panic, 2, remote("panicked: a bug")),
        ] {
            let channel: Channel<Bytes, Bytes> = node.open(peer, how).await.unwrap();
            for _ in 0..messages {
                channel.recv().await.unwrap().unwrap();
            }
            assert_eq!(channel.recv().await, Err(error.clone()), "{how:?}");
            assert_eq!(channel.send(Bytes::default()).await, Err(error), "{how:?}");
        }
        let mistyped: Channel<Bytes, u8> = node.open(peer, Open::Close).await.unwrap();
        assert!(matches!(mistyped.recv().await, Err(ChannelError::Decode { .. })));
    })
    .await;
}

async fn byte_streams_carry_many_windows_in_both_directions(runtime: ArcRuntime) {
    with_each_peer(runtime, async |node, peer| {
        let sent = (0..251).collect::<Vec<u8>>().repeat(10_000);
        let (mut reader, mut writer) = node.open(peer, Open::Echo).await.unwrap().into_byte_stream().split();
        let write = async {
            writer.write_all(&sent).await.unwrap();
            writer.close().await.unwrap();
            assert_eq!(writer.write(b"late").await.unwrap_err().kind(), ErrorKind::BrokenPipe);
        };
        let mut received = Vec::new();
        join(write, reader.read_to_end(&mut received)).await.1.unwrap();
        assert!(received == sent);
    })
    .await;
}

async fn only_a_closed_byte_stream_looks_complete(runtime: ArcRuntime) {
    with_each_peer(runtime, async |node, peer| {
        for (how, expected) in [(Open::Close, Ok(5)), (Open::Drop, Err(ErrorKind::ConnectionReset))] {
            let mut stream = node.open(peer, how).await.unwrap().into_byte_stream();
            let mut received = Vec::new();
            assert_eq!(stream.read_to_end(&mut received).await.map_err(|error| error.kind()), expected);
            assert_eq!(received, b"hello");
            node.sleep(Duration::from_millis(10)).await; // so that the drop has arrived too
            assert_eq!(stream.close().await.is_ok(), expected.is_ok());
        }
    })
    .await;
}

async fn channel_to_the_node_itself_is_bounded_and_never_hangs(runtime: ArcRuntime) {
    let node = devts::join((), Server::default()).runtime(runtime).await.unwrap();
    let in_turn = node.call(|_, cx| {
        Box::pin(async { cx.open::<_, Bytes, Bytes>(cx.id(), Open::Close).await?.recv().await })
    });
    assert_eq!(in_turn.await.unwrap(), Err(ChannelError::Oneself));

    let channel: Channel<Bytes, Bytes> = node.open(node.id(), Open::Hold).await.unwrap();
    let send = || channel.send(vec![0; 256 << 10].into());
    send().await.unwrap();
    assert!(node.with_timeout(Duration::from_millis(50), send()).await.is_err(), "the window is full");
    let (blocked, stopped) = join(send(), node.stop()).await;
    stopped.unwrap();
    assert_eq!(blocked, Err(ChannelError::Stopped));
}
