//! Sets the files of a journal aside, so that its directory counts as new.
//!
//! That takes several renames, and a directory with only some of its files is refused as incomplete. So the
//! decision is a marker file, and whichever process opens the directory next performs the renames.

use crate::data::directory::create;
use crate::data::manifest::MANIFEST;
use crate::data::names::{README, README_TITLE, RESERVE, SET_ASIDE, TAIL, is_unfinished, number};
use devts_rt::Disk;
use std::io;

/// The prefix for a journal that has never had a record. Its files are removed, so that the newest files
/// which were set aside are always ones with data.
const UNUSED: &str = "replaced-unused-";

pub(super) fn request(disk: &dyn Disk, disk_id: u64, is_used: bool) -> io::Result<()> {
    let prefix = if is_used { format!("replaced-{disk_id:016x}-") } else { UNUSED.into() };
    create(disk, SET_ASIDE, prefix.as_bytes()).map(drop)
}

/// Performs the renames if the marker exists. The caller must have listed the `names` of all files while it
/// held the directory lock, because an overlooked marker would set a later journal aside.
pub(super) fn finish(disk: &dyn Disk, names: &[String]) -> io::Result<()> {
    if !names.iter().any(|name| name == SET_ASIDE) {
        return Ok(());
    }
    let prefix = String::from_utf8_lossy(&disk.read(SET_ASIDE)?).into_owned();
    for name in names {
        let is_our_readme = name == README && disk.read(name)?.starts_with(README_TITLE.as_bytes());
        let is_of_journal = number(name).is_some() || name == MANIFEST || name == TAIL;
        if is_of_journal && prefix != UNUSED {
            disk.rename(name, &format!("{prefix}{name}"))?;
        } else if is_of_journal || is_our_readme || name == RESERVE || is_unfinished(name) {
            disk.remove(name)?;
        }
    }
    disk.sync()?;
    disk.remove(SET_ASIDE)?;
    // A marker that returned after a power loss would set the next journal aside too.
    disk.sync()
}
