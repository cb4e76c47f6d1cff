//! The file that keeps a copy of a running node's directory from starting later.
//!
//! A supervisor restarts a refused clone until the original happens to be down. The clone would then take its
//! place with outdated data, and so would the stores that join after it in the same process.

use super::DataError;
use super::names::COPY;
use devts_rt::Disk;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};

/// Records that the node at `original` runs with the same id.
pub(crate) fn set(disk: &dyn Disk, original: SocketAddr) -> io::Result<()> {
    let file = disk.open(COPY)?;
    // The existence of the file is the mark, so that it also works on a full disk.
    _ = file.write_at(0, original.to_string().as_bytes()).and_then(|()| file.sync());
    disk.sync()
}

/// Fails if the directory is marked. The address is unspecified if a full disk has left the mark empty.
pub(crate) fn check(disk: &dyn Disk) -> Result<(), DataError> {
    match disk.read(COPY) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(DataError::io(COPY)(error)),
        Ok(text) => {
            let address = String::from_utf8_lossy(&text).parse();
            Err(DataError::Copied { address: address.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()) })
        }
    }
}
