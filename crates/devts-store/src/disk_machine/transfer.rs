//! The progress of a state that a node receives and installs.

use crate::storage::activity::Activity;
use devts::__private::format_file_size;
use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Shared by the task that receives an image, the thread that installs it, and the turns that report on it.
#[derive(Debug, Default)]
pub(crate) struct Transfer {
    /// The sender's estimate of the size, or 0 if it has none.
    expected: AtomicU64,
    received: Activity,
    /// The bytes that were [saved](super::import) before the installation.
    pub(crate) saved: Activity,
    installed: Activity,
    is_cancelled: AtomicBool,
}

impl Transfer {
    pub(crate) fn set_expected(&self, bytes: u64) {
        self.expected.store(bytes, Relaxed);
    }

    pub(crate) fn add_received(&self, bytes: u64) {
        self.received.add_large(bytes);
    }

    /// Returns the size of the state, once all of it has been received.
    pub(crate) fn size(&self) -> u64 {
        self.received.bytes()
    }

    pub(crate) fn received_and_installed(&self) -> u64 {
        self.received.bytes() + self.installed.bytes()
    }

    /// Returns a number that grows for as long as the transfer makes progress.
    pub(crate) fn activity(&self) -> u64 {
        self.received_and_installed() + self.saved.bytes()
    }

    /// Returns how many bytes have been received, or later installed, and how many there are, if that is
    /// known.
    pub(crate) fn progress(&self) -> (u64, Option<u64>) {
        match (self.installed.bytes(), self.expected.load(Relaxed)) {
            (0, expected) => (self.received.bytes(), (expected > 0).then_some(expected)),
            (installed, _) => (installed, Some(self.received.bytes())),
        }
    }

    /// Makes the installation fail at its next read.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Wraps the image that is being installed.
    pub(crate) fn track<R: Read>(self: Arc<Self>, image: R) -> impl Read {
        Cancellable { image: self.installed.watch_reader(image), transfer: self }
    }
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let received = format_file_size(self.received.bytes());
        match (self.installed.bytes(), self.expected.load(Relaxed)) {
            (0, 0) => write!(f, "receiving a snapshot: {received}"),
            (0, expected) => {
                write!(f, "receiving a snapshot: {received} of about {}", format_file_size(expected))
            }
            (installed, _) => {
                write!(f, "installing a snapshot: {} of {received}", format_file_size(installed))
            }
        }
    }
}

struct Cancellable<R> {
    image: R,
    transfer: Arc<Transfer>,
}

impl<R: Read> Read for Cancellable<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.transfer.is_cancelled.load(Relaxed) {
            return Err(io::Error::other("the node is stopping"));
        }
        self.image.read(out)
    }
}
