//! Fsyncs a large file while it is written.

use super::File;
use std::io;

/// The fsync of a journal may have to wait for all pending writes on its disk, so more unsynced data
/// than this would delay commits.
const MAX_UNSYNCED: usize = 8 << 20;

/// Writes to one file, and fsyncs it after every 8 MiB.
///
/// Temporary files need this too, because the kernel eventually flushes all their data at once.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct PacedWriter {
    unsynced: usize,
}

impl PacedWriter {
    /// Like [`File::write_at`]. The bytes since the last periodic fsync are not durable yet.
    pub fn write_at(&mut self, file: &dyn File, mut offset: u64, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(MAX_UNSYNCED) {
            file.write_at(offset, piece)?;
            offset += piece.len() as u64;
            self.unsynced += piece.len();
            if self.unsynced >= MAX_UNSYNCED {
                file.sync()?;
                self.unsynced = 0;
            }
        }
        Ok(())
    }

    /// Returns whether all that was written has been fsynced.
    pub fn is_synced(&self) -> bool {
        self.unsynced == 0
    }
}

#[cfg(test)]
mod tests {
    use super::{File, MAX_UNSYNCED, PacedWriter, io};
    use std::sync::Mutex;

    /// The content of a file, and its length at each fsync.
    #[derive(Debug, Default)]
    struct Recorded(Mutex<(Vec<u8>, Vec<usize>)>);

    impl File for Recorded {
        fn read(&self) -> io::Result<Vec<u8>> {
            Ok(self.0.lock().unwrap().0.clone())
        }

        fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            let (content, _) = &mut *self.0.lock().unwrap();
            assert_eq!(offset, content.len() as u64);
            content.extend_from_slice(bytes);
            Ok(())
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }

        fn sync(&self) -> io::Result<()> {
            let (content, synced) = &mut *self.0.lock().unwrap();
            synced.push(content.len());
            Ok(())
        }
    }

    #[test]
    fn file_is_fsynced_every_8_mib_in_small_and_large_writes() {
        let content = b"1234567".repeat(MAX_UNSYNCED / 2);
        for len in [64 << 10, MAX_UNSYNCED, content.len()] {
            let file = Recorded::default();
            let mut writer = PacedWriter::default();
            for (number, piece) in content.chunks(len).enumerate() {
                writer.write_at(&file, (number * len) as u64, piece).unwrap();
            }
            let (written, synced) = file.0.into_inner().unwrap();
            assert!(written == content);
            assert_eq!(synced, [1, 2, 3].map(|count| count * MAX_UNSYNCED));
        }
    }
}
