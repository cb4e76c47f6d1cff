//! Decides whether a directory without log segments is new, or has lost its data.
//!
//! A first start creates `lock`, writes `log-0.new`, renames it to `log-0` and fsyncs the directory. It
//! creates every other file after that, and from then on there is always at least one segment. So a crash
//! during a first start can leave only `lock` and `log-0.new`, and any other file that devts writes proves
//! that a log has existed.

use super::DataError;
use super::format;
use super::manifest::{MANIFEST, Manifest};
use super::names::{NEW, README, README_TITLE, RESERVE, SET_ASIDE, TAIL, is_unfinished, segment_name};
use devts_rt::Disk;

/// Checks that a directory without segments has never held a log.
pub(super) fn check_is_new(disk: &dyn Disk, names: &[String]) -> Result<(), DataError> {
    if !names.iter().any(|name| proves_earlier_log(disk, name)) {
        return Ok(());
    }
    let newest = Manifest::read(disk).map(|manifest| segment_name(manifest.segment));
    Err(DataError::Incomplete { file: newest.unwrap_or_else(|| "log-*".into()) })
}

fn proves_earlier_log(disk: &dyn Disk, name: &str) -> bool {
    match name {
        MANIFEST | RESERVE | TAIL => true,
        // The user may keep a README of their own here.
        README => disk.read(name).is_ok_and(|text| text.starts_with(README_TITLE.as_bytes())),
        // `log-0.new` can be left by a first start, or by a restart, which rewrites the last segment under
        // its temporary name. Only in the second case does the file contain records.
        _ if is_unfinished_first_segment(name) => {
            let content = disk.read(name).ok().and_then(|file| format::read(name, 0, file.into()).ok());
            content.is_some_and(|content| !content.frames.is_empty())
        }
        _ => is_unfinished(name),
    }
}

fn is_unfinished_first_segment(name: &str) -> bool {
    name.strip_suffix(NEW) == Some(&segment_name(0))
}

/// Returns the entries of a new data directory that the operator should be warned about. `names` is the
/// directory listing from before this process created the lock file.
///
/// Such entries do not prove that data was lost. But they may be data under another name (`log-3.gz`), data
/// one level down (`cp -r` into an existing directory), or the lock file of a directory whose log was
/// deleted. The files of a journal that was set aside on purpose need no warning.
pub(super) fn leftovers(mut names: Vec<String>) -> Vec<String> {
    if names.iter().any(|name| name == SET_ASIDE) {
        return Vec::new();
    }
    // File systems and deployment tools put these on empty volumes.
    names.retain(|name| !name.starts_with('.') && name != "lost+found");
    names.sort();
    names
}
