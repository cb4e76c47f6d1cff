//! A transport that can be cut like a cable: open streams are reset, and new connections fail until it is
//! restored.

#![allow(unreachable_pub, reason = "a shared test module")]

use super::tap::{Listening, Tap};
use devts::rt::{BoxFuture, Stream, Transport};
use devts_fixtures::forward;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

#[derive(Clone, Debug)]
pub struct Cable {
    inner: Arc<dyn Transport>,
    cut: Arc<AtomicBool>,
    /// Set in the clone of a stream that has observed a cut, which then fails permanently.
    is_broken: bool,
}

impl Cable {
    pub fn new(inner: Arc<dyn Transport>) -> Cable {
        Cable { inner, cut: Arc::default(), is_broken: false }
    }

    pub fn set_cut(&self, cut: bool) {
        self.cut.store(cut, SeqCst);
    }
}

impl Transport for Cable {
    forward!(inner: resolve);

    fn listen(&self, address: SocketAddr) -> Listening {
        self.on_listener(self.inner.listen(address))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let this = self.clone();
        let connecting = self.inner.connect(address);
        Box::pin(async move {
            if this.cut.load(SeqCst) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(this.on_stream(connecting.await?))
        })
    }
}

impl Tap for Cable {
    fn accepts(&self) -> bool {
        !self.cut.load(SeqCst)
    }

    fn before_io(&mut self) -> io::Result<()> {
        self.is_broken |= self.cut.load(SeqCst);
        if self.is_broken { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }
}
