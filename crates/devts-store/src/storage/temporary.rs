//! The temporary files in a store's directory, and the sweep that removes those that a crash has left behind.
//! All of this blocks, including the drop of a [`TemporaryFile`].

use super::appender::Appender;
use super::blob::Blob;
use crate::support::sync::lock;
use devts::rt::Disk;
use devts_proto::sorted::SortedSet;
use std::io;
use std::sync::{Arc, Mutex};

/// What a temporary file holds. The patterns of the names must not change, so that a sweep also finds the
/// files that an earlier release has left.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// A backup that is being uploaded.
    Upload,
    /// A part of an image that waits for its installation.
    Image,
    /// A [scratch file](super::scratch), which has a name only until it is open.
    Scratch,
}

impl Purpose {
    pub(crate) fn file_name(self, id: u64) -> String {
        match self {
            Purpose::Upload => format!("backup.received.{id:016x}.new"),
            Purpose::Image => format!("snapshot-{id}"),
            Purpose::Scratch => format!("machine-scratch-{id}"),
        }
    }

    fn has_file(self, name: &str) -> bool {
        match self {
            Purpose::Upload => name.starts_with("backup.received.") && name.ends_with(".new"),
            Purpose::Image => name.strip_prefix("snapshot-").is_some_and(|id| id.parse::<u64>().is_ok()),
            Purpose::Scratch => name.starts_with("machine-scratch-"),
        }
    }
}

/// The temporary files of one node. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct TemporaryFiles {
    disk: Arc<dyn Disk>,
    /// The files that a sweep must spare, because a transfer can outlast the reopening of the journal.
    in_use: Arc<Mutex<SortedSet<String>>>,
}

impl TemporaryFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> TemporaryFiles {
        TemporaryFiles { disk, in_use: Arc::default() }
    }

    /// Creates an empty file. `id` must be random, because an earlier file may be removed concurrently.
    pub(crate) fn create(&self, purpose: Purpose, id: u64) -> io::Result<(TemporaryFile, Appender)> {
        let file = TemporaryFile { files: self.clone(), name: purpose.file_name(id) };
        lock(&self.in_use).insert(file.name.clone());
        let appender = Appender::new(self.disk.open(&file.name)?)?;
        Ok((file, appender))
    }

    /// Removes the files of these purposes that are not in use. After an error, the next sweep retries.
    ///
    /// The caller must hold the lock under which such files are created. It must not list a purpose that its
    /// store never has, because a file named `snapshot-1` is then an operator's.
    pub(crate) fn sweep(&self, purposes: &[Purpose]) {
        for name in self.disk.list().unwrap_or_default() {
            if purposes.iter().any(|purpose| purpose.has_file(&name)) && !lock(&self.in_use).contains(&name) {
                _ = self.disk.remove(&name);
            }
        }
    }
}

/// A file that is removed when this is dropped. It holds no file descriptor.
#[derive(Debug)]
pub(crate) struct TemporaryFile {
    files: TemporaryFiles,
    name: String,
}

impl TemporaryFile {
    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.files.disk
    }

    pub(crate) fn open(&self) -> io::Result<Blob> {
        Blob::of_file(self.disk().open(&self.name)?.into())
    }

    /// Gives the file a permanent name, which is durable once the directory has been synced.
    pub(crate) fn rename_to(&self, name: &str) -> io::Result<()> {
        self.disk().rename(&self.name, name)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        _ = self.disk().remove(&self.name); // after a failure, the next sweep retries
        lock(&self.files.in_use).remove(&self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::{Purpose, TemporaryFiles};
    use devts::rt::Runtime;
    use devts::sim::World;

    #[test]
    fn sweep_removes_the_leftovers_of_its_purposes_and_nothing_else() {
        let world = World::new(1);
        let disk = Runtime::disk(&world.machine("host"), "store".as_ref()).unwrap();
        let others = ["backup.received", "backup.received.recovery", "snapshot-of-monday"];
        let leftovers =
            [Purpose::Upload, Purpose::Image, Purpose::Scratch].map(|purpose| purpose.file_name(1));
        for name in leftovers.iter().map(String::as_str).chain(others) {
            disk.open(name).unwrap();
        }
        let files = TemporaryFiles::new(disk.clone());
        let in_use = files.create(Purpose::Image, 2).unwrap();
        files.sweep(&[Purpose::Upload, Purpose::Scratch]);
        assert!(disk.list().unwrap().contains(&"snapshot-1".into()));
        files.sweep(&[Purpose::Image]);
        assert!(disk.list().unwrap().contains(&"snapshot-2".into()));
        drop(in_use);
        assert_eq!(disk.list().unwrap(), others);
    }
}
