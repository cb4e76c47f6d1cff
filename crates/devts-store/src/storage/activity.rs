//! Counts the bytes that blocking work has processed, to distinguish slow work from a stall.

use devts::rt::{Disk, File, Lock};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// A counter of bytes. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    bytes: AtomicU64,
    is_waiting_for_lock: AtomicBool,
    is_unmeasured: AtomicBool,
}

impl Activity {
    pub(crate) fn add(&self, bytes: usize) {
        self.add_large(bytes as u64);
    }

    /// Like `add`, for more bytes than may fit in memory.
    pub(crate) fn add_large(&self, bytes: u64) {
        self.0.bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    /// Returns whether the latest attempt to lock a watched disk found that another node holds the lock.
    pub(crate) fn is_waiting_for_lock(&self) -> bool {
        self.0.is_waiting_for_lock.load(Relaxed)
    }

    /// Runs work that may take any time without processing a byte, and so never counts as stalled.
    pub(crate) fn unmeasured<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.is_unmeasured.store(true, Relaxed);
        let output = work();
        self.0.is_unmeasured.store(false, Relaxed);
        output
    }

    pub(crate) fn is_unmeasured(&self) -> bool {
        self.0.is_unmeasured.load(Relaxed)
    }

    /// Wraps a reader so that its reads count.
    pub(crate) fn watch_reader<R: Read>(&self, reader: R) -> impl Read + use<R> {
        Counted { inner: reader, activity: self.clone() }
    }

    /// Wraps a disk so that its reads and writes count.
    pub(crate) fn watch(&self, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Counted { inner: disk, activity: self.clone() })
    }
}

#[derive(Debug)]
struct Counted<T> {
    inner: T,
    activity: Activity,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.inner.read(out).inspect(|len| self.activity.add(*len))
    }
}

impl Disk for Counted<Arc<dyn Disk>> {
    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Counted { inner: self.inner.open(name)?, activity: self.activity.clone() }))
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Counted { inner: self.inner.open_read_only(name)?, activity: self.activity.clone() }))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.inner.read(name).inspect(|bytes| self.activity.add(bytes.len()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        let result = self.inner.lock(name);
        let is_in_use = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.activity.0.is_waiting_for_lock.store(is_in_use, Relaxed);
        result
    }

    fn make_private(&self, name: &str) -> io::Result<()> {
        self.inner.make_private(name)
    }
}

impl File for Counted<Box<dyn File>> {
    fn read(&self) -> io::Result<Vec<u8>> {
        self.inner.read().inspect(|bytes| self.activity.add(bytes.len()))
    }

    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read_into(offset, out).inspect(|()| self.activity.add(out.len()))
    }

    fn has_random_access(&self) -> bool {
        self.inner.has_random_access()
    }

    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.inner.write_at(offset, bytes).inspect(|()| self.activity.add(bytes.len()))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }
}
