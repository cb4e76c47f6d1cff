//! `devts restore`: restores a backup file into a running cluster.

use crate::access::{Access, Guest};
use crate::backup::{backups, explain};
use crate::failure::Failure;
use crate::files;
use crate::output::{json, line, note};
use devts::__private::founding::{self, IdState};
use devts::rt::PacedWriter;
use devts_nodes::backup::{Backup, RestoredMap};
use futures_util::future::{Either, select};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};
use std::pin::pin;

/// The size of the pieces in which a pipe is buffered.
const PIECE: u64 = 1 << 20;

const INTERRUPTED: &str = "interrupted before the restore was complete. Nothing has been changed, unless the \
    line above lists the parts that are left";

/// Restore a file of `devts backup` into a running cluster
///
/// Start all instances first. On empty instances, the command creates a new cluster in place of `devts init`.
/// It restores every node kind in the file, or
/// only the kind given with `--via`, and returns once each store has a leader. It checks all kinds before it
/// changes any, and if it stops after that, it prints which ones are left.
#[derive(clap::Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    access: Access,
    /// The backup file
    file: PathBuf,
    /// Discard the current data of the stores, the maps and your own nodes. Sessions and revocations stay
    #[arg(long)]
    replace: bool,
}

/// A backup that can be read more than once.
enum Input {
    File(File),
    Memory(Vec<u8>),
}

impl Input {
    fn open(path: &Path) -> io::Result<Input> {
        let file = File::open(path)?;
        if file.metadata()?.is_file() {
            return Ok(Input::File(file));
        }
        let Some(mut spool) = files::spool() else { return Input::load(file) };
        let mut writer = PacedWriter::default(); // an instance may have its data on the same disk
        let mut spooled = 0;
        loop {
            let mut piece = Vec::new();
            if (&file).take(PIECE).read_to_end(&mut piece)? == 0 {
                return Ok(Input::File(spool));
            }
            if let Err(error) = writer.write_at(&spool, spooled, &piece) {
                files::note_spool_error(error);
                spool.rewind()?;
                return Input::load(spool.take(spooled).chain(&piece[..]).chain(file));
            }
            spooled += piece.len() as u64;
        }
    }

    fn load(mut source: impl Read) -> io::Result<Input> {
        let mut content = Vec::new();
        source.read_to_end(&mut content).map(|_| Input::Memory(content))
    }
}

impl Restore {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let input = Input::open(&self.file).map_err(|error| self.cannot_read(error))?;
        self.access.run_on_cluster(async |guest| self.restore(input, guest).await).await
    }

    fn cannot_read(&self, error: impl Into<Failure>) -> Failure {
        error.into().context(format!("cannot read {}", self.file.display()))
    }

    async fn restore(&self, input: Input, guest: &Guest) -> Result<(), Failure> {
        let backups = backups(guest, &self.access);
        let checked = match input {
            Input::File(file) => backups.open(Box::new(file)).await,
            Input::Memory(content) => Backup::from_bytes(content),
        };
        let backup = &checked.map_err(|error| self.cannot_read(error))?;
        let had_id = founding::record(guest).id.state != IdState::Draft;
        let restore = async {
            if self.replace { backups.replace(backup).await } else { backups.restore(backup).await }
        };
        // A signal drops the restore instead of terminating the process, so that it reports what is left.
        let restored = match select(pin!(devts::ctrl_c()), pin!(restore)).await {
            Either::Left(_) => Err(Failure::interrupted(INTERRUPTED)),
            Either::Right((restored, _)) => {
                restored.map_err(|error| explain(error).context("cannot restore the backup"))
            }
        }?;
        let id = founding::record(guest).id;
        if !had_id && id.state == IdState::Created {
            note(format!("created the cluster {id}"));
        }
        for omitted in backup.omitted() {
            note(format!("the backup omits {}: {}", omitted.kind, omitted.reason));
        }
        if !self.access.json {
            return restored.to_string().lines().try_for_each(line);
        }
        let describe = |map: &RestoredMap| json!({ "kind": map.kind, "keys": map.keys, "expired_keys": map.expired_keys, "kept_keys": map.kept_keys });
        json(&json!({
            "restored": restored.kinds,
            "merged": restored.merged,
            "skipped": restored.skipped,
            "keys": restored.keys,
            "expired_keys": restored.expired_keys,
            "kept_keys": restored.kept_keys,
            "maps": restored.maps.iter().map(describe).collect::<Vec<_>>(),
        }))
    }
}
