//! A directory that keeps records: segments `log-N`, and checkpoints `state-N`, each of which holds what was before `log-N`.

use super::directory::{
    Chain, LOCK, TAKE_OVER, create, end_take_over, explain, in_use, no_room, rewrite, segment_name,
};
use super::format::{FRAME, Header, Identity, MAX_PAYLOAD, Owner, seal};
use super::manifest::Manifest;
use super::reserve::Reserve;
use super::{Checkpoint, DataError, first_start};
use bytes::Bytes;
use devts_rt::{Disk, File, Lock, is_full};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

/// A longer segment is followed by a new one. The last one is written again at each start.
const SEGMENT: u64 = 16 << 20;

/// Keeps records in a directory: those since the last checkpoint, and its state.
///
/// [`push`](Journal::push) and [`commit`](Journal::commit) add records. A checkpoint replaces all earlier ones. After a crash or a power loss
/// [`open`](Journal::open) finds every record whose commit has returned.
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
/// All calls block.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    header: Header,
    /// The last segment, its number, and its length.
    file: Box<dyn File>,
    number: u64,
    end: u64,
    /// The records of the next commit, after room for the frame.
    buffer: Vec<u8>,
    reserve: Reserve,
    /// Why a write or sync has failed. Nobody knows what the disk holds then, until the journal is opened again.
    failed: Option<String>,
    lock: Arc<Locked>,
    /// If this process created the journal: the entries that were already in the directory.
    leftovers: Vec<String>,
}

/// The lock of the directory. Checkpoints share it: they remove files, which a later process would miss.
pub(super) struct Locked(#[expect(dead_code, reason = "dropping it unlocks the directory")] Lock);

impl std::fmt::Debug for Locked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Locked")
    }
}

/// What a journal held when it was opened.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The state of the last checkpoint.
    pub state: Option<Bytes>,
    /// The records after it. Those of one commit follow each other without a mark between them.
    pub commits: Vec<Bytes>,
}

impl Journal {
    /// Opens the journal of a directory. A new one gets the identity `new`. A directory that has lost its log
    /// does not count as new.
    ///
    /// # Errors
    /// Says why the data cannot be used. The directory is unchanged then.
    pub fn open(disk: Arc<dyn Disk>, owner: &Owner, new: Identity) -> Result<(Journal, Found), DataError> {
        Journal::open_with(disk, owner, new, Ok)
    }

    /// Opens the journal, and reads what it held. If `read` fails, the directory is unchanged.
    ///
    /// # Errors
    /// As [`open`](Journal::open), and those of `read`.
    pub fn open_with<T>(
        disk: Arc<dyn Disk>,
        owner: &Owner,
        new: Identity,
        read: impl FnOnce(Found) -> Result<T, DataError>,
    ) -> Result<(Journal, T), DataError> {
        // Listed first, because locking creates a file. `Chain::find` reports a directory that cannot be listed.
        let names = disk.list().unwrap_or_default();
        let lock = disk.lock(LOCK).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => in_use(&*disk, owner, &names),
            _ => DataError::io("`lock`")(error),
        })?;
        let Chain { found, header, last, end, unused } = Chain::find(&*disk, owner, new)?;
        let found = read(found)?;
        let leftovers = if end.is_none() { first_start::leftovers(names) } else { Vec::new() };
        let (file, end) = match end {
            Some(end) => (rewrite(&*disk, &segment_name(last), end), end),
            None => {
                let header = header.encode(last);
                (create(&*disk, &segment_name(last), &header), header.len())
            }
        };
        let file = file.map_err(DataError::io(segment_name(last)))?;
        unused.iter().for_each(|name| _ = disk.remove(name)); // the next start tries again
        let mut journal = Journal {
            reserve: Reserve::new(disk.clone(), header.identity.disk),
            disk,
            header,
            file,
            number: last,
            end: end as u64,
            buffer: vec![0; FRAME],
            failed: None,
            lock: Arc::new(Locked(lock)),
            leftovers,
        };
        Manifest::write(&*journal.disk, journal.number, &journal.header);
        journal.take_over(owner)?;
        explain(&*journal.disk);
        Ok((journal, found))
    }

    /// If the directory belonged to another owner, a new segment says to whom it does now.
    fn take_over(&mut self, owner: &Owner) -> Result<(), DataError> {
        let own = Header { before: self.header.before, ..Header::of(owner, self.header.identity) };
        if own != self.header {
            self.header = own;
            self.begin().map_err(DataError::io(segment_name(self.number + 1)))?;
        }
        end_take_over(&*self.disk).map_err(DataError::io(format!("`{TAKE_OVER}`")))
    }

    /// Logs a warning if the journal is new although its directory was not empty. Call it when a node starts
    /// without data.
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

    /// The identity of the directory.
    pub fn identity(&self) -> Identity {
        self.header.identity
    }

    /// Adds a record to the next commit.
    pub fn push(&mut self, record: &[u8]) {
        self.buffer.extend_from_slice(record);
    }

    /// Writes what was pushed, with one write and one sync. After a power loss all of it is found, or nothing.
    ///
    /// # Errors
    /// If the disk is [full](devts_rt::is_full), the records stay here, and the next commit writes them. After any other error every further call
    /// fails, until the journal is opened again.
    pub fn commit(&mut self) -> io::Result<()> {
        self.check()?;
        if self.buffer.len() == FRAME {
            return Ok(());
        }
        if self.buffer.len() - FRAME > MAX_PAYLOAD {
            return Err(io::Error::new(ErrorKind::FileTooLarge, "a commit holds at most 4 GiB"));
        }
        seal(self.number, self.end, &mut self.buffer);
        self.write().or_else(|error| match is_full(&error) && self.reserve.give_up() {
            true => self.write(),
            false => Err(error),
        })?;
        self.end += self.buffer.len() as u64;
        self.buffer.truncate(FRAME);
        self.buffer.shrink_to(SEGMENT as usize);
        match self.end >= SEGMENT {
            true => self.begin().or_else(|error| if self.is_failed() { Err(error) } else { Ok(()) }),
            false => Ok(()),
        }
    }

    /// Writes and syncs the buffer. Some disks notice only at the sync that they are full, such as those of NFS. A part may have been written then: the
    /// next try writes all of it again.
    fn write(&mut self) -> io::Result<()> {
        let written = self.file.write_at(self.end, &self.buffer).and_then(|()| self.file.sync());
        self.note(written).inspect_err(|error| {
            if is_full(error) {
                _ = self.file.set_len(self.end); // others may need the room
            }
        })
    }

    /// Keeps so many bytes of the disk for commits that find it full.
    pub fn set_reserve(&mut self, bytes: u64) {
        self.reserve.set_len(bytes);
    }

    /// Takes the reserved room again if a commit has used it.
    ///
    /// # Errors
    /// A [full disk](devts_rt::is_full), while there is no room for it.
    pub fn fill_reserve(&mut self) -> io::Result<()> {
        self.reserve.fill()
    }

    /// Whether a commit has used the reserved room.
    pub fn is_low(&self) -> bool {
        self.reserve.is_low()
    }

    /// Whether an error has ended this journal, so that it must be opened again.
    pub fn is_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// Commits, and begins a checkpoint: a state that contains exactly the records until now can be stored at any later time.
    ///
    /// # Errors
    /// As [`commit`](Journal::commit). A process without a free file descriptor counts as a full disk here.
    pub fn checkpoint(&mut self) -> io::Result<Checkpoint> {
        self.commit()?;
        self.begin()?;
        let (disk, header, lock) = (self.disk.clone(), self.header.clone(), self.lock.clone());
        Ok(Checkpoint { disk, header, number: self.number, _lock: lock })
    }

    fn check(&self) -> io::Result<()> {
        match &self.failed {
            Some(why) => {
                Err(io::Error::other(format!("an earlier write has failed, open the journal again: {why}")))
            }
            None => Ok(()),
        }
    }

    /// After any error but a full disk the journal has failed.
    fn note<T>(&mut self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            if !is_full(error) {
                self.failed = Some(error.to_string());
            }
        })
    }

    fn begin(&mut self) -> io::Result<()> {
        let number = self.number + 1;
        self.header.before = Some(self.end);
        let header = self.header.encode(number);
        let file = create(&*self.disk, &segment_name(number), &header).map_err(no_room);
        self.file = self.note(file)?;
        Manifest::write(&*self.disk, number, &self.header);
        (self.number, self.end) = (number, header.len() as u64);
        Ok(())
    }
}
