//! The program and the test of `docs/disk-machines.md`.

#![allow(clippy::print_stdout, reason = "a program prints its result")]

use devts::Process;
use devts_store::{At, DiskMachine, Snapshot, Store, StoreHandle};
use redb::{Database, Durability, ReadableDatabase, TableDefinition, WriteTransaction};
use std::{path::Path, sync::Arc};

type Result<T = (), E = devts::Error> = std::result::Result<T, E>;

const NOTES: TableDefinition<&str, &str> = TableDefinition::new("notes");
const POSITION: TableDefinition<(), &[u8]> = TableDefinition::new("position");
/// A later release adds a row here once this one can no longer use the files.
const VERSION: TableDefinition<(), u32> = TableDefinition::new("version");

/// The store writes through one clone, and your tasks read through others.
#[derive(Clone)]
struct Notes(Arc<Database>);

impl Notes {
    fn open(directory: &Path) -> Result<Notes> {
        std::fs::create_dir_all(directory)?;
        let database = Database::builder()
            .set_cache_size(64 << 20)
            .set_check_integrity_on_open(true) // reads verify no checksum
            .create(directory.join("notes.redb"))?;
        let transaction = begin_write(&database)?;
        transaction.open_table(NOTES)?;
        transaction.open_table(POSITION)?;
        transaction.open_table(VERSION)?;
        transaction.commit()?;
        Ok(Notes(Arc::new(database)))
    }

    /// The iterator owns a read transaction, so later writes do not affect it.
    fn all(&self) -> Result<impl Iterator<Item = Result<(String, String)>> + use<>> {
        let rows = self.0.begin_read()?.open_table(NOTES)?.range_owned(..)?;
        Ok(rows.map(|row| Ok(row.map(|(title, text)| (title.value().into(), text.value().into()))?)))
    }
}

fn begin_write(database: &Database) -> Result<WriteTransaction> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true); // otherwise redb takes damage for an unfinished commit
    Ok(transaction)
}

#[derive(serde::Serialize, serde::Deserialize)]
enum Edit {
    Write { title: String, text: String },
    Delete { title: String },
}

impl DiskMachine for Notes {
    const NAME: &'static str = "notes";
    type Command = Edit;
    type Reply = bool; // whether the note existed

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        if let Some(version) = self.0.begin_read()?.open_table(VERSION)?.get_owned(())? {
            return Err(devts::Error::msg(format!("the files need version {}", version.value())));
        }
        let position = self.0.begin_read()?.open_table(POSITION)?.get_owned(())?;
        Ok(position.map(|position| position.value().into()))
    }

    fn apply(&mut self, batch: Vec<(Edit, At)>, position: &[u8]) -> Result<Vec<bool>> {
        let mut transaction = begin_write(&self.0)?;
        transaction.set_durability(Durability::None)?;
        let mut replies = Vec::new();
        for (edit, _at) in batch {
            let mut notes = transaction.open_table(NOTES)?;
            replies.push(match edit {
                Edit::Write { title, text } => notes.insert(&*title, &*text)?.is_some(),
                Edit::Delete { title } => notes.remove(&*title)?.is_some(),
            });
        }
        transaction.open_table(POSITION)?.insert((), position)?;
        transaction.commit()?;
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        Ok(begin_write(&self.0)?.commit()?) // a durable commit persists the earlier ones too
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.all()?.map(|note| Ok(postcard::to_vec(&note?)?))))
    }

    // Healthy replicas have the same records, so the store can compare them.
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(Some((1, self.snapshot()?)))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let transaction = begin_write(&self.0)?;
        transaction.delete_table(NOTES)?;
        let mut notes = transaction.open_table(NOTES)?;
        for record in snapshot {
            let (title, text): (String, String) = postcard::from_bytes(&record?)?;
            notes.insert(&*title, &*text)?;
        }
        drop(notes);
        transaction.open_table(POSITION)?.insert((), position)?;
        Ok(transaction.commit()?)
    }
}

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    devts::block_on(async {
        let process = Process::from_env()?;
        let process = process.with_runtime(devts_example_runtime::announced()?);
        let notes = Notes::open(&process.path("notes")?)?;
        let store = Store::on(process.disk("raft")?).disk_machine(notes.clone());
        let store = StoreHandle::from(process.join(store).await?);

        // A service makes these calls in its request handlers. `join` does not wait for the data, so it must
        // read nothing before a first barrier: the files of a replaced instance are still empty.
        store.apply(Edit::Write { title: "shopping".into(), text: "tea".into() }).await?;
        store.barrier().await?;
        println!("{} notes", notes.all()?.count());
        process.run_until(std::future::pending::<()>()).await // until Ctrl-C or SIGTERM
    })
}

#[test]
fn notes_follow_the_rules() -> Result {
    let edit = |rng: &mut devts::sim::host::Rng| {
        let title = rng.below(10).to_string();
        match rng.below(4) {
            0 => Edit::Delete { title },
            _ => Edit::Write { title, text: rng.below(1000).to_string() },
        }
    };
    let state = |notes: &mut Notes| notes.all()?.collect::<Result<Vec<_>>>();
    devts_store::kit::check_in_directories(2, Notes::open, edit, state)?;
    Ok(())
}

#[cfg(test)]
#[path = "../src/damage.rs"]
mod damage;
#[cfg(test)]
#[path = "../src/shown.rs"]
mod shown;

#[test]
#[cfg_attr(windows, ignore = "Windows cannot copy a file that redb has locked")]
fn file_with_a_damaged_value_is_refused() -> Result {
    damage::assert_damage_is_refused(Notes::open, "notes.redb", |text| Edit::Write {
        title: "a".into(),
        text,
    })
}

#[test]
fn the_manual_shows_this_code() {
    let page = include_str!("../../../docs/disk-machines.md");
    let blocks: Vec<_> = page.split("```").filter_map(|block| block.strip_prefix("rust,ignore\n")).collect();
    assert_eq!(blocks.len(), 2);
    for block in blocks {
        assert!(shown::code(include_str!("notes.rs")).contains(block), "{block}");
    }
}
