//! Reads and writes the lock file, which has one line for each event version and each state.

use crate::text;
use devts_codec::schema::Fingerprint;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// The entries of a lock file: the schema and fingerprint for each name and version. In files from builds
/// before 0.1.0, the schema is empty.
pub(super) type Lines = BTreeMap<(String, u16), (String, Fingerprint)>;

/// The number of attempts to acquire the file lock, and the delay between them.
const LOCK_RETRIES: (usize, Duration) = (1000, Duration::from_millis(10));

const HEADER: &str = "# The events that other programs know, by devts::testing::assert_events_locked. Commit this file.\n\
                    # name version hash shape\n";

/// Acquires a lock that serialises these checks across threads and processes, so that tests which share a
/// file do not overwrite each other's entries. Returns `None` if the lock is unavailable.
pub(super) fn lock() -> Option<devts_rt::Lock> {
    let directory = devts_rt::directory(&std::env::temp_dir()).ok()?;
    for _ in 0..LOCK_RETRIES.0 {
        match directory.lock("devts-events.lock") {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                #[allow(
                    clippy::disallowed_methods,
                    reason = "tests wait for each other outside of any runtime"
                )]
                std::thread::sleep(LOCK_RETRIES.1);
            }
            locked => return locked.ok(),
        }
    }
    None
}

/// Reads the lock file. A missing file is treated as empty.
pub(super) fn read(path: &Path) -> String {
    match std::fs::read(path) {
        Ok(bytes) => {
            text::file::decode(&bytes).unwrap_or_else(|| panic!("{}: save it as UTF-8", path.display()))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => panic!("{}: {error}", path.display()),
    }
}

pub(super) fn parse(text: &str) -> Result<Lines, String> {
    fn word(text: &str) -> (&str, &str) {
        text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
    }
    let entry = |line| {
        let (name, rest) = word(line);
        let (version, rest) = word(rest);
        let (hash, text) = word(rest);
        let fingerprint = Fingerprint::from_lock_file(u64::from_str_radix(hash, 16).ok()?, text);
        Some(((name.to_ascii_lowercase(), version.parse().ok()?), (text.to_owned(), fingerprint)))
    };
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#') && !line.is_empty());
    lines.map(|line| entry(line).ok_or_else(|| format!("malformed line: {line:?}"))).collect()
}

pub(super) fn print(locked: &Lines) -> String {
    let lines = locked.iter().map(|((name, version), (text, fingerprint))| {
        format!("{name} {version} {:016x} {}", fingerprint.hash, text.replace('\n', " "))
            .trim_end()
            .to_owned()
            + "\n"
    });
    HEADER.to_owned() + &lines.collect::<String>()
}
