//! The byte stream of a link, with its write buffer, its waker and its optional TLS session.

use super::buffer::{Buffer, MAX_READ};
use super::port::HelloReader;
use crate::secure::{self, Fault, Secure, Tls};
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::wire::Outgoing;
use devts_proto::{Instant, LinkId};
use devts_rt::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use futures_util::task::AtomicWaker;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// The capacity that an empty write buffer keeps.
const KEPT_CAPACITY: usize = 4 * 1024;

/// The maximum number of slices in a vectored write. The engine rarely produces more.
const MAX_SLICES: usize = 16;

/// The number of bytes to encrypt at a time, chosen to fit in the CPU cache.
const ENCRYPT_AT_ONCE: usize = 64 * 1024;

/// The maximum write size. Slow links use smaller writes, so that heartbeats are not stuck behind bulk data.
pub(in crate::driver) const MAX_WRITE: usize = 256 * 1024;
const FIRST_WRITE: usize = 16 * 1024;
const MIN_WRITE: usize = 4 * 1024;
/// The target duration of one write.
const WRITE_TIME: Duration = Duration::from_millis(50);

/// The list of links whose streams are ready to be polled, and the driver's waker.
#[derive(Debug, Default)]
pub(super) struct Ready {
    links: Mutex<Vec<LinkId>>,
    driver: AtomicWaker,
}

impl Ready {
    pub(super) fn register(&self, driver: &Waker) {
        self.driver.register(driver);
    }

    /// Moves the ready links to the end of `links`.
    pub(super) fn take(&self, links: &mut Vec<LinkId>) {
        links.append(&mut lock(&self.links));
    }
}

/// The waker of one link. It adds the link to the ready list, at most once between reads.
#[derive(Debug)]
struct LinkWaker {
    id: LinkId,
    listed: AtomicBool,
    ready: Arc<Ready>,
}

impl Wake for LinkWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.listed.swap(true, Ordering::AcqRel) {
            lock(&self.ready.links).push(self.id);
            self.ready.driver.wake();
        }
    }
}

/// The byte stream of one link.
#[derive(Debug)]
pub(super) struct LinkStream {
    stream: Box<dyn Stream>,
    waker: Waker,
    link_waker: Arc<LinkWaker>,
    /// The frames that the engine has produced.
    out: Outgoing,
    /// How many bytes of `out` have been written.
    written: usize,
    /// Whether the engine has more frames for this link.
    pub(super) has_output: bool,
    /// The size of the next write.
    write_size: usize,
    filled_at: Option<Instant>,
    /// Set when a write has failed. Reading continues until the stream ends, because the peer may have sent
    /// final frames.
    broken: bool,
    /// The peer's address.
    pub(super) peer: SocketAddr,
    /// Whether this is an incoming connection.
    pub(super) accepted: bool,
    /// Whether nothing has been received yet.
    unread: bool,
    /// Whether the names in the peer's certificate have been passed to the engine.
    is_named: bool,
    /// The TLS session. `None` on a plaintext link.
    pub(super) tls: Option<Tls>,
    /// Set on a connection to a shared port, until its `Hello` shows which node it is for.
    pub(super) hello_reader: Option<Box<HelloReader>>,
}

/// The result of a read.
pub(super) enum Read {
    Bytes(Bytes),
    Nothing,
    /// The stream has ended.
    End,
    /// The peer failed authentication.
    Untrusted(Fault),
}

impl LinkStream {
    pub(super) fn new(
        id: LinkId,
        stream: Box<dyn Stream>,
        ready: Arc<Ready>,
        (peer, accepted): (SocketAddr, bool),
        tls: Option<Tls>,
    ) -> LinkStream {
        let link_waker = Arc::new(LinkWaker { id, listed: AtomicBool::new(false), ready });
        let waker = Waker::from(link_waker.clone());
        LinkStream {
            stream,
            waker,
            link_waker,
            out: Outgoing::default(),
            written: 0,
            has_output: false,
            write_size: FIRST_WRITE,
            filled_at: None,
            broken: false,
            peer,
            accepted,
            unread: true,
            is_named: false,
            tls,
            hello_reader: None,
        }
    }

    /// Moves a link that another node of the process has accepted to this node's driver.
    ///
    /// The peer's certificate is checked and passed to the engine again, because each node tracks changes of
    /// keys and authorities by itself.
    pub(super) fn adopt(mut self, id: LinkId, ready: Arc<Ready>) -> LinkStream {
        if let Some(tls) = &mut self.tls {
            tls.forget_verification();
        }
        let adopted = LinkStream::new(id, self.stream, ready, (self.peer, self.accepted), self.tls);
        LinkStream { unread: false, ..adopted }
    }

    /// Re-arms the waker. Must be called before reading, so that a wakeup during the read is not lost.
    pub(super) fn reset_waker(&self) {
        self.link_waker.listed.store(false, Ordering::Release);
    }

    /// Reads once, up to `limit` bytes. The waker is registered only if the result is `Read::Nothing`.
    pub(super) fn read(&mut self, buffer: &mut Buffer, limit: usize) -> Read {
        if self.tls.is_some() {
            return self.read_encrypted(buffer, limit);
        }
        let len = match self.poll_read(buffer.space(limit)) {
            Ok(len) => len,
            Err(nothing) => return nothing,
        };
        let first = std::mem::take(&mut self.unread) && self.accepted;
        match first && secure::is_tls(&buffer.space(limit)[..len]) {
            true => Read::Untrusted(Fault::Tls),
            false => Read::Bytes(buffer.take(len)),
        }
    }

    /// Reads until at least one record is decrypted.
    fn read_encrypted(&mut self, buffer: &mut Buffer, limit: usize) -> Read {
        loop {
            let (encrypted, plain) = buffer.encrypted();
            let Some(tls) = &self.tls else { return Read::End };
            let kept = tls.partial().len();
            encrypted[..kept].copy_from_slice(tls.partial());
            let limit = if tls.is_open() { limit } else { limit.min(FIRST_WRITE) }; // handshakes are short
            let len = match self.poll_read(&mut encrypted[kept..][..limit.min(MAX_READ - kept)]) {
                Ok(len) => kept + len,
                Err(nothing) => return nothing,
            };
            let first = std::mem::take(&mut self.unread) && self.accepted;
            if first && !secure::may_be_tls(&encrypted[..len]) {
                return Read::Untrusted(Fault::Plaintext);
            }
            let Some(tls) = &mut self.tls else { return Read::End };
            match tls.receive(&mut encrypted[..len], plain) {
                Ok(0) => {}
                Ok(len) => return Read::Bytes(buffer.take(len)),
                Err(fault) => return Read::Untrusted(fault),
            }
        }
    }

    /// Returns the names in the peer's certificate on the first call, and `None` afterwards. Called when the
    /// first decrypted data arrives.
    pub(super) fn take_names(&mut self) -> Option<Vec<String>> {
        let first = !std::mem::replace(&mut self.is_named, true);
        self.tls.as_ref().filter(|_| first).map(Tls::names)
    }

    /// Returns whether the peer's credentials are no longer trusted, after a change of keys or certificate
    /// authorities.
    pub(super) fn is_outdated(&self, secure: &Secure) -> bool {
        self.tls.as_ref().is_some_and(|tls| !secure.still_trusts(tls))
    }

    /// Reads at least one byte, or returns the reason why there is none.
    fn poll_read(&mut self, into: &mut [u8]) -> Result<usize, Read> {
        let mut cx = Context::from_waker(&self.waker);
        match Pin::new(&mut self.stream).poll_read(&mut cx, into) {
            Poll::Ready(Ok(0) | Err(_)) => Err(Read::End),
            Poll::Ready(Ok(len)) => Ok(len),
            Poll::Pending => Err(Read::Nothing),
        }
    }

    /// Returns whether all frames have been written.
    pub(super) fn is_idle(&self) -> bool {
        self.unwritten() == 0
    }

    /// Returns the number of bytes that the stream has not accepted yet.
    pub(super) fn unwritten(&self) -> usize {
        self.out.len() - self.written + self.tls.as_ref().map_or(0, |tls| tls.unwritten().len())
    }

    /// Returns whether there is more to write, here or in the engine.
    pub(super) fn has_more(&self) -> bool {
        !self.broken && (self.has_output || !self.is_idle())
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken
    }

    /// Returns the empty write buffer and the number of bytes that the engine should put into it.
    pub(super) fn buffer(&mut self, now: Instant) -> (&mut Outgoing, usize) {
        debug_assert!(self.is_idle(), "the write buffer must be flushed before it is refilled");
        self.filled_at = Some(now);
        (&mut self.out, self.write_size)
    }

    /// Adapts the write size to the stream's throughput. Called after each completed write.
    fn adapt_write_size(&mut self, now: Instant) {
        // An empty write says nothing about the throughput.
        let filled = self.filled_at.take().filter(|_| !self.out.is_empty());
        let Some(took) = filled.map(|at| now.since(at)) else { return };
        if took > WRITE_TIME {
            let fits = self.out.len() as u128 * WRITE_TIME.as_nanos() / took.as_nanos();
            self.write_size = (fits as usize).clamp(MIN_WRITE, MAX_WRITE);
        } else if took < WRITE_TIME / 2 && self.out.len() >= self.write_size {
            self.write_size = (self.write_size * 2).min(MAX_WRITE);
        }
    }

    /// Flushes the write buffer. Returns `false` if the stream would block, in which case the waker is
    /// registered.
    pub(super) fn write(&mut self, now: Instant) -> bool {
        while !self.is_idle() && !self.broken {
            let taken = if self.tls.is_some() { self.write_encrypted() } else { self.write_plain() };
            match taken {
                Poll::Ready(Ok(0)) => self.broken = true,
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Poll::Ready(Err(_)) => self.broken = true,
                Poll::Pending => return false,
            }
        }
        self.adapt_write_size(now);
        if !self.broken {
            self.out.reset(KEPT_CAPACITY);
            self.written = 0;
        }
        true
    }

    fn write_plain(&mut self) -> Poll<io::Result<usize>> {
        let mut cx = Context::from_waker(&self.waker);
        let mut parts = [IoSlice::new(&[]); MAX_SLICES];
        let count = parts.iter_mut().zip(self.out.rest(self.written));
        let count = count.map(|(slot, part)| *slot = IoSlice::new(part)).count();
        let stream = Pin::new(&mut self.stream);
        let taken = match &parts[..count] {
            [all] => stream.poll_write(&mut cx, all),
            parts => stream.poll_write_vectored(&mut cx, parts),
        };
        if let Poll::Ready(Ok(len)) = taken {
            self.written += len;
        }
        taken
    }

    /// Writes pending ciphertext, or encrypts the next chunk if there is none. Frames are held back until the
    /// TLS handshake is complete.
    fn write_encrypted(&mut self) -> Poll<io::Result<usize>> {
        let Some(tls) = &mut self.tls else { return Poll::Pending };
        if tls.unwritten().is_empty() {
            if !tls.is_open() {
                return Poll::Pending; // a later read completes the handshake
            }
            let mut parts = [&[][..]; MAX_SLICES];
            let mut left = ENCRYPT_AT_ONCE;
            for (slot, part) in parts.iter_mut().zip(self.out.rest(self.written)) {
                *slot = &part[..part.len().min(left)];
                left -= slot.len();
            }
            tls.encrypt(&parts).map_err(|fault| io::Error::other(format!("{fault:?}")))?;
            self.written += ENCRYPT_AT_ONCE - left;
        }
        let mut cx = Context::from_waker(&self.waker);
        let taken = Pin::new(&mut self.stream).poll_write(&mut cx, tls.unwritten());
        if let Poll::Ready(Ok(len)) = taken {
            tls.advance(len);
        }
        taken
    }

    /// Returns the stream and its unwritten data, followed by `last`. If the TLS handshake is incomplete, the
    /// data contains no frames.
    pub(super) fn into_rest(self, last: &[u8]) -> (Box<dyn Stream>, Vec<u8>) {
        let parts = self.out.rest(self.written).chain([last]);
        let rest = match self.tls {
            None => parts.collect::<Vec<_>>().concat(),
            Some(mut tls) => {
                if tls.is_open()
                    && let Err(fault) = tls.encrypt(&parts.collect::<Vec<_>>())
                {
                    log::debug!(target: "devts::transport", "closing a link: {fault:?}");
                }
                tls.unwritten().to_vec()
            }
        };
        (self.stream, rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mock stream. `reads` is played in reverse order. Each write accepts up to `most` bytes, or fails if
    /// `most` is `None`.
    #[derive(Debug, Default)]
    struct Scripted {
        reads: Vec<Poll<usize>>,
        most: Option<usize>,
        written: Arc<Mutex<Vec<u8>>>,
    }

    impl AsyncRead for Scripted {
        fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
            self.reads.pop().unwrap_or(Poll::Ready(0)).map(Ok)
        }
    }

    impl AsyncWrite for Scripted {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let Some(most) = self.most else { return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())) };
            let len = bytes.len().min(most);
            lock(&self.written).extend_from_slice(&bytes[..len]);
            Poll::Ready(Ok(len))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn link(stream: impl Stream) -> LinkStream {
        LinkStream::new(
            LinkId(1),
            Box::new(stream),
            Arc::default(),
            (([127, 0, 0, 1], 1).into(), false),
            None,
        )
    }

    /// A runtime may return `Pending` to make a task yield, even though the stream has more data.
    #[test]
    fn link_is_read_to_eof_after_a_write_error() {
        let reads = vec![Poll::Ready(2), Poll::Pending, Poll::Ready(1), Poll::Pending];
        let mut link = link(Scripted { reads, ..Scripted::default() });
        link.buffer(Instant::ZERO).0.buffer().push(1);
        assert!(link.write(Instant::ZERO) && link.is_broken() && !link.has_more());
        let mut buffer = Buffer::default();
        let mut read = || match link.read(&mut buffer, 9) {
            Read::Bytes(bytes) => Some(bytes.len()),
            Read::Nothing => None,
            Read::End => Some(0),
            Read::Untrusted(fault) => panic!("{fault:?}"),
        };
        assert_eq!([read(), read(), read(), read(), read()], [None, Some(1), None, Some(2), Some(0)]);
    }

    #[test]
    fn partial_writes_keep_the_order() {
        for most in [1, 2, 3, 1000] {
            let stream = Scripted { most: Some(most), ..Scripted::default() };
            let written = stream.written.clone();
            let mut link = link(stream);
            let (out, _) = link.buffer(Instant::ZERO);
            for number in 0..2 * MAX_SLICES as u8 {
                out.buffer().push(number);
                out.lend(Bytes::copy_from_slice(&[number, number]));
            }
            assert!(link.write(Instant::ZERO) && link.is_idle());
            let all: Vec<u8> = (0..2 * MAX_SLICES as u8).flat_map(|number| [number; 3]).collect();
            assert_eq!(*lock(&written), all);
        }
    }

    #[test]
    fn write_size_adapts_to_throughput() {
        let mut link = link(Scripted { most: Some(usize::MAX), ..Scripted::default() });
        let mut now = Instant::from_origin(Duration::from_secs(1));
        // Fills `1 / part` of the buffer and writes it in `took` ms. Returns the next write size.
        let mut write = |took: u64, part: usize| {
            let (out, limit) = link.buffer(now);
            out.buffer().resize(limit / part, 0);
            now = now + Duration::from_millis(took);
            assert!(link.write(now));
            link.buffer(now).1
        };
        assert_eq!([write(0, 1), write(0, 1)], [2 * FIRST_WRITE, 4 * FIRST_WRITE]);
        assert_eq!(write(0, 2), 4 * FIRST_WRITE, "a partial buffer should not raise the write size");
        assert_eq!((0..9).map(|_| write(0, 1)).max(), Some(MAX_WRITE));
        assert_eq!(write(2000, 1), MAX_WRITE / 40, "the write size should match 50 ms of throughput");
        assert_eq!(write(49, 1), MAX_WRITE / 40);
        assert_eq!(write(10_000, 1), MIN_WRITE);
        assert_eq!(write(1, 1), 2 * MIN_WRITE);
        assert_eq!(
            write(10_000, usize::MAX),
            2 * MIN_WRITE,
            "an empty write should not lower the write size"
        );
    }
}
