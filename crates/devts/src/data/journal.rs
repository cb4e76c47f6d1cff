//! The journal. It consists of segments `log-N` and checkpoints `state-N`. Checkpoint `N` replaces
//! all segments before `log-N`.

mod segment;
mod set_aside;
mod tail;

use super::directory::{Chain, Locked, StateFile, create, end_take_over, explain, in_use, rewrite};
use super::error::emfile_as_disk_full;
use super::format::{FRAME, Header, Identity, MAX_PAYLOAD, Owner, seal};
use super::manifest::Manifest;
use super::names::{LOCK, SET_ASIDE, TAIL, TAKE_OVER, segment_name};
use super::record_file::RecordFile;
use super::reserve::Reserve;
use super::roster::RosterFile;
use super::{Checkpoint, DataError, first_start};
use bytes::Bytes;
use devts_rt::{Disk, is_full};
use segment::Segment;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use tail::{Position, Tail};

/// The size at which the journal rotates to a new segment. It limits the work at startup, when the last
/// segment is rewritten.
const SEGMENT: u64 = 16 << 20;

/// A write-ahead log with checkpoints, stored in a directory.
///
/// [`push`](Journal::push) buffers a record, and [`commit`](Journal::commit) makes the buffered records
/// durable. A checkpoint replaces all earlier records. After a crash or a power loss, [`open`](Journal::open)
/// recovers the last checkpoint and every record that was committed after it.
///
/// ```
/// use devts::NodeId;
/// use devts::data::{Identity, Journal, Owner};
///
/// # let path = std::env::temp_dir().join(format!("devts-journal-{}", std::process::id()));
/// let disk = devts::rt::directory(&path)?;
/// let owner = Owner { cluster: "shop".into(), kind: "orders".into(), node: None };
/// let new = Identity { node: NodeId::new(7).unwrap(), disk: 4711 };
/// let (mut journal, _) = Journal::open(disk.clone(), &owner, new)?;
/// journal.push(b"one");
/// journal.push(b"two");
/// journal.commit()?;
/// drop(journal);
///
/// let (_, found) = Journal::open(disk, &owner, new)?;
/// assert_eq!(found.commits, [b"onetwo".as_slice()]);
/// # std::fs::remove_dir_all(path)?;
/// # devts::Result::Ok(())
/// ```
///
/// All methods perform blocking I/O.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    header: Header,
    segment: Segment,
    /// The next commit: space for the frame header, followed by the buffered records.
    buffer: Vec<u8>,
    tail: Tail,
    reserve: Reserve,
    /// The error of a failed write or fsync. The contents of the disk are unknown after such an error, so the
    /// journal refuses all writes until it is reopened.
    failed: Option<String>,
    lock: Arc<Locked>,
    /// The entries that were already in the directory when this process created the journal. Empty if the
    /// journal existed before.
    leftovers: Vec<String>,
    /// Whether the journal has ever had a record or a checkpoint.
    is_used: bool,
    record: Option<Arc<RecordFile>>,
}

/// The data that was recovered when a journal was opened.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The state of the last checkpoint.
    pub state: Option<Bytes>,
    /// The commits since that checkpoint. The records within a commit are concatenated without separators.
    pub commits: Vec<Bytes>,
}

impl Journal {
    /// Opens the journal in a directory, or creates one with the identity `new`. A directory that has lost
    /// its log does not count as new.
    ///
    /// # Errors
    /// Fails if the directory is locked, belongs to another owner, or is corrupt or inaccessible. The
    /// directory is left unchanged.
    pub fn open(disk: Arc<dyn Disk>, owner: &Owner, new: Identity) -> Result<(Journal, Found), DataError> {
        Journal::open_with(disk, owner, new, Ok)
    }

    /// Like [`open`](Journal::open), but passes the recovered data to `read` before anything is written. If
    /// `read` fails, the directory is left unchanged.
    ///
    /// # Errors
    /// Fails like [`open`](Journal::open), or with the error of `read`.
    #[doc(hidden)]
    pub fn open_with<T>(
        disk: Arc<dyn Disk>,
        owner: &Owner,
        new: Identity,
        read: impl FnOnce(Found) -> Result<T, DataError>,
    ) -> Result<(Journal, T), DataError> {
        Journal::open_chain(disk, owner, new, false, |found, _| read(found))
    }

    /// Like [`open_with`](Journal::open_with), but if possible passes the state of the checkpoint as a range
    /// of its file instead of in [`Found::state`].
    #[doc(hidden)]
    pub fn open_in_pieces<T>(
        disk: Arc<dyn Disk>,
        owner: &Owner,
        new: Identity,
        read: impl FnOnce(Found, Option<StateFile>) -> Result<T, DataError>,
    ) -> Result<(Journal, T), DataError> {
        Journal::open_chain(disk, owner, new, true, read)
    }

    fn open_chain<T>(
        disk: Arc<dyn Disk>,
        owner: &Owner,
        new: Identity,
        leaves_state: bool,
        read: impl FnOnce(Found, Option<StateFile>) -> Result<T, DataError>,
    ) -> Result<(Journal, T), DataError> {
        // Listed first, because locking creates a file. `Chain::find` reports a directory that cannot be
        // listed.
        let names = disk.list().unwrap_or_default();
        let lock = disk.lock(LOCK).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => in_use(&*disk, owner, &names),
            _ => DataError::io("`lock`")(error),
        })?;
        let listed = disk.list().map_err(DataError::io("the directory"))?;
        set_aside::finish(&*disk, &listed).map_err(DataError::io(format!("`{SET_ASIDE}`")))?;
        let Chain { mut found, state_file, header, last, end, unused } =
            Chain::find(&*disk, owner, new, leaves_state)?;
        let position = end.map(|end| Position { disk: header.identity.disk, segment: last, end: end as u64 });
        let uncommitted = position.map_or(Ok(Vec::new()), |position| tail::read(&*disk, position));
        let uncommitted = uncommitted.map_err(DataError::io(TAIL))?;
        found.commits.extend(uncommitted.iter().cloned());
        let is_used = found != Found::default() || state_file.is_some();
        let found = read(found, state_file)?;
        let leftovers = if end.is_none() { first_start::leftovers(names) } else { Vec::new() };
        let (file, end) = match end {
            Some(end) => (rewrite(&*disk, &segment_name(last), end), end),
            None => {
                let header = header.encode(last);
                (create(&*disk, &segment_name(last), &header), header.len())
            }
        };
        let file = file.map_err(DataError::io(segment_name(last)))?;
        unused.iter().for_each(|name| _ = disk.remove(name)); // retried at the next start
        let mut journal = Journal {
            reserve: Reserve::new(disk.clone(), header.identity.disk),
            disk,
            header,
            segment: Segment::new(file, last, end as u64),
            buffer: vec![0; FRAME],
            tail: Tail::default(),
            failed: None,
            lock: Arc::new(Locked(lock)),
            leftovers,
            is_used,
            record: None,
        };
        uncommitted.iter().for_each(|records| journal.push(records));
        Manifest::write(&*journal.disk, last, &journal.header);
        journal.take_over(owner)?;
        explain(&*journal.disk);
        Ok((journal, found))
    }

    /// Records a change of owner by starting a new segment, then removes the take-over marker. In this order,
    /// a crash in between cannot lose the take-over.
    fn take_over(&mut self, owner: &Owner) -> Result<(), DataError> {
        let new_header = Header { before: self.header.before, ..Header::of(owner, self.header.identity) };
        if new_header != self.header {
            let number = self.segment.number();
            self.commit().map_err(DataError::io(segment_name(number)))?; // the tail ends with its segment
            self.header = new_header;
            self.rotate().map_err(DataError::io(segment_name(number + 1)))?;
        }
        end_take_over(&*self.disk).map_err(DataError::io(format!("`{TAKE_OVER}`")))
    }

    /// Makes the next [`open`](Journal::open) of this directory start a new journal, even after a crash.
    ///
    /// That call keeps the segments and checkpoints, under names that start with `replaced-` and the disk id,
    /// unless the journal has never had any data. Drop this journal afterwards, because further commits are
    /// set aside as well.
    ///
    /// # Errors
    /// Fails if the request cannot be persisted. It may take effect nevertheless.
    #[doc(hidden)]
    pub fn set_aside(&self) -> io::Result<()> {
        set_aside::request(&*self.disk, self.header.identity.disk, self.is_used)
    }

    /// Logs a warning if the journal is new although its directory was not empty. Call it when a node starts
    /// without data.
    #[doc(hidden)]
    pub fn warn_of_leftovers(&self, directory: &Path) {
        const LISTED: usize = 5;
        if self.leftovers.is_empty() {
            return;
        }
        let (listed, rest) = self.leftovers.split_at(LISTED.min(self.leftovers.len()));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        log::warn!(
            target: "devts",
            "starting without data in {}: the directory has no log, but contains {listed:?}{more}. If this is not \
             the node's first start, stop it and check the path and the files",
            directory.display()
        );
    }

    /// Keeps the cluster record in this journal's directory, for as long as the journal is open.
    #[doc(hidden)]
    pub fn keep_record(&mut self, record: Arc<RecordFile>) {
        record.set_directory(self.disk.clone(), &self.lock);
        self.record = Some(record);
    }

    pub(crate) fn roster_file(&self) -> RosterFile {
        RosterFile { disk: self.disk.clone(), lock: Arc::downgrade(&self.lock) }
    }

    /// Fails if the journal must not be written to. No data reaches the disk ahead of its cluster's id.
    fn prepare_write(&self) -> io::Result<()> {
        self.check()?;
        self.record.as_ref().map_or(Ok(()), |record| record.save_new_id().map_err(emfile_as_disk_full))
    }

    /// Returns the identity of the directory.
    pub fn identity(&self) -> Identity {
        self.header.identity
    }

    /// Adds a record to the next commit.
    pub fn push(&mut self, record: &[u8]) {
        self.is_used |= !record.is_empty();
        self.buffer.extend_from_slice(record);
    }

    /// Persists the buffered records with one write and one fsync. A commit is atomic: after a power loss,
    /// either all of its records are recovered or none.
    ///
    /// # Errors
    /// If the disk is [full](devts_rt::is_full), the records stay buffered and the next commit retries them.
    /// After any other I/O error, all further commits fail until the journal is reopened.
    pub fn commit(&mut self) -> io::Result<()> {
        self.prepare_write()?;
        if self.buffer.len() == FRAME {
            return Ok(());
        }
        // As `usize`, the comparison would always be false on 32 bits, which clippy refuses.
        if (self.buffer.len() - FRAME) as u64 > MAX_PAYLOAD as u64 {
            return Err(io::Error::new(ErrorKind::FileTooLarge, "the commit exceeds the limit of 4 GiB"));
        }
        seal(self.segment.number(), self.segment.end(), &mut self.buffer);
        self.write().or_else(|error| match is_full(&error) && self.reserve.release() {
            true => self.write(),
            false => Err(error),
        })?;
        self.buffer.truncate(FRAME);
        self.tail.clear();
        self.buffer.shrink_to(SEGMENT as usize);
        // The commit is already durable. If there is no space for a new segment, keep appending to this one.
        match self.segment.end() >= SEGMENT {
            true => self.rotate().or_else(|error| if self.is_failed() { Err(error) } else { Ok(()) }),
            false => Ok(()),
        }
    }

    /// Writes the buffered records without an fsync, so that they survive the end of this process. They stay
    /// buffered until the next commit, which may still succeed if this call fails.
    pub(super) fn write_tail(&mut self) -> io::Result<()> {
        self.prepare_write()?;
        let disk = self.header.identity.disk;
        let position = Position { disk, segment: self.segment.number(), end: self.segment.end() };
        self.tail.extend(&*self.disk, position, &self.buffer[FRAME..])
    }

    /// Returns the size of the buffered records.
    pub(super) fn uncommitted(&self) -> usize {
        self.buffer.len() - FRAME
    }

    /// Writes and fsyncs the buffer.
    fn write(&mut self) -> io::Result<()> {
        let written = self.segment.append(&self.buffer);
        self.record_failure(written)
    }

    /// Sets how much disk space to reserve for commits on a full disk.
    /// [`fill_reserve`](Journal::fill_reserve) allocates it.
    #[doc(hidden)]
    pub fn set_reserve(&mut self, bytes: u64) {
        self.reserve.set_len(bytes);
    }

    /// Allocates the reserved space if it is not currently allocated.
    ///
    /// # Errors
    /// Fails if the disk is too [full](devts_rt::is_full) to hold the reserve.
    #[doc(hidden)]
    pub fn fill_reserve(&mut self) -> io::Result<()> {
        self.reserve.fill()
    }

    /// Returns whether the reserve is missing, because a commit has used it or it has not been allocated yet.
    #[doc(hidden)]
    pub fn is_low(&self) -> bool {
        self.reserve.is_low()
    }

    /// Returns whether an I/O error has made the journal unusable until it is reopened.
    #[doc(hidden)]
    pub fn is_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// Commits the buffered records and starts a checkpoint.
    ///
    /// The state that is passed to the returned [`Checkpoint`] must reflect exactly the records up to this
    /// call. It can be stored at any later time.
    ///
    /// # Errors
    /// Fails like [`commit`](Journal::commit). Running out of file descriptors is reported as a full disk.
    pub fn checkpoint(&mut self) -> io::Result<Checkpoint> {
        self.is_used = true;
        self.commit()?;
        self.rotate()?;
        let disk = self.disk.clone();
        let header = self.header.clone();
        let lock = self.lock.clone();
        Ok(Checkpoint { disk, header, number: self.segment.number(), _lock: lock })
    }

    fn check(&self) -> io::Result<()> {
        match &self.failed {
            Some(why) => Err(io::Error::other(format!(
                "an earlier write has failed, so the journal must be reopened: {why}"
            ))),
            None => Ok(()),
        }
    }

    /// Marks the journal as failed on any error except a full disk.
    fn record_failure<T>(&mut self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            if !is_full(error) {
                self.failed = Some(error.to_string());
            }
        })
    }

    /// Rotates to a new segment.
    fn rotate(&mut self) -> io::Result<()> {
        let trimmed = self.segment.trim();
        self.record_failure(trimmed)?;
        let number = self.segment.number() + 1;
        self.header.before = Some(self.segment.end());
        let header = self.header.encode(number);
        let file = create(&*self.disk, &segment_name(number), &header).map_err(emfile_as_disk_full);
        self.segment = Segment::new(self.record_failure(file)?, number, header.len() as u64);
        Manifest::write(&*self.disk, number, &self.header);
        Ok(())
    }
}
