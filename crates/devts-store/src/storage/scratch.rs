//! Scratch files, which hold large encodings that would otherwise be in memory.
//!
//! They are never the durable copy of anything. They are fsynced only so that the kernel has no backlog of
//! writes, behind which an fsync of the journal would wait. Each is unlinked as soon as it is open,
//! so its space is freed with the last handle, even after a crash. Every block that is read back is compared
//! with a checksum in memory. A block that cannot be written stays in memory, so writing never fails.

use super::activity::Activity;
use super::appender::Appender;
use super::blob::{Blob, LARGE};
use super::temporary::Purpose;
use crate::support::sync::lock;
use bytes::Bytes;
use crc32c::crc32c;
use devts::rt::{Disk, File};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, Weak};

/// The unit of writes, reads and checksums.
pub(crate) const BLOCK: usize = 64 << 10;

/// The scratch files of one store. Clones share them. The default has no disk, and uses only memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch {
    /// Turns take this lock, so it is never held during I/O.
    shared: Arc<Mutex<Shared>>,
    pub(crate) activity: Activity,
}

#[derive(Debug, Default)]
struct Shared {
    /// `None` once the disk is no longer used.
    disk: Option<Arc<dyn Disk>>,
    files: Vec<Weak<ScratchFile>>,
    created: u64,
    read_errors: u64,
    problem: Option<Problem>,
}

/// Something that the server has to act on.
#[derive(Debug)]
pub(crate) enum Problem {
    /// Nothing is lost, but the files should be [released](Scratch::release).
    Unwritable(io::Error),
    /// The state has to be read from the journal again.
    Unreadable(io::Error),
}

impl Scratch {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Scratch {
        let shared = Shared { disk: Some(disk), ..Shared::default() };
        Scratch { shared: Arc::new(Mutex::new(shared)), activity: Activity::default() }
    }

    pub(crate) fn writer(&self) -> ScratchWriter {
        ScratchWriter { scratch: self.clone(), file: None, pending: Vec::new(), len: 0 }
    }

    /// Copies blobs into one new file, and points them at it. They are unchanged after an error.
    pub(crate) fn adopt(&self, blobs: Vec<&mut Blob>) -> io::Result<()> {
        let mut writer = self.writer();
        for blob in &blobs {
            let mut rest = Blob::clone(blob);
            while !rest.is_empty() {
                writer.push(&rest.split_to(BLOCK as u64).into_bytes()?);
            }
        }
        let mut copy = writer.finish();
        blobs.into_iter().for_each(|blob| *blob = copy.split_to(blob.len()));
        Ok(())
    }

    pub(crate) fn uses_disk(&self) -> bool {
        lock(&self.shared).disk.is_some()
    }

    pub(crate) fn read_errors(&self) -> u64 {
        lock(&self.shared).read_errors
    }

    pub(crate) fn take_problem(&self) -> Option<Problem> {
        lock(&self.shared).problem.take()
    }

    /// Stops using the disk if any file is open, because more important data needs the space.
    pub(crate) fn on_disk_full(&self) {
        if lock(&self.shared).files.iter().any(|file| file.strong_count() > 0) {
            self.on_write_error(ErrorKind::StorageFull.into());
        }
    }

    /// Moves the contents of all files into memory, and frees their disk space. Their blobs remain valid.
    pub(crate) fn release(&self) {
        let files = std::mem::take(&mut lock(&self.shared).files);
        for file in files.iter().filter_map(Weak::upgrade) {
            _ = file.move_to_memory(); // a read error has been recorded as a problem
        }
    }

    fn on_write_error(&self, error: io::Error) {
        let mut shared = lock(&self.shared);
        if shared.disk.take().is_some() {
            shared.problem = Some(Problem::Unwritable(error));
        }
    }

    fn on_read_error(&self, error: &io::Error) -> io::Error {
        let explained = || io::Error::other(format!("cannot read a scratch file: {error}"));
        let mut shared = lock(&self.shared);
        shared.disk = None;
        shared.read_errors += 1;
        shared.problem = Some(Problem::Unreadable(explained()));
        explained()
    }

    fn create(&self) -> Arc<ScratchFile> {
        let file = Arc::new(ScratchFile { scratch: self.clone(), contents: Mutex::default() });
        let mut shared = lock(&self.shared);
        let Some(disk) = shared.disk.clone() else { return file };
        shared.files.retain(|file| file.strong_count() > 0);
        shared.files.push(Arc::downgrade(&file));
        shared.created += 1;
        let name = Purpose::Scratch.file_name(shared.created);
        drop(shared);
        match open_unlinked(&*disk, &name) {
            Ok(Some(handle)) => lock(&file.contents).handle = Some(handle),
            Ok(None) => lock(&self.shared).disk = None,
            Err(error) => self.on_write_error(error),
        }
        file
    }
}

/// Creates a file that has no name. Returns `None` if the files of this disk cannot be read in parts.
fn open_unlinked(disk: &dyn Disk, name: &str) -> io::Result<Option<Appender>> {
    let file = disk.open(name)?;
    disk.remove(name)?;
    file.has_random_access().then(|| Appender::new(file)).transpose()
}

/// Builds a blob, which stays in memory unless it becomes [`LARGE`]. Its methods block.
pub(crate) struct ScratchWriter {
    scratch: Scratch,
    file: Option<Arc<ScratchFile>>,
    pending: Vec<u8>,
    len: u64,
}

impl ScratchWriter {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if bytes.len() > BLOCK {
            return bytes.chunks(BLOCK).for_each(|piece| self.push(piece));
        }
        self.pending.extend_from_slice(bytes);
        self.len += bytes.len() as u64;
        if self.len >= LARGE && self.pending.len() >= BLOCK {
            let file = self.file.get_or_insert_with(|| self.scratch.create());
            self.pending.as_chunks::<BLOCK>().0.iter().for_each(|block| file.append(block));
            self.pending.drain(..self.pending.len() / BLOCK * BLOCK);
            self.pending.shrink_to(2 * BLOCK);
        }
    }

    pub(crate) fn finish(self) -> Blob {
        let Some(file) = self.file else { return Blob::Memory(self.pending.into_boxed_slice().into()) };
        file.append(&self.pending);
        file.write_with(&mut lock(&file.contents), |handle| handle.file().sync());
        Blob::File(file, 0..self.len)
    }
}

#[derive(Debug)]
struct ScratchFile {
    scratch: Scratch,
    contents: Mutex<Contents>,
}

#[derive(Debug, Default)]
struct Contents {
    handle: Option<Appender>,
    /// All but the last have the length [`BLOCK`].
    blocks: Vec<Block>,
}

#[derive(Debug)]
enum Block {
    InMemory(Bytes),
    OnDisk { len: usize, checksum: u32 },
}

impl ScratchFile {
    fn append(&self, bytes: &[u8]) {
        let mut contents = lock(&self.contents);
        let is_written = self.write_with(&mut contents, |handle| handle.append(bytes));
        contents.blocks.push(match is_written {
            true => Block::OnDisk { len: bytes.len(), checksum: crc32c(bytes) },
            false => Block::InMemory(Bytes::copy_from_slice(bytes)),
        });
        self.scratch.activity.add(bytes.len());
    }

    /// Returns whether the write has succeeded. No write follows a failed one, so the file has no gaps.
    fn write_with(
        &self,
        contents: &mut Contents,
        write: impl FnOnce(&mut Appender) -> io::Result<()>,
    ) -> bool {
        let Some(handle) = contents.handle.as_mut().filter(|_| self.scratch.uses_disk()) else {
            return false;
        };
        write(handle).map_err(|error| self.scratch.on_write_error(error)).is_ok()
    }

    fn block(&self, contents: &Contents, number: usize) -> io::Result<Bytes> {
        let (len, checksum) = match contents.blocks.get(number).ok_or(ErrorKind::UnexpectedEof)? {
            Block::InMemory(bytes) => return Ok(bytes.clone()),
            Block::OnDisk { len, checksum } => (*len, *checksum),
        };
        let handle = contents.handle.as_ref().expect("the file is open while it holds a block");
        let mut bytes = vec![0; len];
        match handle.file().read_into((number * BLOCK) as u64, &mut bytes) {
            Ok(()) if crc32c(&bytes) == checksum => Ok(bytes.into()),
            Ok(()) => Err(self.scratch.on_read_error(&io::Error::other("checksum mismatch"))),
            Err(error) => Err(self.scratch.on_read_error(&error)),
        }
    }

    fn move_to_memory(&self) -> io::Result<()> {
        let mut contents = lock(&self.contents);
        for number in 0..contents.blocks.len() {
            contents.blocks[number] = Block::InMemory(self.block(&contents, number)?);
        }
        contents.handle = None;
        Ok(())
    }
}

/// A [`Blob`] only reads ranges of its file.
impl File for ScratchFile {
    fn read_into(&self, offset: u64, mut out: &mut [u8]) -> io::Result<()> {
        let mut offset = offset as usize;
        while !out.is_empty() {
            let block = self.block(&lock(&self.contents), offset / BLOCK)?;
            let rest = block.get(offset % BLOCK..).filter(|rest| !rest.is_empty());
            let len = io::Write::write(&mut out, rest.ok_or(ErrorKind::UnexpectedEof)?)?;
            self.scratch.activity.add(len);
            offset += len;
        }
        Ok(())
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        Err(ErrorKind::Unsupported.into())
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}
