//! The files that keep a replica from starting again, although a supervisor restarts its node.
//!
//! The existence of a file is the mark, so that it also works on a full disk. Its text is only for people.
//! All of this blocks.

use crate::server::common::Directory;
use devts::data::DataError;
use devts::rt::Disk;
use std::io;

#[derive(Clone, Copy, Debug)]
pub(in crate::server) enum Mark {
    /// The state has differed from a majority's, and the next comparison can be half an hour away.
    Diverged,
    /// Another node was running with the same disk. This one would take its place at its next restart.
    Copy,
    /// The `sync` of a disk machine has failed. The operating system then keeps the lost pages in its cache
    /// as clean ones, so the files look whole to the next process, and its `sync` succeeds.
    FailedSync,
}

impl Mark {
    pub(in crate::server) fn file(self) -> &'static str {
        match self {
            Mark::Diverged => "diverged",
            Mark::Copy => "copy-of-another-node",
            Mark::FailedSync => "failed-sync",
        }
    }

    pub(in crate::server) fn set(self, disk: &dyn Disk, why: &str) -> io::Result<()> {
        let file = disk.open(self.file())?;
        _ = file.write_at(0, why.as_bytes()).and_then(|()| file.sync());
        disk.sync()
    }

    /// Returns why the node must not start, if it must not. Removes the mark if the state that it was about
    /// is gone.
    pub(in crate::server) fn check(
        self,
        directory: &Directory,
        has_state: bool,
    ) -> Result<Option<String>, DataError> {
        let disk = &directory.disk;
        let failed = |source| DataError::Io { file: self.file().into(), source };
        let why = match disk.read(self.file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            why => why.map_err(failed)?,
        };
        if !has_state {
            return disk.remove(self.file()).and_then(|()| disk.sync()).map(|()| None).map_err(failed);
        }
        let path = directory.path.join(self.file());
        let path = path.display();
        let advice = match self {
            Mark::Diverged => format!(
                "it has stopped with a state that differs from a majority's. If it is the one that is right, stop \
                 the others, move their data away, delete {path}, and run `devts store recover` once all are \
                 running again"
            ),
            Mark::Copy => format!(
                "it has met another node with its disk. If this is the original, stop that node and delete {path}"
            ),
            Mark::FailedSync => format!(
                "its storage engine could not persist its files, and the page cache can hide the damage. If the \
                 other replicas have a quorum, move those files away. Otherwise reboot the host, and delete {path}"
            ),
        };
        let why = String::from_utf8_lossy(&why);
        Ok(Some(format!("this replica does not start, because {advice}. The error was: {why}")))
    }
}
