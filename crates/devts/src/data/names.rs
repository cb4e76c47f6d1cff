//! The names of the files in a data directory.

/// If a file with this name exists, the next node to start takes over the directory, regardless of its owner.
pub(super) const TAKE_OVER: &str = "take-over";
/// If a file with this name exists, the directory is a copy, and no node starts with it.
pub(super) const COPY: &str = "copy-of-another-node";
/// The marker of a journal that is being set aside. It contains the prefix that the files get.
pub(super) const SET_ASIDE: &str = "set-aside";
/// The node's copy of the cluster record.
pub(super) const RECORD: &str = "devts.cluster";
/// The nodes of which this one needs a majority.
pub(super) const ROSTER: &str = "devts.roster";
/// The running node holds a lock on this file.
pub(super) const LOCK: &str = "lock";
/// Explains the directory to operators.
pub(super) const README: &str = "README";
/// The first sentence of the README. It identifies the file as written by devts, so it must never change.
pub(super) const README_TITLE: &str = "A node of devts keeps its data here.";
/// The suffix of a file that is still being written.
pub(super) const NEW: &str = ".new";

/// Holds the newest records until they are fsynced in a segment.
pub(super) const TAIL: &str = "log-tail";
/// Holds disk space for the commits on a full disk.
pub(super) const RESERVE: &str = "reserve";

pub(super) fn segment_name(number: u64) -> String {
    format!("log-{number}")
}

pub(super) fn state_name(number: u64) -> String {
    format!("state-{number}")
}

/// Parses the number of a segment or checkpoint. Returns `None` for unrelated files, which are left alone.
pub(super) fn number(name: &str) -> Option<u64> {
    number_after(name, "state-").or_else(|| number_after(name, "log-"))
}

fn number_after(name: &str, prefix: &str) -> Option<u64> {
    let number = name.strip_prefix(prefix)?.parse().ok()?;
    (name == format!("{prefix}{number}")).then_some(number)
}

/// Returns whether `name` is a temporary segment or checkpoint file, left behind by an interrupted write.
pub(super) fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(NEW).is_some_and(|name| number(name).is_some())
}

/// Returns the numbers of the files with this prefix, in ascending order.
pub(super) fn numbers(names: &[String], prefix: &str) -> Vec<u64> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_after(name, prefix)).collect();
    numbers.sort_unstable();
    numbers
}
