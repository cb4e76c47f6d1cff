//! Counts the syncs, replays and checkpoints that commands cause beside their own work.

use crate::disk_machine::{Instance, UNTIL_SYNCED};
use bytes::Bytes;
use devts::Result;
use devts::sim::{self, Shared};
use devts_fixtures::SECOND;
use devts_fixtures::disks::directory;
use devts_fixtures::store::hosts::{start_all, stop_all, with_hosts};
use devts_store::{At, Machine, StoreHandle};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const MIB: u64 = 1 << 20;

/// How often any `Sum<true>` has applied a command. Only one test uses that type.
static APPLICATIONS: AtomicU64 = AtomicU64::new(0);

/// A state that stays small, however large its commands are.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const IS_COUNTED: bool>(usize);

impl<const IS_COUNTED: bool> Machine for Sum<IS_COUNTED> {
    const NAME: &'static str = "sum";
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, bytes: Bytes, _: &mut At) {
        APPLICATIONS.fetch_add(IS_COUNTED.into(), Relaxed);
        self.0 += bytes.len();
    }
}

async fn write<M: Machine<Command = Bytes>>(store: &StoreHandle<M>, commands: usize, len: usize) -> Result {
    for _ in 0..commands {
        store.apply(vec![0; len].into()).await?;
    }
    Ok(())
}

/// Returns the size of the records that no checkpoint has replaced, in whole MiB.
fn journal_mib(host: &sim::Machine) -> Result<u64> {
    let disk = directory(host, "store");
    let segments = disk.list()?.into_iter().filter(|name| name.starts_with("log-"));
    Ok(segments.map(|name| disk.open(&name)?.size()).sum::<std::io::Result<u64>>()? / MIB)
}

#[test]
fn disk_machine_is_synced_after_ten_seconds_8_mib_or_1000_batches() {
    with_hosts(1, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.store.apply("first".into()).await?;
        world.sleep(2 * UNTIL_SYNCED).await;
        let syncs = Shared::<u32>::default();
        let counter = syncs.clone();
        node.before("sync", move || {
            counter.with(|count| *count += 1);
            Ok(())
        });

        for _ in 0..250 {
            node.store.apply("small".into()).await?;
            world.sleep(SECOND / 10).await;
        }
        assert_eq!(syncs.with(|count| *count), 3, "at 0, 10 and 20 s");

        node.fill(90).await?;
        assert_eq!(syncs.with(|count| *count), 4, "after 8 MiB");

        for _ in 0..1000 {
            node.store.apply("small".into()).await?;
        }
        assert_eq!(syncs.with(|count| *count), 5, "after 1 000 batches");

        world.sleep(UNTIL_SYNCED).await;
        assert_eq!(syncs.with(|count| *count), 6, "for the last commands");
        Ok(())
    });
}

#[test]
fn small_state_is_compacted_without_applying_its_commands_again() {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Sum<true>>(&hosts[..3]).await?;
        write(&stores[0], 1, 100_000).await?; // the first command starts a sample, which is replayed
        world.sleep(SECOND).await;
        APPLICATIONS.store(0, Relaxed);

        write(&stores[0], 50, 100_000).await?;
        world.sleep(SECOND).await;
        assert_eq!(APPLICATIONS.swap(0, Relaxed), 3 * 50);

        stop_all(&stores).await?;
        for store in start_all::<Sum<true>>(&hosts[..3]).await? {
            assert_eq!(store.read(|sum| sum.0).await?, 51 * 100_000);
        }
        assert!(APPLICATIONS.load(Relaxed) < 3 * 25, "a restart should replay only the last commands");
        Ok(())
    });
}

#[test]
fn checkpoint_waits_for_a_second_after_the_last_one_or_for_16_mib() {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Sum<false>>(&hosts[..3]).await?;
        let journal_after = async |commands| {
            write(&stores[0], commands, 1_000_000).await?;
            world.sleep(SECOND / 10).await;
            journal_mib(&hosts[0])
        };
        assert_eq!(journal_after(5).await?, 0, "the first checkpoint is due at 4 MiB");
        assert_eq!(journal_after(11).await?, 10);
        assert_eq!(journal_after(12).await?, 5, "the second checkpoint is due at 16 MiB");

        world.sleep(2 * SECOND).await;
        assert_eq!(journal_mib(&hosts[0])?, 0, "the third checkpoint needs no further command");
        Ok(())
    });
}
