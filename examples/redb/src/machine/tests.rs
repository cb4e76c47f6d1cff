//! Versions, compared records, installs and damaged files, without a store.

use super::*;
use devts::Process;
use devts::rt::Runtime;
use devts::sim::World;
use std::path::Path;
use std::time::Duration;

struct Replica {
    tables: Tables,
    /// Removes the files on drop.
    _process: Process,
}

impl Replica {
    /// Applies the commands in one batch, from index 1 on.
    fn after(commands: impl IntoIterator<Item = Command>) -> Result<Replica> {
        let process = Process::temporary()?;
        let mut tables = Tables::open(process.disk("redb")?)?;
        let batch = commands.into_iter().zip((1..).map(|index| At::new(index, Duration::ZERO)));
        tables.apply(batch.collect(), b"applied")?;
        Ok(Replica { tables, _process: process })
    }

    fn feed(&self) -> Result<Vec<u64>> {
        self.tables.changes_after(0)?.map(|change| Ok(change?.index)).collect()
    }

    fn compared(&mut self) -> Result<Vec<Vec<u8>>> {
        self.tables.snapshot_to_compare()?.expect("the tables are compared").1.collect()
    }

    fn change_by_hand(&self, change: impl FnOnce(&WriteTransaction) -> Result) -> Result {
        let transaction = begin_write(&self.tables.0)?;
        change(&transaction)?;
        Ok(transaction.commit()?)
    }
}

fn put(key: &str) -> Command {
    Command::Set(key.into(), Some("green".into()))
}

fn delete(key: &str) -> Command {
    Command::Set(key.into(), None)
}

#[test]
fn deleting_a_missing_key_leaves_a_tombstone_only_before_the_second_version() -> Result {
    let replica = Replica::after([
        delete("before"),
        Command::UseVersion(Version::Second),
        Command::UseVersion(Version::First),
        delete("after"),
        delete("before"),
        put("tea"),
        delete("tea"),
    ])?;
    assert_eq!(replica.feed()?, [1, 7]);
    Ok(())
}

#[test]
fn install_replaces_the_version() -> Result {
    let mut first = Replica::after([put("tea")])?;
    let mut second = Replica::after([put("tea"), Command::UseVersion(Version::Second)])?;
    assert_ne!(first.compared()?, second.compared()?);
    let mut installed = Replica::after([])?;
    for source in [&mut second, &mut first] {
        installed.tables.install(source.tables.snapshot()?, b"installed")?;
        assert_eq!(installed.tables.version()?, source.tables.version()?);
        assert_eq!(installed.compared()?, source.compared()?);
    }
    Ok(())
}

#[test]
fn first_release_decodes_snapshots_only_before_the_second_version() -> Result {
    let is_decodable = |command| -> Result<bool> {
        let mut replica = Replica::after([put("tea"), command])?;
        let records = replica.tables.snapshot()?.collect::<Result<Vec<_>>>()?;
        Ok(records.iter().all(|record| postcard::from_bytes::<Change>(record).is_ok()))
    };
    assert!(is_decodable(delete("milk"))?);
    assert!(!is_decodable(Command::UseVersion(Version::Second))?);
    Ok(())
}

#[test]
fn file_of_the_first_release_has_the_first_version() -> Result {
    let mut replica = Replica::after([put("tea")])?;
    let expected = replica.compared()?;
    replica.change_by_hand(|transaction| Ok(transaction.delete_table(VERSION).map(drop)?))?;
    assert_eq!(replica.tables.applied()?, Some(b"applied".into()));
    assert_eq!(replica.compared()?, expected);
    Ok(())
}

#[test]
fn unknown_version_is_refused_in_a_snapshot_and_in_the_file() -> Result {
    let mut replica = Replica::after([put("tea")])?;
    let snapshot = Snapshot::new([Ok(vec![VERSION_RECORD, 3])].into_iter());
    assert!(replica.tables.install(snapshot, b"installed").unwrap_err().to_string().contains("version 3"));
    assert_eq!(replica.feed()?, [1]);

    replica.change_by_hand(|transaction| Ok(transaction.open_table(VERSION)?.insert((), 3).map(drop)?))?;
    assert!(replica.tables.applied().unwrap_err().to_string().contains("version 3"));
    Ok(())
}

#[test]
fn compared_records_cover_the_index_of_keys() -> Result {
    let mut replica = Replica::after([put("tea")])?;
    let before = replica.compared()?;
    replica.change_by_hand(|transaction| Ok(transaction.open_table(KEYS)?.remove("tea").map(drop)?))?;
    assert_ne!(replica.compared()?, before);
    Ok(())
}

#[test]
fn large_install_is_fsynced_while_it_is_written() -> Result {
    const VALUE_BYTES: usize = 60 << 10;
    let world = World::new(1);
    let host = world.machine("host");
    let mut tables = Tables::open(Runtime::disk(&host, "redb".as_ref())?)?;
    // The number of fsyncs that precede each record.
    let (sender, syncs) = std::sync::mpsc::channel();
    let disk = host.disk();
    let changes = (1..=1600).map(move |index| {
        sender.send(disk.counts().syncs)?;
        let change = Change { index, key: index.to_string(), value: Some("x".repeat(VALUE_BYTES)) };
        Ok(postcard::to_vec(&change)?)
    });
    tables.install(Snapshot::new(changes), b"installed")?;
    // The first half may stay in the cache of redb.
    let syncs: Vec<u64> = syncs.iter().skip(800).collect();
    let unsynced = syncs.chunk_by(u64::eq).map(|records| records.len() * VALUE_BYTES).max();
    assert!(unsynced <= Some(9 << 20), "{unsynced:?} bytes without an fsync");
    Ok(())
}

#[test]
fn file_with_a_damaged_value_is_refused() -> Result {
    let open = |path: &Path| Tables::open(Process::from_vars([("DEVTS_DATA", path)])?.disk("redb")?);
    crate::damage::assert_damage_is_refused(open, "redb/data.redb", |value| {
        Command::Set("a".into(), Some(value))
    })
}
