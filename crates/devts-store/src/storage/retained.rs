//! The files of the retained log: applied entries that a node keeps for followers that have missed them.
//!
//! The journal cannot serve that purpose, because its records have no terms, and any later record or snapshot
//! may overrule them. These files hold only committed entries, and each is valid by itself. The node does not
//! depend on them: a missing or damaged file costs a follower a snapshot.
//!
//! A file is named `retained-DISK-AFTER-LAST`, after the disk id and its range of indexes. In format 1 it has
//! [`MAGIC`], an [`Excerpt`] in postcard, and a little-endian CRC-32C of the store's id and those two parts.

use super::excerpt::Excerpt;
use super::record::DiskId;
use devts::rt::Disk;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};

const MAGIC: &[u8; 17] = b"devts retained 1\n";
/// The name of the file that is being written.
const UNFINISHED: &str = "retained.new";

/// One file. The methods that take a disk block the thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RetainedFile {
    owner: DiskId,
    after: u64,
    last: u64,
    len: u64,
}

impl RetainedFile {
    pub(crate) fn name(&self) -> String {
        format!("retained-{:016x}-{}-{}", self.owner, self.after, self.last)
    }

    fn parse(name: &str) -> Option<RetainedFile> {
        let mut parts = name.strip_prefix("retained-")?.split('-');
        let owner = u64::from_str_radix(parts.next()?, 16).ok()?;
        let after = parts.next()?.parse().ok()?;
        let last = parts.next()?.parse().ok()?;
        Some(RetainedFile { owner, after, last, len: 0 }).filter(|file| file.name() == name)
    }

    /// Writes a file. The directory needs no fsync: the journal has the same entries until its next
    /// checkpoint, which performs one.
    pub(crate) fn write(
        disk: &dyn Disk,
        owner: DiskId,
        store_id: u64,
        excerpt: &Excerpt,
    ) -> io::Result<Self> {
        let bytes = encode(store_id, excerpt);
        let len = bytes.len() as u64;
        let retained = RetainedFile { owner, after: excerpt.after.index, last: excerpt.last_index(), len };
        let written = disk.open(UNFINISHED).and_then(|file| {
            file.write_at(0, &bytes)?;
            file.set_len(len)?;
            file.sync()?;
            disk.rename(UNFINISHED, &retained.name())
        });
        written.map(|()| retained).inspect_err(|_| _ = disk.remove(UNFINISHED))
    }

    pub(crate) fn read(&self, disk: &dyn Disk, store_id: u64) -> io::Result<Excerpt> {
        decode(store_id, &disk.read(&self.name())?)
            .filter(|excerpt| excerpt.after.index == self.after && excerpt.last_index() == self.last)
            .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the file is damaged"))
    }

    /// Removes the file. After a failure, the next start finds it again.
    pub(crate) fn remove(&self, disk: &dyn Disk) {
        _ = disk.remove(&self.name());
    }
}

fn checksum(store_id: u64, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&store_id.to_le_bytes()), content).to_le_bytes()
}

fn encode(store_id: u64, excerpt: &Excerpt) -> Vec<u8> {
    let mut bytes = postcard::to_vec(&(MAGIC, excerpt)).expect("all lengths are known");
    bytes.extend(checksum(store_id, &bytes));
    bytes
}

fn decode(store_id: u64, bytes: &[u8]) -> Option<Excerpt> {
    let (content, _) =
        bytes.split_last_chunk().filter(|(content, sum)| checksum(store_id, content) == **sum)?;
    postcard::from_bytes(content.strip_prefix(MAGIC)?).ok()
}

/// The list of a directory's files.
#[derive(Debug, Default)]
pub(crate) struct RetainedLog {
    /// Oldest first, and without gaps.
    files: VecDeque<RetainedFile>,
    bytes: u64,
    /// The files that were dropped from the list, and are still on the disk.
    obsolete: Vec<RetainedFile>,
}

impl RetainedLog {
    /// Lists the files, without reading them. This blocks the thread.
    ///
    /// Files of another owner are from a journal that was set aside, and files beyond `last_index` from one
    /// that was replaced with an older copy. Both are removed, because the log may continue differently.
    pub(crate) fn open(disk: &dyn Disk, owner: DiskId, last_index: u64) -> RetainedLog {
        let names = disk.list().unwrap_or_default();
        if names.iter().any(|name| name == UNFINISHED) {
            _ = disk.remove(UNFINISHED);
        }
        let mut files: Vec<_> = names.iter().filter_map(|name| RetainedFile::parse(name)).collect();
        files.sort_unstable();
        let mut log = RetainedLog::default();
        for file in files {
            match disk.open(&file.name()).and_then(|opened| opened.size()) {
                Ok(len) if file.owner == owner && file.last <= last_index => {
                    log.push(RetainedFile { len, ..file })
                }
                _ => file.remove(disk),
            }
        }
        log
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the index after which the first file starts.
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.files.front().map(|file| file.after)
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.files.back().map(|file| file.last)
    }

    /// Returns the file with the entry that follows `index`.
    pub(crate) fn file_after(&self, index: u64) -> Option<RetainedFile> {
        let file = self.files.get(self.files.partition_point(|file| file.last <= index))?;
        (file.after <= index).then_some(*file)
    }

    /// Adds the newest file. The files before a gap would not spare any follower a snapshot.
    pub(crate) fn push(&mut self, file: RetainedFile) {
        if self.last_index() != Some(file.after) {
            self.clear();
        }
        self.bytes += file.len;
        self.files.push_back(file);
    }

    /// Drops the oldest files as long as more than `kept` bytes remain, but no entry after `until`.
    pub(crate) fn trim(&mut self, kept: u64, until: u64) {
        self.drop_while(|file, remaining| remaining > kept && file.last <= until);
    }

    /// Drops a file and all files before it.
    pub(crate) fn drop_through(&mut self, unusable: RetainedFile) {
        self.drop_while(|file, _| file.last <= unusable.last);
    }

    pub(crate) fn clear(&mut self) {
        self.drop_while(|_, _| true);
    }

    fn drop_while(&mut self, is_obsolete: impl Fn(&RetainedFile, u64) -> bool) {
        while let Some(file) = self.files.front().filter(|file| is_obsolete(file, self.bytes - file.len)) {
            self.bytes -= file.len;
            self.obsolete.extend(self.files.pop_front());
        }
    }

    /// Returns up to `count` files that the caller has to remove.
    pub(crate) fn take_obsolete(&mut self, count: usize) -> Vec<RetainedFile> {
        self.obsolete.drain(..count.min(self.obsolete.len())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::record::{Entry, Position};
    use devts::rt::Runtime;
    use devts::sim::World;

    fn excerpt(index: u64) -> Excerpt {
        Excerpt { after: Position { term: 2, index }, entries: vec![Entry::Term(3)] }
    }

    #[test]
    fn retained_format_1_is_stable_and_checked() {
        const SAMPLE: &[u8] = b"devts retained 1\n\x02\x09\x01\x00\x03\x11\x42\x5b\x57";
        assert_eq!(encode(7, &excerpt(9)), SAMPLE);
        assert_eq!(decode(7, SAMPLE), Some(excerpt(9)));
        assert_eq!(decode(8, SAMPLE), None, "the file is from another store");
        for at in 0..SAMPLE.len() {
            let mut damaged = SAMPLE.to_vec();
            damaged[at] ^= 1;
            assert_eq!(decode(7, &damaged).or(decode(7, &SAMPLE[..at])), None);
        }
    }

    #[test]
    fn files_before_a_gap_beyond_the_log_or_of_another_disk_are_removed() {
        let world = World::new(1);
        let disk = Runtime::disk(&world.machine("host"), "store".as_ref()).unwrap();
        for (owner, index) in [(1, 6), (1, 8), (1, 9), (1, 10), (2, 3)] {
            RetainedFile::write(&*disk, owner, 7, &excerpt(index)).unwrap();
        }
        disk.open(UNFINISHED).unwrap();
        let mut log = RetainedLog::open(&*disk, 1, 10);
        log.take_obsolete(9).iter().for_each(|file| file.remove(&*disk));
        assert_eq!(disk.list().unwrap(), ["retained-0000000000000001-8-9", "retained-0000000000000001-9-10"]);
        assert_eq!(log.file_after(9).unwrap().read(&*disk, 7).unwrap(), excerpt(9));
        assert_eq!(log.file_after(7).or(log.file_after(10)), None);
    }
}
