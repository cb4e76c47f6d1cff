//! The smallest store on redb: a set of words.

#![allow(clippy::print_stdout, reason = "a program prints its result")]

use devts::Process;
use devts_store::{At, DiskMachine, Snapshot, Store, StoreHandle};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

type Result<T = (), E = devts::Error> = std::result::Result<T, E>;

const WORDS: TableDefinition<&[u8], ()> = TableDefinition::new("words");
const POSITION: TableDefinition<(), &[u8]> = TableDefinition::new("position");

struct Words(Database);

impl DiskMachine for Words {
    const NAME: &'static str = "words";
    type Command = String;
    type Reply = bool; // whether the word is new

    // The commands and their position are stored in one transaction, so that a crash repeats none.
    fn apply(&mut self, batch: Vec<(String, At)>, position: &[u8]) -> Result<Vec<bool>> {
        let mut write = begin_write(&self.0)?;
        write.set_durability(Durability::None)?;
        let add = |word: &str| Ok(write.open_table(WORDS)?.insert(word.as_bytes(), ())?.is_none());
        let replies = batch.iter().map(|(word, _)| add(word)).collect::<Result<_>>()?;
        write.open_table(POSITION)?.insert((), position)?;
        write.commit()?;
        Ok(replies)
    }

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.0.begin_write()?.open_table(POSITION)?.get(())?.map(|stored| stored.value().into()))
    }

    fn sync(&mut self) -> Result {
        Ok(begin_write(&self.0)?.commit()?) // a durable commit persists the earlier ones too
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let rows = self.0.begin_read()?.open_table(WORDS)?.range_owned(..)?;
        Ok(Snapshot::new(rows.map(|row| Ok(row?.0.value().to_vec()))))
    }

    // Healthy replicas have the same records, so the store can compare them.
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(Some((1, self.snapshot()?)))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let write = begin_write(&self.0)?;
        write.open_table(WORDS)?.retain(|_, ()| false)?;
        for word in snapshot {
            write.open_table(WORDS)?.insert(&*word?, ())?;
        }
        write.open_table(POSITION)?.insert((), position)?;
        Ok(write.commit()?)
    }
}

fn begin_write(database: &Database) -> Result<WriteTransaction> {
    let mut write = database.begin_write()?;
    write.set_two_phase_commit(true); // otherwise redb takes damage for an unfinished commit
    Ok(write)
}

fn open(directory: &std::path::Path) -> Result<Words> {
    std::fs::create_dir_all(directory)?;
    let database = Database::builder()
        .set_cache_size(64 << 20)
        .set_check_integrity_on_open(true) // reads verify no checksum
        .create(directory.join("words.redb"))?;
    let write = begin_write(&database)?;
    write.open_table(WORDS)?;
    write.commit()?;
    Ok(Words(database))
}

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    devts::block_on(async {
        let process = Process::from_env()?;
        let process = process.with_runtime(devts_example_runtime::announced()?);
        let store = Store::on(process.disk("raft")?).disk_machine(open(&process.path("words")?)?);
        let words = StoreHandle::from(process.join(store).await?);
        println!("tea is new: {}", words.apply("tea".into()).await?);
        process.run_until(std::future::pending::<()>()).await
    })
}

#[test]
fn words_follow_the_rules() -> Result {
    let word = |rng: &mut devts::sim::host::Rng| rng.below(100).to_string();
    let state = |words: &mut Words| words.snapshot()?.collect::<Result<Vec<_>>>();
    devts_store::kit::check_in_directories(1, open, word, state)?;
    Ok(())
}

#[cfg(test)]
#[path = "../src/damage.rs"]
mod damage;

#[test]
#[cfg_attr(windows, ignore = "Windows cannot copy a file that redb has locked")]
fn file_with_a_damaged_value_is_refused() -> Result {
    damage::assert_damage_is_refused(open, "words.redb", |word| word)
}
