//! A store whose data fills the volumes of its instances.

use bytes::Bytes;
use devts::rt::File;
use devts::sim::{self, Shared, World};
use devts::{Process, Result};
use devts_fixtures::disks::directory;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, logs};
use devts_store::{At, DiskMachine, Machine, OnDisk, Snapshot, Store, StoreError, StoreHandle};
use futures_util::future::{join, join_all, try_join_all};
use serde::{Deserialize, Serialize};

const VOLUME: u64 = 12_000_000;
const ROW: usize = 50_000;

#[derive(Serialize, Deserialize)]
enum Edit {
    Insert(Bytes),
    DeleteAll,
}

/// Counts rows, and takes twice their size on the disk. It is never reopened, so its file has no content.
struct Rows {
    file: Box<dyn File>,
    /// Whether deleted rows return their space to the volume.
    shrinks: bool,
    count: Shared<u64>,
    position: Option<Vec<u8>>,
}

fn size_of(rows: u64) -> u64 {
    2 * rows * ROW as u64
}

impl DiskMachine for Rows {
    const NAME: &'static str = "rows";
    type Command = Edit;
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn apply(&mut self, batch: Vec<(Edit, At)>, position: &[u8]) -> Result<Vec<()>> {
        let count = batch.iter().fold(self.count.get(), |count, (edit, _)| match edit {
            Edit::Insert(_) => count + 1,
            Edit::DeleteAll => 0,
        });
        if self.shrinks || size_of(count) > self.file.size()? {
            self.file.set_len(size_of(count))?;
        }
        self.count.set(count);
        self.position = Some(position.into());
        Ok(vec![(); batch.len()])
    }

    fn sync(&mut self) -> Result {
        Ok(self.file.sync()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new((0..self.count.get()).map(|_| Ok(Vec::new()))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let count = snapshot.collect::<Result<Vec<_>>>()?.len() as u64;
        self.file.set_len(size_of(count))?;
        self.count.set(count);
        self.position = Some(position.into());
        Ok(())
    }

    fn makes_room(edit: &Edit) -> bool {
        matches!(edit, Edit::DeleteAll)
    }

    fn reusable_bytes(&mut self) -> Result<u64> {
        Ok(self.file.size()? - size_of(self.count.get()))
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

struct Instance {
    store: StoreHandle<OnDisk<Rows>>,
    process: Process,
    count: Shared<u64>,
}

impl Instance {
    async fn start(host: &sim::Machine, voters: usize, shrinks: bool) -> Result<Instance> {
        let count = Shared::<u64>::default();
        let file = directory(host, "engine").open("rows")?;
        let rows = Rows { file, shrinks, count: count.clone(), position: None };
        let store = Store::on(directory(host, "store")).disk_machine(rows);
        let process = Process::new(&["n1:4000", "n2:4000", "n3:4000"][..voters]).with_runtime(host.clone());
        Ok(Instance { store: process.join(store).bind(4000).expect(voters).await?.into(), process, count })
    }

    async fn read(&self) -> Result<u64> {
        self.store.barrier().await?;
        Ok(self.count.get())
    }

    async fn insert(&self) -> std::result::Result<(), StoreError> {
        self.store.apply(Edit::Insert(vec![7; ROW].into())).await
    }

    /// Inserts rows until that is refused, and returns their number.
    async fn fill(&self) -> u64 {
        let mut inserted = 0;
        loop {
            match self.insert().await {
                Ok(()) => inserted += 1,
                Err(StoreError::StorageFull) => return inserted,
                Err(error) => panic!("after {inserted} rows: {error}\n{:#?}", logs::lines("")),
            }
        }
    }
}

async fn start_all(hosts: &[sim::Machine], shrinks: bool) -> Result<Vec<Instance>> {
    logs::capture();
    hosts.iter().for_each(|host| host.disk().set_capacity(Some(VOLUME)));
    try_join_all(hosts.iter().map(|host| Instance::start(host, hosts.len(), shrinks))).await
}

/// Fills the volumes, checks what still works, and deletes all rows.
async fn fill_and_delete(world: &World, nodes: &[Instance], writers: usize) -> Result {
    let counts = join_all(nodes.iter().cycle().take(writers).map(Instance::fill)).await;
    let inserted: u64 = counts.into_iter().sum();
    assert!(size_of(inserted) > VOLUME / 2, "only {inserted} rows have fitted");
    world.sleep(5 * SECOND).await;
    for node in nodes {
        assert_eq!(node.read().await?, inserted);
        node.process.can_serve()?;
    }
    nodes[0].store.apply(Edit::DeleteAll).await?;
    world.sleep(5 * SECOND).await;
    for node in nodes {
        assert_eq!(node.read().await?, 0);
        node.process.ready()?;
    }
    Ok(())
}

#[test]
fn store_on_full_volumes_serves_reads_and_deletions_and_then_grows_again() {
    for (voters, writers, shrinks) in [(3, 1, true), (3, 120, false), (1, 120, true)] {
        with_hosts(1, async |world, hosts| {
            let nodes = start_all(&hosts[..voters], shrinks).await?;
            for _ in 0..3 {
                fill_and_delete(world, &nodes, writers).await?;
            }
            assert_eq!(logs::lines("disk is full"), [""; 0]);
            Ok(())
        });
    }
}

#[test]
fn store_on_full_volumes_refuses_at_once_and_reports_it_until_they_grow() {
    with_hosts(2, async |world, hosts| {
        let nodes = start_all(&hosts[..3], false).await?;
        nodes[0].store.put("key", "value").await?;
        nodes[0].fill().await;
        world.sleep(5 * SECOND).await;
        while nodes[0].fill().await > 0 {
            world.sleep(5 * SECOND).await;
        }
        let started = world.now();
        assert_eq!(nodes[1].insert().await, Err(StoreError::StorageFull));
        assert!(world.now() - started < SECOND / 4);
        // These are more than a node has in flight, and must not keep the deletion waiting.
        let put = async |_| nodes[1].store.within(SECOND).put("other", [0; 100_000]).await;
        let delete = async { nodes[1].store.within(SECOND).delete("key").await };
        let (puts, deleted) = join(join_all((0..100).map(put)), delete).await;
        assert!(puts.iter().all(|put| put.is_err()) && puts.contains(&Err(StoreError::StorageFull)));
        deleted?;
        let reason = nodes[2].process.ready().unwrap_err().to_string();
        assert!(reason.contains("nearly full"), "{reason}");
        assert!(reason.contains("a little at a time"), "{reason}");
        assert!(logs::count("nearly full") >= 3);
        assert_eq!(logs::count("a little at a time"), logs::count("nearly full"));

        hosts.iter().for_each(|host| host.disk().set_capacity(None));
        world.sleep(3 * SECOND).await;
        nodes[1].insert().await?;
        Ok(nodes[2].process.ready()?)
    });
}

#[test]
fn one_full_volume_limits_no_other_instance() {
    for small in 0..3 {
        with_hosts(3, async |_, hosts| {
            let nodes = start_all(&hosts[..3], true).await?;
            let large = [(small + 1) % 3, (small + 2) % 3];
            large.iter().for_each(|index| hosts[*index].disk().set_capacity(None));
            nodes[small].store.take_leadership().await?;
            for _ in 0..2 * VOLUME / size_of(1) {
                nodes[large[0]].insert().await?;
            }
            assert!(nodes[small].process.can_serve().is_err());
            Ok(nodes[large[1]].process.ready()?)
        });
    }
}

/// Another program can take the reserve too.
#[test]
fn instances_stay_in_the_load_balancer_if_all_their_disks_are_full() {
    with_hosts(4, async |world, hosts| {
        let nodes = start_all(&hosts[..3], true).await?;
        for node in &nodes {
            node.read().await?;
        }
        hosts.iter().for_each(|host| host.disk().set_full(true));
        assert!(nodes[0].store.apply(Edit::DeleteAll).await.is_err());
        world.sleep(10 * SECOND).await;
        for node in &nodes {
            assert!(node.process.ready().is_err());
            node.process.can_serve()?;
        }
        Ok(())
    });
}

/// A state in memory, which takes space in the journal and its checkpoints.
#[derive(Default, Serialize, Deserialize)]
struct Heap(Vec<Bytes>);

impl Machine for Heap {
    const NAME: &'static str = "heap";
    type Command = Edit;
    type Reply = ();

    fn apply(&mut self, edit: Edit, _: &mut At) {
        match edit {
            Edit::Insert(row) => self.0.push(row),
            Edit::DeleteAll => self.0.clear(),
        }
    }

    fn makes_room(edit: &Edit) -> bool {
        Rows::makes_room(edit)
    }
}

#[test]
fn machine_in_memory_takes_writes_again_after_a_deletion() {
    with_hosts(5, async |world, hosts| {
        hosts.iter().for_each(|host| host.disk().set_capacity(Some(VOLUME)));
        let stores = devts_fixtures::store::hosts::start_all::<Heap>(&hosts[..3]).await?;
        let insert = || stores[0].apply(Edit::Insert(vec![7; ROW].into()));
        for _ in 0..2 {
            let mut inserted = 0;
            while insert().await.inspect_err(|error| assert_eq!(*error, StoreError::StorageFull)).is_ok() {
                inserted += 1;
            }
            assert!(inserted > 40, "only {inserted} rows have fitted");
            assert_eq!(stores[1].read(|heap| heap.0.len()).await?, inserted);
            stores[2].apply(Edit::DeleteAll).await?;
            world.sleep(15 * SECOND).await;
        }
        Ok(())
    });
}
