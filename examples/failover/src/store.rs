//! The replicated store: a state machine, and the start of one instance. Copy this file to start your own.

use devts::rt::Runtime;
use devts::{Process, Result};
use devts_store::{At, Machine, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// An append-only list. Every instance has a replica of it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct List {
    entries: Vec<(u64, String)>,
    /// The id of each client's latest write.
    latest_ids: BTreeMap<u8, u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    /// Appends an entry. A client sends one write at a time, with increasing ids.
    Append { client: u8, id: u64, text: String },
    /// Deletes the entries with an id up to `through`.
    Trim { through: u64 },
}

impl Machine for List {
    const NAME: &'static str = "list";
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, command: Command, _at: &mut At) {
        match command {
            Command::Append { client, id, text } => {
                // A client that gets no response retries with the same id, which must not append again.
                let latest_id = self.latest_ids.entry(client).or_default();
                if id > *latest_id {
                    *latest_id = id;
                    self.entries.push((id, text));
                }
            }
            Command::Trim { through } => self.entries.retain(|(id, _)| *id > through),
        }
    }

    /// Responds to every query of a remote client with all entries.
    fn query(&self, _query: &[u8], _time: Duration) -> Option<Vec<u8>> {
        devts::toolkit::to_cbor_unchecked(&self.entries).ok()
    }
}

/// Runs one instance. The `DEVTS_*` variables name its address, its peers and its data directory.
pub(crate) async fn run(runtime: impl Runtime) -> Result {
    let process = Process::from_env()?.with_runtime(runtime);
    process.join(Store::on(process.disk("list")?).machine::<List>()).await?;
    process.run_until(std::future::pending::<()>()).await // until Ctrl-C or SIGTERM
}
