//! Helpers for the checks. The timeout does not depend on the runtime under test, so a broken runtime fails a
//! check instead of hanging it.

use crate::{BoxFuture, Runtime, Stream};
use futures_io::{AsyncRead, AsyncWrite};
use futures_util::future::{self, Either};
use futures_util::task::AtomicWaker;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

/// The timeout for a single check. It is generous so that checks also pass on loaded machines.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// The loopback address with a port chosen by the OS.
pub(super) const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

pub(super) type ArcRuntime = Arc<dyn Runtime>;
pub(super) type Conn = Box<dyn Stream>;

/// Runs a future on the calling thread, without any runtime.
pub fn park_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// A one-shot channel that can be filled on any thread.
pub(super) struct Slot<T>(Arc<SlotState<T>>);

struct SlotState<T> {
    value: Mutex<Option<T>>,
    waker: AtomicWaker,
}

impl<T> Clone for Slot<T> {
    fn clone(&self) -> Self {
        Slot(Arc::clone(&self.0))
    }
}

impl<T> Slot<T> {
    pub(super) fn new() -> Self {
        Slot(Arc::new(SlotState { value: Mutex::new(None), waker: AtomicWaker::new() }))
    }

    fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn put(&self, value: T) {
        *self.lock() = Some(value);
        self.0.waker.wake();
    }

    pub(super) async fn take(&self) -> T {
        poll_fn(|cx| {
            self.0.waker.register(cx.waker());
            let value = self.lock().take();
            value.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Runs a check and panics if it exceeds [`LIMIT`]. A separate thread keeps the time, since the runtime's
/// timers may be broken.
pub(super) async fn with_timeout(name: &'static str, check: BoxFuture<()>) {
    let late = Slot::new();
    let alarm = late.clone();
    let (done, ended) = mpsc::channel::<()>();
    thread::spawn(move || {
        if ended.recv_timeout(LIMIT) == Err(RecvTimeoutError::Timeout) {
            alarm.put(());
        }
    });
    let in_time = matches!(future::select(check, pin!(late.take())).await, Either::Left(_));
    drop(done);
    assert!(in_time, "{name} did not complete within {LIMIT:?}");
}

/// Runs the future as a task of the runtime, and returns its output.
pub(super) async fn run_as_task<T: Send + 'static>(
    runtime: &ArcRuntime,
    task: impl Future<Output = T> + Send + 'static,
) -> T {
    let slot = Slot::new();
    let result = slot.clone();
    runtime.spawn(Box::pin(async move { result.put(task.await) }));
    slot.take().await
}

/// Runs the closure on a new thread outside any runtime, and returns its output or propagates its panic.
pub(super) async fn run_on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let slot = Slot::new();
    let result = slot.clone();
    thread::spawn(move || result.put(catch_unwind(AssertUnwindSafe(work))));
    slot.take().await.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Opens a connection and returns its client end and its server end.
pub(super) async fn pair(runtime: &ArcRuntime) -> (Conn, Conn) {
    let transport = runtime.transport();
    let listener = transport.listen(ANY_PORT).await.expect("listen on a free port of 127.0.0.1");
    let connect = transport.connect(listener.address());
    let (connected, accepted) = future::join(connect, listener.accept()).await;
    let (accepted, from) = accepted.expect("accept a connection");
    assert!(
        from.ip().is_loopback(),
        "the listener reports {from} as the address of a connection from 127.0.0.1"
    );
    (connected.expect("connect to an open port"), accepted)
}

/// Performs a single read.
pub(super) async fn read(conn: &mut Conn, buffer: &mut [u8]) -> io::Result<usize> {
    poll_fn(|cx| Pin::new(&mut *conn).poll_read(cx, buffer)).await
}

/// Performs a single write, which may be partial.
pub(super) async fn write(conn: &mut Conn, bytes: &[u8]) -> io::Result<usize> {
    poll_fn(|cx| Pin::new(&mut *conn).poll_write(cx, bytes)).await
}

pub(super) async fn write_all(conn: &mut Conn, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        let count = write(conn, bytes).await.expect("write to a peer that reads");
        assert!(count > 0, "a write returned Ok(0)");
        bytes = &bytes[count..];
    }
}

/// Shuts down the write half of the connection.
pub(super) async fn close(conn: &mut Conn) {
    poll_fn(|cx| Pin::new(&mut *conn).poll_close(cx)).await.expect("close an open stream");
}

/// Reads until the peer shuts down its write half.
pub(super) async fn read_to_end(conn: &mut Conn) -> Vec<u8> {
    let mut all = Vec::new();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match read(conn, &mut buffer).await.expect("read until the peer closes") {
            0 => return all,
            count => all.extend_from_slice(&buffer[..count]),
        }
    }
}

/// Generates pseudo-random bytes, so that lost, duplicated or reordered data can be detected.
pub(super) fn pattern(seed: u32, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(2_654_435_761).wrapping_add(1);
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..length).map(|_| next()).collect()
}
