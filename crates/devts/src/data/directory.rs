//! Finds, validates and creates the files of a journal.

use super::format::{self, Content, Header, Identity, Owner};
use super::manifest::{MANIFEST, Manifest};
use super::names::{
    LOCK, NEW, README, README_TITLE, RECORD, RESERVE, ROSTER, TAIL, TAKE_OVER, is_unfinished, number,
    numbers, segment_name, state_name,
};
use super::{DataError, Found, first_start};
use devts_rt::{Disk, File, Lock, is_full};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

const EXPLANATION: &str = "\
It needs `devts.cluster`, and each file whose name begins with `log-` or `state-`.

- Copy the directory only while the node is stopped: a copy of a running node misses data. Never start two nodes with one and its copy.
- To start the node without this data, stop it and move the directory away.
- To give the data another cluster name, kind or node id, stop the node, create an empty file `take-over` here, and start it with the new one. To give it to a cluster with another id, also remove `devts.cluster`.
";

/// The directory lock. Pending checkpoints share it, because they delete files and must not do so after
/// another process has opened the directory.
pub(super) struct Locked(#[expect(dead_code, reason = "dropping it unlocks the directory")] pub(super) Lock);

impl std::fmt::Debug for Locked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Locked")
    }
}

/// A verified checkpoint, and the range of the state in it.
pub(super) type StateFile = (Box<dyn File>, std::ops::Range<u64>);

/// The checkpoint and the segments that make up a journal.
pub(super) struct Chain {
    pub(super) found: Found,
    /// The checkpoint, if its state was left on the disk instead of being read into `found`.
    pub(super) state_file: Option<StateFile>,
    /// The header of the last segment, which names the current owner of the directory.
    pub(super) header: Header,
    /// The number of the last segment. `end` is the offset after its last intact frame, or `None` if the
    /// segment does not exist yet.
    pub(super) last: u64,
    pub(super) end: Option<usize>,
    pub(super) unused: Vec<String>,
}

impl Chain {
    /// Reads the newest checkpoint and the segments that follow it.
    ///
    /// A checkpoint cannot be torn, because it is renamed into place only after its fsync. Older files may
    /// still exist, and may be truncated if they are left over from an earlier copy of the directory. They
    /// are returned in `unused`.
    pub(super) fn find(
        disk: &dyn Disk,
        owner: &Owner,
        new: Identity,
        leaves_state: bool,
    ) -> Result<Chain, DataError> {
        let names = disk.list().map_err(DataError::io("the directory"))?;
        let unfinished = names.iter().filter(|name| is_unfinished(name)).cloned();
        let mut states = numbers(&names, "state-");
        let numbered = numbers(&names, "log-").into_iter();
        let segments = numbered.map(|number| Ok((number, read(disk, &segment_name(number), number)?)));
        let segments = segments.collect::<Result<BTreeMap<_, _>, DataError>>()?;
        let Some((&last, Content { header, end, .. })) = segments.last_key_value() else {
            if let Some(state) = states.first() {
                return Err(DataError::Incomplete { file: segment_name(*state) });
            }
            first_start::check_is_new(disk, &names)?;
            let header = Header::of(owner, new);
            return Ok(Chain {
                found: Found::default(),
                state_file: None,
                header,
                last: 0,
                end: None,
                unused: unfinished.collect(),
            });
        };
        let header = header.clone();
        let end = *end;
        if !names.iter().any(|name| name == TAKE_OVER) {
            format::check(&header, owner)?;
        }
        let first = states.pop().unwrap_or(0); // without a checkpoint, the journal starts at segment 0
        let manifest =
            Manifest::read(disk).filter(|found| found.header.identity.disk == header.identity.disk);
        let newest = last.max(first).max(manifest.map_or(0, |manifest| manifest.segment));
        if let Some(missing) = (first..=newest).find(|number| !segments.contains_key(number)) {
            return Err(DataError::Incomplete { file: segment_name(missing) });
        }
        let check = |name: &str, content: &Content| match content.header.identity.disk == header.identity.disk
        {
            true => Ok(()),
            false => Err(DataError::Mixed { file: name.into(), other: segment_name(last) }),
        };
        let mut found = Found::default();
        let state_file = (leaves_state && first > 0).then(|| open_state(disk, first, &header)).flatten();
        if first > 0 && state_file.is_none() {
            let name = state_name(first);
            let mut content = read(disk, &name, first)?;
            check(&name, &content)?;
            let damaged = DataError::Damaged { file: name, at: content.end as u64 };
            found.state = Some(content.frames.pop().ok_or(damaged)?);
        }
        let mut unused: Vec<String> = unfinished.chain(states.into_iter().map(state_name)).collect();
        for (&number, content) in &segments {
            let name = segment_name(number);
            check(&name, content)?;
            if number < first {
                unused.push(name);
            } else if number < last && is_truncated(content, segments.get(&(number + 1))) {
                return Err(DataError::Incomplete { file: name });
            } else {
                found.commits.extend(content.frames.iter().cloned());
            }
        }
        make_private(disk, &names);
        Ok(Chain { found, state_file, header, last, end: Some(end), unused })
    }
}

/// Returns whether a segment is missing its end, which only the last one may. Each header records the length
/// of the previous segment, which also reveals a truncation at a frame boundary.
fn is_truncated(segment: &Content, next: Option<&Content>) -> bool {
    let recorded_len = next.and_then(|next| next.header.before);
    !segment.complete || recorded_len.is_some_and(|len| len != segment.end as u64)
}

/// Opens a checkpoint, if it can be read in pieces, is intact, and belongs to the same disk as `segment`.
fn open_state(disk: &dyn Disk, number: u64, segment: &Header) -> Option<StateFile> {
    let file = disk.open_read_only(&state_name(number)).ok().filter(|file| file.has_random_access())?;
    let (header, state) = format::locate_state(number, &*file)?;
    (header.identity.disk == segment.identity.disk).then_some((file, state))
}

/// Closes the journal's files to other users, to whom 0.1.0 or a copy may have left them open.
///
/// Errors are ignored: a file system without permissions, or a file of another owner, must not prevent a
/// start.
fn make_private(disk: &dyn Disk, names: &[String]) {
    let is_own = |name: &&String| {
        number(name).is_some() || [LOCK, MANIFEST, RECORD, RESERVE, ROSTER, TAIL].contains(&name.as_str())
    };
    names.iter().filter(is_own).for_each(|name| _ = disk.make_private(name));
}

/// Returns the error for a directory that another node has locked.
///
/// Waiting for the lock makes sense only if it is held by a previous process of this node. If the data
/// belongs to another owner, the directory would be refused even after the holder has stopped.
pub(super) fn in_use(disk: &dyn Disk, owner: &Owner, names: &[String]) -> DataError {
    let may_take_over = names.iter().any(|name| name == TAKE_OVER);
    match Manifest::read(disk) {
        Some(Manifest { header, .. }) if !may_take_over && format::check(&header, owner).is_err() => {
            DataError::Shared { kind: header.kind }
        }
        _ => DataError::InUse,
    }
}

fn read(disk: &dyn Disk, name: &str, number: u64) -> Result<Content, DataError> {
    let bytes = disk.read(name).map_err(DataError::io(name))?;
    format::read(name, number, bytes.into())
}

// ---- Writing ----

/// Atomically creates or replaces a file: writes a temporary file, fsyncs it and renames it. If the disk is
/// full, the directory is left unchanged.
pub(super) fn create(disk: &dyn Disk, name: &str, content: &[u8]) -> io::Result<Box<dyn File>> {
    create_with(disk, name, &|file| file.write_at(0, content))
}

/// Like [`create`], but calls `write` to produce the content.
pub(super) fn create_with(
    disk: &dyn Disk,
    name: &str,
    write: &dyn Fn(&dyn File) -> io::Result<()>,
) -> io::Result<Box<dyn File>> {
    let new = format!("{name}{NEW}");
    let file = disk.open(&new)?;
    let written = file.set_len(0).and_then(|()| write(&*file)).and_then(|()| file.sync());
    if let Err(error) = written.and_then(|()| disk.rename(&new, name)) {
        _ = disk.remove(&new);
        return Err(error);
    }
    // The rename has already changed the directory. Wrap the error so that callers cannot mistake it for a
    // full disk, which they would retry.
    disk.sync().map_err(io::Error::other)?;
    Ok(file)
}

/// Rewrites the first `end` bytes of a segment, discarding a torn tail and preallocated zeros.
///
/// After a failed fsync, frames may exist only in the page cache, marked as clean. A later fsync would not
/// persist them, so they have to be written again.
pub(super) fn rewrite(disk: &dyn Disk, name: &str, end: usize) -> io::Result<Box<dyn File>> {
    let mut content = disk.read(name)?;
    if let rest @ 1.. = format::torn_len(&content, end) {
        log::warn!(target: "devts", "discarding an unfinished write of {rest} B at the end of `{name}`");
    }
    content.truncate(end);
    create(disk, name, &content).or_else(|error| {
        if !is_full(&error) {
            return Err(error);
        }
        // There is no space for a copy, so rewrite the file in place.
        let file = disk.open(name)?;
        file.set_len(end as u64)?;
        file.write_at(0, &content)?;
        file.sync()?;
        disk.sync()?; // the caller removes older files next
        Ok(file)
    })
}

/// Removes the take-over marker, so that it applies to one start only.
pub(super) fn end_take_over(disk: &dyn Disk) -> io::Result<()> {
    match disk.remove(TAKE_OVER) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync()),
    }
}

/// Creates the README if it is missing. Errors are ignored, because the node does not need it.
pub(super) fn explain(disk: &dyn Disk) {
    match disk.read(README) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            _ = create(disk, README, format!("{README_TITLE} {EXPLANATION}").as_bytes());
        }
        Ok(text) if text.starts_with(README_TITLE.as_bytes()) => _ = disk.make_private(README),
        _ => {}
    }
}
