//! Resolves paths as Linux does, on a disk that stores each file under its whole path.

use super::State;
use std::io::{self, ErrorKind};

/// The longest name of a file or directory, in bytes.
const MAX_NAME: usize = 255;

/// A directory is represented by the prefix of the paths in it: its own path and a slash. That of the working
/// directory is empty.
impl State {
    /// Creates a directory and its parents, and returns its prefix.
    pub(super) fn create_directory(&mut self, path: &str) -> io::Result<String> {
        // A leading `./` stays, because a test that inspects the disk names a file by the path that it has
        // used.
        let mut prefix = start_of(if path.split('/').next() == Some(".") { "./" } else { "" }, path);
        for name in path.split(std::path::is_separator) {
            prefix = self.enter(prefix, name)?;
            self.directories.insert(prefix.clone());
        }
        Ok(prefix)
    }

    /// Returns the path of a file, which need not exist, given its name relative to a directory.
    pub(super) fn resolve_file(&self, directory: &str, name: &str) -> io::Result<String> {
        if name.starts_with('/') || name.split('/').any(|part| part == "..") {
            return Err(refusal(ErrorKind::InvalidInput, name));
        }
        let mut prefix = directory.to_owned();
        let (parents, file) = name.rsplit_once('/').unwrap_or(("", name));
        for parent in parents.split('/').filter(|parent| !parent.is_empty()) {
            prefix = self.enter(prefix, parent)?;
            if !self.is_directory(&prefix) {
                return Err(refusal(ErrorKind::NotFound, &prefix));
            }
        }
        check_name(file)?;
        let path = prefix + file;
        if matches!(file, "" | ".") || self.is_directory(&format!("{path}/")) {
            return Err(refusal(ErrorKind::IsADirectory, &path));
        }
        Ok(path)
    }

    /// Returns the sorted names of the files and directories in a directory.
    pub(super) fn entries(&self, prefix: &str) -> Vec<String> {
        let files = self.names.list();
        let below = files.iter().chain(&self.directories).filter_map(|path| path.strip_prefix(prefix));
        let names =
            below.filter_map(|path| path.split('/').next()).filter(|name| !matches!(*name, "" | "." | ".."));
        let mut names: Vec<String> = names.map(String::from).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// A test may have put files on the disk without creating their directories.
    fn is_directory(&self, prefix: &str) -> bool {
        self.directories.contains(prefix) || self.names.any_starts_with(prefix)
    }

    fn enter(&self, mut prefix: String, name: &str) -> io::Result<String> {
        check_name(name)?;
        let current = prefix.rsplit('/').nth(1).filter(|current| !matches!(*current, "." | ".."));
        match (name, current.map(str::len)) {
            ("" | ".", _) | ("..", Some(0)) => {}
            ("..", Some(len)) => prefix.truncate(prefix.len() - len - 1),
            _ => {
                prefix += name;
                if self.names.get(&prefix).is_some() {
                    return Err(refusal(ErrorKind::NotADirectory, &prefix));
                }
                prefix.push('/');
            }
        }
        Ok(prefix)
    }
}

fn start_of(directory: &str, path: &str) -> String {
    if path.starts_with('/') { "/" } else { directory }.to_owned()
}

fn check_name(name: &str) -> io::Result<()> {
    if name.contains('\0') {
        Err(refusal(ErrorKind::InvalidInput, name))
    } else if name.len() > MAX_NAME {
        Err(refusal(ErrorKind::InvalidFilename, name))
    } else {
        Ok(())
    }
}

fn refusal(kind: ErrorKind, path: &str) -> io::Error {
    io::Error::new(kind, format!("cannot use {path:?} on this simulated disk: {kind}"))
}
