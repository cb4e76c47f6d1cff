//! Tests connections to the cluster port from clients that are not devts nodes.

use crate::common::{ArcRuntime, Count, ledger, stop};
use devts::Config;
use devts::rt::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use futures_util::future::poll_immediate;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

on_every_runtime!(foreign_connections_do_not_disturb_members,);

in_virtual_time!(
    oldest_idle_connection_is_evicted_at_the_handshake_limit,
    all_members_at_one_address_can_be_in_a_handshake_at_once,
);

type Connection = Box<dyn Stream>;

async fn connect(runtime: &ArcRuntime, address: SocketAddr) -> Connection {
    runtime.transport().connect(address).await.unwrap()
}

/// Waits until the peer closes the connection.
async fn wait_closed(stream: &mut Connection) {
    let mut scratch = [0; 4096];
    while poll_fn(|cx| Pin::new(&mut *stream).poll_read(cx, &mut scratch)).await.is_ok_and(|len| len > 0) {}
}

async fn oldest_idle_connection_is_evicted_at_the_handshake_limit(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.ungreeted = 16;
    let node = ledger(&runtime, ()).config(config).await.unwrap();
    let mut silent = Vec::new();
    while silent.len() < 16 {
        silent.push(connect(&runtime, node.address()).await);
    }
    let other = ledger(&runtime, node.address()).must_join().await.unwrap();
    wait_closed(&mut silent[0]).await;
    assert_eq!(
        poll_immediate(wait_closed(&mut silent[15])).await,
        None,
        "the newest connection still has five seconds"
    );
    assert_eq!(node.counted().connections_refused, 1);
    stop([other, node]).await;
}

async fn all_members_at_one_address_can_be_in_a_handshake_at_once(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.ungreeted = 1;
    let node = ledger(&runtime, ()).config(config).await.unwrap();
    let first = ledger(&runtime, node.address()).must_join().await.unwrap();
    let second = ledger(&runtime, node.address()).must_join().await.unwrap();
    let mut silent = Vec::new();
    for refused in [0, 0, 0, 1] {
        silent.push(connect(&runtime, node.address()).await);
        runtime.sleep(Duration::from_millis(100)).await;
        assert_eq!(node.counted().connections_refused, refused);
    }
    stop([second, first, node]).await;
}

async fn foreign_connections_do_not_disturb_members(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let other = ledger(&runtime, node.address()).must_join().await.unwrap();
    for _ in 0..300 {
        drop(connect(&runtime, node.address()).await);
    }
    let mut http = connect(&runtime, node.address()).await;
    let request = b"GET / HTTP/1.1\r\nHost: devts\r\n\r\n";
    let written = poll_fn(|cx| Pin::new(&mut http).poll_write(cx, request)).await.unwrap();
    assert_eq!(written, request.len());
    wait_closed(&mut http).await;
    assert_eq!(other.request(node.id(), Count).await, Ok(0));
    stop([other, node]).await;
}
