//! The file in which a node keeps its copy of the [`ClusterRecord`].
//!
//! | bytes | content |
//! |---|---|
//! | 14 | `devts cluster` and a line feed |
//! | 1 | the format, which is 1 |
//! | any | the id and the kinds, as on the wire |
//! | 4 | the CRC-32C of all bytes before it, little endian |
//!
//! The file is replaced atomically, so it can be read without the lock of its directory.

use super::DataError;
use super::directory::{Locked, create};
use super::names::{RECORD, TAKE_OVER};
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::cluster_record::{ClusterId, ClusterRecord, IdState, put_kinds, read_kinds};
use devts_proto::codec::Reader;
use devts_rt::Disk;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, Weak};

const MAGIC: &[u8] = b"devts cluster\n";
const FORMAT: u8 = 1;

/// The latest record that a node knows of, and the directory to which it is saved.
#[derive(Debug, Default)]
pub struct RecordFile {
    state: Mutex<State>,
    /// Held during a write, so that an older record never replaces a newer one.
    writing: Mutex<()>,
    /// Whether any data in the directory is older than cluster ids.
    predates_ids: bool,
}

#[derive(Debug, Default)]
struct State {
    latest: Arc<ClusterRecord>,
    saved: Arc<ClusterRecord>,
    /// A store closes and reopens its journal, so the lock is held only during a write.
    directory: Option<(Arc<dyn Disk>, Weak<Locked>)>,
}

impl RecordFile {
    /// Reads the record of a directory. This blocks.
    pub(crate) fn read(disk: &dyn Disk) -> Result<RecordFile, DataError> {
        match disk.read(RECORD) {
            Ok(file) => {
                let record = Arc::new(decode(file.into())?);
                let state = State { latest: record.clone(), saved: record, directory: None };
                Ok(RecordFile { state: Mutex::new(state), ..RecordFile::default() })
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Ok(RecordFile { predates_ids: disk.read(TAKE_OVER).is_err(), ..RecordFile::default() })
            }
            Err(error) => Err(DataError::io(format!("`{RECORD}`"))(error)),
        }
    }

    /// Returns whether the directory had no record, and no operator has permitted any cluster to take its
    /// data over.
    pub(crate) fn predates_ids(&self) -> bool {
        self.predates_ids
    }

    pub(crate) fn latest(&self) -> Arc<ClusterRecord> {
        lock(&self.state).latest.clone()
    }

    pub(crate) fn set_latest(&self, record: ClusterRecord) {
        lock(&self.state).latest = Arc::new(record);
    }

    pub(super) fn set_directory(&self, disk: Arc<dyn Disk>, locked: &Arc<Locked>) {
        lock(&self.state).directory = Some((disk, Arc::downgrade(locked)));
    }

    /// Returns whether the node has an open directory, and a record that is not durable in it.
    pub(crate) fn needs_saving(&self) -> bool {
        let State { latest, saved, directory } = &*lock(&self.state);
        directory.as_ref().is_some_and(|(_, locked)| locked.strong_count() > 0)
            && latest.exists()
            && latest != saved
    }

    /// Makes the latest record durable. This blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        let _writing = lock(&self.writing);
        if !self.needs_saving() {
            return Ok(());
        }
        let directory = lock(&self.state).directory.clone();
        let Some((disk, Some(_locked))) = directory.map(|(disk, locked)| (disk, locked.upgrade())) else {
            return Ok(());
        };
        let record = self.latest();
        create(&*disk, RECORD, &encode(&record))?;
        lock(&self.state).saved = record;
        Ok(())
    }

    /// Saves the record if the directory is missing the id with which the cluster was created. That cluster
    /// would refuse the data that a crash has left without its id. This blocks.
    pub(super) fn save_new_id(&self) -> io::Result<()> {
        let is_missing = {
            let State { latest, saved, .. } = &*lock(&self.state);
            latest.id.state == IdState::Created && saved.id != latest.id
        };
        if is_missing { self.save() } else { Ok(()) }
    }
}

fn encode(record: &ClusterRecord) -> Vec<u8> {
    let mut file = [MAGIC, &[FORMAT]].concat();
    record.id.put(&mut file);
    put_kinds(&mut file, &record.entries());
    file.extend(crc32c::crc32c(&file).to_le_bytes());
    file
}

fn decode(file: Bytes) -> Result<ClusterRecord, DataError> {
    let damaged = || DataError::Damaged { file: RECORD.into(), at: 0 };
    let (content, checksum) = file.split_last_chunk().ok_or_else(damaged)?;
    let is_intact = crc32c::crc32c(content).to_le_bytes() == *checksum;
    let body = match content.strip_prefix(MAGIC).filter(|_| is_intact) {
        Some([FORMAT, body @ ..]) => body,
        Some([format, ..]) => return Err(DataError::Newer { format: format!("{format} of `{RECORD}`") }),
        _ => return Err(damaged()),
    };
    let mut reader = Reader::new(file.slice_ref(body));
    let mut record = ClusterRecord::default();
    record.id = ClusterId::read(&mut reader).map_err(|_| damaged())?;
    record.merge_kinds(read_kinds(&mut reader).map_err(|_| damaged())?);
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, ClusterRecord, DataError, IdState, decode, encode};
    use devts_proto::cluster_record::KindState;

    /// Directories of 0.2.0 contain these bytes.
    const FORMAT_1: &[u8] = b"devts cluster\n\x01\x03\x08\x07\x06\x05\x04\x03\x02\x01\
        \x02\x02kv\x00\x00\x00\x00\x02\x06orders\x01\x00\x00\x00\x00\x63\xaa\xa3\x0c";

    #[test]
    fn format_1_has_fixed_bytes() {
        let mut record = ClusterRecord::default();
        record.id = ClusterId { state: IdState::Created, number: 0x0102_0304_0506_0708 };
        for (kind, state) in
            [("kv", KindState::Founded), ("orders", KindState::Retired), ("orders", KindState::Requested)]
        {
            record.merge_kinds(vec![record.entry_for(kind, state)]);
        }
        assert_eq!(encode(&record), FORMAT_1);
        assert_eq!(decode(FORMAT_1.into()).unwrap(), record);
    }

    #[test]
    fn every_damaged_byte_and_every_truncation_is_reported() {
        for at in 0..FORMAT_1.len() {
            let mut flipped = FORMAT_1.to_vec();
            flipped[at] ^= 1;
            for file in [flipped, FORMAT_1[..at].to_vec()] {
                assert!(matches!(decode(file.into()), Err(DataError::Damaged { .. })), "byte {at}");
            }
        }
    }
}
