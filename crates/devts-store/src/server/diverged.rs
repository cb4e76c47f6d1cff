//! The file that keeps a replica from serving again after it has differed from a majority.
//!
//! A supervisor restarts a node that has stopped, and the next comparison can be half an hour away. The
//! existence of the file is the mark, so that it also works on a full disk. Its text is only for people.

use super::common::Directory;
use devts::data::DataError;
use devts::rt::Disk;
use std::io;

const FILE: &str = "diverged";

/// This blocks.
pub(super) fn mark(disk: &dyn Disk, why: &str) -> io::Result<()> {
    let file = disk.open(FILE)?;
    _ = file.write_at(0, why.as_bytes()).and_then(|()| file.sync());
    disk.sync()
}

/// Returns why the node must not start, if it must not. Removes the mark if the state that it was about is
/// gone. This blocks.
pub(super) fn check(directory: &Directory, has_state: bool) -> Result<Option<String>, DataError> {
    let disk = &directory.disk;
    let failed = |source| DataError::Io { file: FILE.into(), source };
    let why = match disk.read(FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        why => why.map_err(failed)?,
    };
    if !has_state {
        return disk.remove(FILE).and_then(|()| disk.sync()).map(|()| None).map_err(failed);
    }
    Ok(Some(format!(
        "this replica does not start, because it has stopped with a state that differs from a majority's. If it \
         is the one that is right, delete {} to take a backup of it. The error was: {}",
        directory.path.join(FILE).display(),
        String::from_utf8_lossy(&why)
    )))
}
