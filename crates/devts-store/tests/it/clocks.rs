//! Which clocks set the time of a store, and how that time continues after they were wrong.

use crate::placement::{self, NEVER, more_hosts};
use devts::rt::Runtime;
use devts::sim::{self, Fault, World};
use devts::{Process, Result};
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::{SECOND, wait_while};
use devts_store::{At, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DAY_MS: i64 = 24 * 3600 * 1000;

/// Replies with the time of each command.
#[derive(Default, Serialize, Deserialize)]
struct Watch {}

impl Machine for Watch {
    const NAME: &'static str = "watch";
    type Command = ();
    type Reply = Duration;

    fn apply(&mut self, (): (), at: &mut At) -> Duration {
        at.time()
    }
}

fn set_clocks(world: &World, hosts: &[sim::Machine], by_ms: i64) -> Result {
    Ok(hosts.iter().try_for_each(|host| world.apply(&Fault::WallJump { node: host.id(), by_ms }))?)
}

#[test]
fn clocks_of_non_voters_do_not_move_the_time() {
    for (voters, by_ms) in [(3, DAY_MS), (3, -DAY_MS), (1, -DAY_MS)] {
        with_hosts(1, async |world, hosts| {
            let hosts = more_hosts(world, hosts, 7);
            set_clocks(world, &hosts[voters..], by_ms)?;
            let start = |index| {
                let place = if index < voters { "" } else { NEVER };
                placement::start_with::<Watch>(&hosts[index], place, voters, "store")
            };
            let stores = futures_util::future::try_join_all((0..hosts.len()).map(start)).await?;
            world.sleep(5 * SECOND).await;
            for store in stores.iter().rev() {
                let error = store.apply(()).await?.abs_diff(hosts[0].wall());
                assert!(error < SECOND, "the time is off by {error:?}");
            }
            Ok(())
        });
    }
}

#[test]
fn time_keeps_running_after_the_clocks_were_corrected() {
    with_hosts(2, async |world, hosts| {
        let mut stores = start_all::<Watch>(&hosts[..3]).await?;
        set_clocks(world, hosts, DAY_MS)?;
        world.sleep(5 * SECOND).await;
        stores[0].apply(()).await?;
        set_clocks(world, hosts, -DAY_MS)?;
        world.sleep(5 * SECOND).await;
        stores[1].node().stop().await?;
        stores[1] = start(&hosts[1]).await?;
        let mut before = stores[1].apply(()).await?;
        for store in stores.iter().cycle().take(6) {
            world.sleep(20 * SECOND).await;
            let time = store.apply(()).await?;
            let passed = time - std::mem::replace(&mut before, time);
            assert!((19 * SECOND..=20 * SECOND).contains(&passed), "{passed:?} have passed in 20 s");
        }
        Ok(())
    });
}

/// With the clock of only one peer, a node cannot tell which of the two is wrong.
#[test]
fn restarted_node_is_ready_only_with_the_clocks_of_its_peers() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Watch>(&hosts[..3]).await?;
        stores[0].take_leadership().await?;
        stores[2].node().stop().await?;
        set_clocks(world, &hosts[2..3], -DAY_MS)?;
        world.apply(&Fault::slow(hosts[1].id(), hosts[2].id(), SECOND / 5))?;
        let process = Process::new("n1:4000").with_runtime(hosts[2].clone());
        let store = Store::on(Runtime::disk(&hosts[2], "store".as_ref())?).machine::<Watch>();
        let store = StoreHandle::from(process.join(store).bind(4000).expect(3).await?);
        wait_while(world, SECOND / 100, || process.ready().is_err()).await;
        let error = store.time().await?.abs_diff(hosts[0].wall());
        assert!(error < SECOND, "the time is off by {error:?}");
        Ok(())
    });
}
