//! Checks for `listen`, `accept`, `connect` and `resolve`.

use super::tools::{ANY_PORT, ArcRuntime, close, pattern, read_to_end, run_as_task, write_all};
use futures_util::future::{join, join_all};
use std::collections::HashSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(super) async fn listen_gives_its_address(runtime: ArcRuntime) {
    let first = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
    let second = runtime.transport().listen(ANY_PORT).await.expect("listen on a second free port");
    assert_eq!(first.address().ip(), ANY_PORT.ip());
    assert_ne!(first.address().port(), 0, "the listener reports port 0 instead of its real port");
    assert_ne!(first.address(), second.address());
}

pub(super) async fn listen_in_use_is_refused(runtime: ArcRuntime) {
    let listener = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
    let error =
        runtime.transport().listen(listener.address()).await.expect_err("binding a port twice must fail");
    assert_eq!(error.kind(), ErrorKind::AddrInUse, "{error}");
}

pub(super) async fn listen_dropped_frees_the_port(runtime: ArcRuntime) {
    let listener = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
    let address = listener.address();
    // An accepted connection outlives its listener and does not occupy the port.
    let connected = join(runtime.transport().connect(address), listener.accept()).await;
    drop(listener);
    let again = runtime.transport().listen(address).await.expect("listen on the port of a dropped listener");
    assert_eq!(again.address(), address);
    drop(connected);
}

pub(super) async fn connect_refused_is_told(runtime: ArcRuntime) {
    // Retry, because another process may bind the free port before we connect to it.
    for _ in 0..5 {
        let listener = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
        let address = listener.address();
        drop(listener);
        if let Err(error) = runtime.transport().connect(address).await {
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
            return;
        }
    }
    panic!("connections to five closed ports succeeded");
}

pub(super) async fn accept_dropped_loses_none(runtime: ArcRuntime) {
    const CLIENTS: usize = 32;
    let listener = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
    let address = listener.address();
    let clients = (0..CLIENTS).map(|_| runtime.transport().connect(address));
    let clients = join_all(clients).await;
    assert!(clients.iter().all(Result::is_ok), "the backlog must hold {CLIENTS} connections");
    let mut from = HashSet::new();
    while from.len() < CLIENTS {
        // Poll the future once and drop it, to exercise cancel safety.
        let polled = listener.accept().as_mut().poll(&mut Context::from_waker(Waker::noop()));
        match polled {
            Poll::Ready(accepted) => assert!(from.insert(accepted.expect("accept a connection").1)),
            Poll::Pending => runtime.sleep(Duration::from_millis(1)).await,
        }
    }
}

pub(super) async fn connections_many(runtime: ArcRuntime) {
    const CLIENTS: u32 = 64;
    let listener = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
    let address = listener.address();
    let server = Arc::clone(&runtime);
    runtime.spawn(Box::pin(async move {
        for _ in 0..CLIENTS {
            let (mut conn, _) = listener.accept().await.expect("accept a connection");
            server.spawn(Box::pin(async move {
                let bytes = read_to_end(&mut conn).await;
                write_all(&mut conn, &bytes).await;
            }));
        }
    }));
    let clients = (0..CLIENTS).map(|number| {
        let connect = runtime.transport().connect(address);
        run_as_task(&runtime, async move {
            let mut conn = connect.await.expect("connect to an open port");
            let sent = pattern(number, 3_000);
            write_all(&mut conn, &sent).await;
            close(&mut conn).await;
            read_to_end(&mut conn).await == sent
        })
    });
    assert!(join_all(clients).await.iter().all(|same| *same), "the echoed bytes differ from the bytes sent");
}

pub(super) async fn resolve_gives_addresses(runtime: ArcRuntime) {
    let resolve = |name: &str| runtime.transport().resolve(name.to_owned());
    let number = resolve("127.0.0.1:80").await.expect("resolve an IP address");
    assert_eq!(number, ["127.0.0.1:80".parse().expect("valid address")]);
    let local = resolve("localhost:0").await.expect("resolve localhost");
    assert!(!local.is_empty(), "resolving a name without an address must fail");
    assert!(local.iter().all(|address| address.ip().is_loopback() && address.port() == 0), "{local:?}");
}

pub(super) async fn resolve_nonsense_fails(runtime: ArcRuntime) {
    // A DNS label is limited to 63 bytes, so this name fails locally. Some DNS servers would return an
    // address even for a name that does not exist.
    let impossible = format!("{}.invalid:80", "x".repeat(64));
    for name in [impossible.as_str(), "no-port.invalid", "127.0.0.1:99999", ""] {
        let resolved = runtime.transport().resolve(name.to_owned()).await;
        assert!(resolved.is_err(), "{name:?} resolved to {resolved:?}");
    }
}
