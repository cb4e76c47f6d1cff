//! Checks for byte streams: ordering, closing and backpressure.

use super::tools::{
    ANY_PORT, ArcRuntime, Conn, close, pair, park_on, pattern, read, read_to_end, run_as_task, run_on_thread,
    write, write_all,
};
use futures_io::{AsyncRead, AsyncWrite};
use futures_util::future::{Either, join, select};
use std::future::poll_fn;
use std::io::{self, IoSlice, Write};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

const MEBIBYTE: usize = 1024 * 1024;

/// Writes `out` while reading the same number of bytes, all in one task, as a node does on its links.
async fn exchange(conn: &mut Conn, out: &[u8]) -> io::Result<Vec<u8>> {
    let mut sent = 0;
    let mut received = Vec::with_capacity(out.len());
    let mut buffer = vec![0; 16 * 1024];
    poll_fn(|cx| {
        loop {
            let mut moved = false;
            if sent < out.len()
                && let Poll::Ready(count) = Pin::new(&mut *conn).poll_write(cx, &out[sent..])
            {
                sent += count?;
                moved = true;
            }
            if received.len() < out.len()
                && let Poll::Ready(count) = Pin::new(&mut *conn).poll_read(cx, &mut buffer)
            {
                let count = count?;
                assert_ne!(count, 0, "the stream ended after {} bytes", received.len());
                received.extend_from_slice(&buffer[..count]);
                moved = true;
            }
            if sent == out.len() && received.len() >= out.len() {
                return Poll::Ready(Ok(std::mem::take(&mut received)));
            }
            if !moved {
                return Poll::Pending;
            }
        }
    })
    .await
}

pub(super) async fn stream_both_ways_at_once(runtime: ArcRuntime) {
    let (mut client, mut server) = pair(&runtime).await;
    let upstream = pattern(1, MEBIBYTE);
    let downstream = pattern(2, MEBIBYTE);
    let upstream_sent = upstream.clone();
    let downstream_sent = downstream.clone();
    let client = run_as_task(&runtime, async move {
        exchange(&mut client, &upstream_sent).await.expect("exchange bytes with the peer")
    });
    let server = run_as_task(&runtime, async move {
        exchange(&mut server, &downstream_sent).await.expect("exchange bytes with the peer")
    });
    let (downstream_received, upstream_received) = join(client, server).await;
    assert!(
        upstream_received == upstream && downstream_received == downstream,
        "bytes were lost, repeated or reordered"
    );
}

pub(super) async fn stream_half_closes(runtime: ArcRuntime) {
    let (mut client, mut server) = pair(&runtime).await;
    write_all(&mut client, b"question").await;
    close(&mut client).await;
    assert_eq!(read_to_end(&mut server).await, b"question");
    // The other direction stays open.
    let answer = pattern(3, MEBIBYTE / 4);
    let expected = answer.clone();
    let answered = run_as_task(&runtime, async move {
        write_all(&mut server, &answer).await;
        close(&mut server).await;
        server
    });
    let (_other, got) = join(answered, read_to_end(&mut client)).await;
    assert!(got == expected, "bytes were lost after the other direction was closed");
}

pub(super) async fn stream_dropped_is_eof(runtime: ArcRuntime) {
    let (client, mut server) = pair(&runtime).await;
    drop(client);
    assert_eq!(read_to_end(&mut server).await, b"");
    let (mut client, mut server) = pair(&runtime).await;
    write_all(&mut client, b"last bytes").await;
    drop(client);
    assert_eq!(read_to_end(&mut server).await, b"last bytes", "bytes written before the drop were lost");
}

pub(super) async fn stream_reset_is_told(runtime: ArcRuntime) {
    let (mut client, mut server) = pair(&runtime).await;
    write_all(&mut client, &pattern(4, 64 * 1024)).await;
    assert!(read(&mut server, &mut [0]).await.is_ok_and(|count| count == 1));
    // Dropping a stream with unread data makes TCP send a reset.
    drop(server);
    let read = read(&mut client, &mut [0; 16]).await;
    assert!(matches!(read, Ok(0) | Err(_)), "a read after the reset returned {read:?}");
    let block = vec![0; 64 * 1024];
    while write(&mut client, &block).await.is_ok() {
        runtime.sleep(Duration::from_millis(1)).await;
    }
}

pub(super) async fn stream_vectored_keeps_order(runtime: ArcRuntime) {
    let (mut client, mut server) = pair(&runtime).await;
    let sent = pattern(5, MEBIBYTE);
    let bytes = sent.clone();
    let writer = run_as_task(&runtime, async move {
        let mut at = 0;
        while at < bytes.len() {
            let rest = &bytes[at..];
            let (head, tail) = rest.split_at(rest.len() / 3);
            let parts = [IoSlice::new(head), IoSlice::new(&[]), IoSlice::new(tail)];
            at += poll_fn(|cx| Pin::new(&mut client).poll_write_vectored(cx, &parts))
                .await
                .expect("write to a peer that reads");
        }
    });
    let ((), got) = join(writer, read_to_end(&mut server)).await;
    assert!(got == sent, "a vectored write reordered its parts");
}

pub(super) async fn stream_pushes_back(runtime: ArcRuntime) {
    let (mut client, mut server) = pair(&runtime).await;
    let block = vec![7; MEBIBYTE];
    let mut written = 0;
    loop {
        // Treat a write that is pending for 300 ms as blocked by backpressure.
        match select(pin!(write(&mut client, &block)), runtime.sleep(Duration::from_millis(300))).await {
            Either::Left((count, _)) => written += count.expect("exchange bytes with the peer"),
            Either::Right(_) => break,
        }
        assert!(written < 256 * MEBIBYTE, "{written} bytes were accepted although the peer does not read");
    }
    let reader = run_as_task(&runtime, async move { read_to_end(&mut server).await.len() });
    close(&mut client).await;
    assert_eq!(reader.await, written, "a cancelled write must not write any bytes");
}

pub(super) async fn stream_lets_others_run(runtime: ArcRuntime) {
    let listener = runtime.transport().listen(ANY_PORT).await.expect("listen on a free port");
    let mut flood = std::net::TcpStream::connect(listener.address()).expect("connect to an open port");
    let (mut conn, _) = listener.accept().await.expect("accept a connection");
    std::thread::spawn(move || while flood.write_all(&[0; 64 * 1024]).is_ok() {});
    let enough = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&enough);
    let reader = run_as_task(&runtime, async move {
        let mut buffer = [0; 64];
        while !stop.load(Ordering::SeqCst) {
            read(&mut conn, &mut buffer).await.expect("read from a peer that keeps writing");
        }
    });
    // The stream is always readable, and its reader must still let other tasks run.
    let inner = Arc::clone(&runtime);
    let others = run_as_task(&runtime, async move {
        for _ in 0..5 {
            inner.sleep(Duration::from_millis(1)).await;
        }
        enough.store(true, Ordering::SeqCst);
    });
    join(reader, others).await;
}

pub(super) async fn stream_from_a_plain_thread(runtime: ArcRuntime) {
    let talk = async move {
        let (mut client, mut server) = pair(&runtime).await;
        let resolved = runtime.transport().resolve("localhost:1".to_owned()).await;
        write_all(&mut client, b"from outside").await;
        close(&mut client).await;
        (read_to_end(&mut server).await, resolved.is_ok())
    };
    assert_eq!(run_on_thread(move || park_on(talk)).await, (b"from outside".to_vec(), true));
}
