//! `devts keygen`: a new key for a cluster.

use crate::files::sync_parent;
use clap::Args;
use devts::{Error, Result};
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

/// Makes a key file for a cluster
///
/// Give the file to all nodes: `.security(Keyring::from_file("cluster.keys")?)`.
#[derive(Args, Debug)]
pub(crate) struct Keygen {
    /// A new file, which only its owner can read. Without it the key is printed
    file: Option<PathBuf>,
}

impl Keygen {
    pub(crate) fn run(self) -> Result {
        let key = devts::Keyring::generate()?;
        let Some(path) = self.file else { return Ok(writeln!(std::io::stdout(), "{key}")?) };
        let text = format!(
            "# The secret key of a devts cluster. All its nodes need it. Whoever has it can join, read and send events.\n{key}\n"
        );
        let mut options = OpenOptions::new();
        options.write(true).create_new(true); // a key that is in use must not be lost
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let written = options.open(&path).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            sync_parent(&path)
        });
        written
            .map_err(|error| Error::msg(format!("cannot write the new key file {}: {error}", path.display())))
    }
}
