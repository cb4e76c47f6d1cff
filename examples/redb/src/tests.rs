//! Runs redb on simulated disks: as it is, with planted mistakes, and with a subscriber of its feed.

use devts::Result;
use devts::rt::Runtime;
use devts::sim::host::Rng;
use devts::sim::{self, Fault, World};
use devts_redb::machine::{Change, Command, Tables, Version};
use devts_store::{At, DiskMachine, OnDisk, Snapshot, Store, StoreHandle, kit};
use futures_util::future::{try_join, try_join_all};

fn command(rng: &mut Rng) -> Command {
    if rng.percent(1) {
        return Command::UseVersion(Version::Second);
    }
    // Some values are larger than a page.
    let repeats = if rng.percent(5) { 2000 } else { 1 };
    Command::Set(
        format!("key-{}", rng.below(12)),
        rng.percent(80).then(|| rng.below(1000).to_string().repeat(repeats)),
    )
}

/// Returns the feed, and what a lookup finds for each of its keys.
fn state(tables: &mut Tables) -> Result<Vec<(Option<String>, Change)>> {
    tables
        .changes_after(0)?
        .map(|change| change.and_then(|change| Ok((tables.get(&change.key)?, change))))
        .collect()
}

#[test]
#[ignore = "slow"]
fn tables_survive_faults() -> Result {
    let counts = kit::check(3, Tables::open, command, state)?;
    eprintln!("{counts:#?}");
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    PositionOutsideTransaction,
    SyncDoesNothing,
    InstallInTwoSteps,
}

struct Flawed(Tables, Mistake);

impl DiskMachine for Flawed {
    const NAME: &'static str = "flawed";
    type Command = Command;
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        self.0.applied()
    }

    fn apply(&mut self, batch: Vec<(Self::Command, At)>, position: &[u8]) -> Result<Vec<u64>> {
        let (Mistake::PositionOutsideTransaction, Some(previous)) = (self.1, self.applied()?) else {
            return self.0.apply(batch, position);
        };
        let replies = self.0.apply(batch, &previous)?;
        self.0.sync()?;
        self.0.apply(Vec::new(), position)?;
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        if self.1 == Mistake::SyncDoesNothing { Ok(()) } else { self.0.sync() }
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        self.0.snapshot()
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        // All records have arrived before the first step, so only a failing disk reveals the mistake.
        let records: Vec<_> = snapshot.collect::<Result<_>>()?;
        if self.1 == Mistake::InstallInTwoSteps {
            self.0.install(Snapshot::new(std::iter::empty()), position)?;
        }
        self.0.install(Snapshot::new(records.into_iter().map(Ok)), position)
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

fn assert_found(mistake: Mistake, rule: &str) {
    let open = move |disk| Ok(Flawed(Tables::open(disk)?, mistake));
    let report = kit::check(20, open, command, |flawed| state(&mut flawed.0)).expect_err(rule).to_string();
    eprintln!("{report}");
    assert!(report.contains(rule) && report.contains("DEVTS_SEED="));
}

#[test]
#[ignore = "slow"]
fn kit_finds_a_position_outside_the_transaction() {
    assert_found(
        Mistake::PositionOutsideTransaction,
        "`apply` stores the effects and the position atomically",
    );
}

#[test]
#[ignore = "slow"]
fn kit_finds_a_sync_that_does_nothing() {
    assert_found(Mistake::SyncDoesNothing, "`sync` makes the applied commands durable");
}

#[test]
#[ignore = "slow"]
fn kit_finds_an_install_that_is_not_atomic() {
    assert_found(Mistake::InstallInTwoSteps, "`install` is atomic");
}

async fn start(host: &sim::Machine) -> Result<(StoreHandle<OnDisk<Tables>>, Tables)> {
    let tables = Tables::open(Runtime::disk(host, "redb".as_ref())?)?;
    let store = Store::on(Runtime::disk(host, "raft".as_ref())?).disk_machine(tables.clone());
    let node =
        devts::join("n1:4000,n2:4000,n3:4000", store).expect(3).bind(4000).runtime(host.clone()).await?;
    Ok((node.into(), tables))
}

#[test]
fn feed_resumes_on_an_instance_that_started_from_a_snapshot() -> Result {
    let world = World::new(1);
    let hosts = ["n1", "n2", "n3", "n4"].map(|name| world.machine(name));
    world.block_on(async {
        let instances = try_join_all(hosts[..3].iter().map(start)).await?;
        let write = async |key: &str, value: Option<&str>| {
            let value = value.map(String::from);
            let index = instances[0].0.apply(Command::Set(key.into(), value.clone())).await?;
            Ok(Change { index, key: key.into(), value })
        };
        write("tea", Some("green")).await?;
        let cursor = write("milk", Some("oat")).await?.index;
        write("bread", Some("white")).await?;
        let missed = [write("tea", None).await?, write("bread", Some("rye")).await?];

        // A new instance always starts with an `install`.
        world.apply(&Fault::power_off(hosts[2].id()))?;
        let (store, tables) = start(&hosts[3]).await?;
        store.applied_after(cursor).await?;
        store.barrier().await?;
        assert_eq!(tables.changes_after(cursor)?.collect::<Result<Vec<_>>>()?, missed);

        let cursor = missed[1].index;
        let (_, next) = try_join(store.applied_after(cursor), write("milk", None)).await?;
        assert_eq!(tables.changes_after(cursor)?.collect::<Result<Vec<_>>>()?, [next]);
        Ok(())
    })?
}
