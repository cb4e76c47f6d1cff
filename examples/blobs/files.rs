//! The blobs on this instance's disk. A file holds a version and then the value.

use devts::rt::{Disk, File};
use devts::toolkit::unblock_disk;
use devts::{Cluster, Error, Result};
use futures_util::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use futures_util::stream::{self, Stream, TryStreamExt};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// In hexadecimal, a key must fit into a file name of 255 bytes.
pub(crate) const MAX_KEY: usize = 120;
pub(crate) const MAX_VALUE: u64 = 200_000_000;
const BLOCK: usize = 256 << 10;
/// One fsync of a whole value would stall every other fsync on the disk, and so all small writes.
const FSYNC_BYTES: u64 = 8 << 20;
const UNFINISHED: &str = ".part";
/// Ends the name of a durable file that is about to replace its predecessor.
const FINISHED: &str = ".new";

/// A time in microseconds in the upper half, and a random number that breaks ties in the lower.
pub(crate) type Version = u128;
const HEADER: usize = size_of::<Version>();

pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    /// Lists only durable files.
    versions: Mutex<BTreeMap<String, Version>>,
    /// Held while a file is opened, replaced or removed. It is apart from `versions`, so that no handler
    /// waits for an fsync.
    changing: Mutex<()>,
}

impl Files {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Files {
        Files { disk, versions: Mutex::default(), changing: Mutex::default() }
    }

    /// Reads the versions, and removes unfinished files. This method blocks.
    pub(crate) fn load(&self) -> Result {
        let disk = &self.disk;
        disk.sync()?; // the previous process may have been killed after a rename
        for name in disk.list()? {
            if let Some(name) = name.strip_suffix(FINISHED).filter(|name| key_of(name).is_some()) {
                self.replace(name)?;
            }
        }
        let mut versions = lock(&self.versions);
        for name in disk.list()? {
            if name.ends_with(UNFINISHED) {
                disk.remove(&name)?;
            } else if let Some(key) = key_of(&name) {
                let mut header = [0; HEADER];
                let read = disk.open_read_only(&name).and_then(|file| file.read_into(0, &mut header));
                read.map_err(|error| Error::msg(format!("cannot read the file {name}: {error}")))?;
                versions.insert(key, Version::from_be_bytes(header));
            }
        }
        Ok(())
    }

    pub(crate) fn all(&self) -> BTreeMap<String, Version> {
        lock(&self.versions).clone()
    }

    pub(crate) fn version(&self, key: &str) -> Option<Version> {
        lock(&self.versions).get(key).copied()
    }

    /// Stores a value durably, unless a newer one is there by then.
    pub(crate) async fn write(
        self: Arc<Self>,
        node: &Cluster,
        key: String,
        version: Version,
        value: impl AsyncRead + Unpin,
    ) -> Result {
        let disk = self.disk.clone();
        let mut draft = unblock_disk(node, move || Draft::create(disk, version)).await?;
        let mut blocks = pin!(blocks(value));
        while let Some(block) = blocks.try_next().await? {
            draft = unblock_disk(node, move || draft.append(&block)).await?;
        }
        unblock_disk(node, move || {
            draft.file.sync()?;
            let _changing = lock(&self.changing);
            if self.version(&key) < Some(version) {
                let name = name_of(&key);
                self.disk.rename(&draft.name, &format!("{name}{FINISHED}"))?;
                self.disk.sync()?;
                self.replace(&name).inspect_err(|_| _ = lock(&self.versions).remove(&key))?;
                lock(&self.versions).insert(key, version);
            }
            Ok(())
        })
        .await
    }

    /// Replaces a file with its finished successor. Windows may refuse to do that with one rename, because a
    /// download can have the file open. After a crash, `load` completes this.
    fn replace(&self, name: &str) -> io::Result<()> {
        match self.disk.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.disk.rename(&format!("{name}{FINISHED}"), name),
        }
    }

    /// Sends the length of a value, and then its file. A concurrent write replaces that file without changing
    /// it.
    pub(crate) async fn send(
        self: Arc<Self>,
        node: &Cluster,
        key: String,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let open = move || {
            let _changing = lock(&self.changing);
            self.disk.open_read_only(&name_of(&key))
        };
        let file: Arc<dyn File> = unblock_disk(node, open).await?.into();
        let len = file.size()?;
        to.write_all(&len.saturating_sub(HEADER as u64).to_be_bytes()).await?;
        for offset in (0..len).step_by(BLOCK) {
            let file = file.clone();
            let mut block = vec![0; (len - offset).min(BLOCK as u64) as usize];
            let read = unblock_disk(node, move || file.read_into(offset, &mut block).map(|()| block));
            to.write_all(&read.await?).await?;
        }
        to.close().await
    }

    /// Removes a key, unless a newer version has arrived. This method blocks.
    pub(crate) fn remove(&self, key: &str, version: Version) -> Result {
        let _changing = lock(&self.changing);
        if self.version(key) == Some(version) {
            lock(&self.versions).remove(key);
            self.disk.remove(&name_of(key))?;
        }
        Ok(())
    }
}

/// A file that is being written. It is removed on drop, unless it has been renamed.
struct Draft {
    disk: Arc<dyn Disk>,
    name: String,
    file: Box<dyn File>,
    len: u64,
}

impl Draft {
    fn create(disk: Arc<dyn Disk>, version: Version) -> Result<Draft> {
        let name = format!("{version:x}{UNFINISHED}");
        Draft { file: disk.open(&name)?, disk, name, len: 0 }.append(&version.to_be_bytes())
    }

    fn append(mut self, bytes: &[u8]) -> Result<Draft> {
        self.file.write_at(self.len, bytes)?;
        let start = self.len;
        self.len += bytes.len() as u64;
        if self.len > HEADER as u64 + MAX_VALUE {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        if self.len / FSYNC_BYTES > start / FSYNC_BYTES {
            self.file.sync()?;
        }
        Ok(self)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        _ = self.disk.remove(&self.name);
    }
}

pub(crate) fn blocks(reader: impl AsyncRead + Unpin) -> impl Stream<Item = io::Result<Vec<u8>>> {
    stream::try_unfold(reader, |mut reader| async {
        let mut block = vec![0; BLOCK];
        let len = reader.read(&mut block).await?;
        block.truncate(len);
        Ok((len > 0).then_some((block, reader)))
    })
}

/// A file name is trusted like a path, so a client's key must never be one.
fn name_of(key: &str) -> String {
    key.bytes().map(|byte| format!("{byte:02x}")).collect()
}

fn key_of(name: &str) -> Option<String> {
    let bytes = (0..name.len()).step_by(2).map(|at| u8::from_str_radix(name.get(at..at + 2)?, 16).ok());
    String::from_utf8(bytes.collect::<Option<_>>()?).ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn large_value_is_fsynced_while_it_is_written() -> Result {
    let world = devts::sim::World::new(1);
    let host = world.machine("host");
    let disk = devts::rt::Runtime::disk(&host, "blobs".as_ref())?;
    let before = host.disk().counts().syncs;
    let mut draft = Draft::create(disk, 1)?;
    while draft.len < 20 << 20 {
        draft = draft.append(&vec![0; BLOCK])?;
    }
    assert_eq!(host.disk().counts().syncs - before, 2);
    Ok(())
}
