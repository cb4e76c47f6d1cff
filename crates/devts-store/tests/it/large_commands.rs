//! Commands of more than 1 MiB, and calls with their own timeout.

use crate::disk_machine::backups::throttle;
use crate::leader_changes::leader;
use crate::placement::own_status;
use bytes::Bytes;
use devts::Result;
use devts::sim::{self, Fault, World};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_nodes::backup::Backups;
use devts_store::{At, Machine, StoreError};
use futures_util::future::{join, try_join_all};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// CBOR adds five bytes, which makes this the largest command.
const LARGEST: usize = (8 << 20) - 5;

/// The total size of all commands.
#[derive(Default, Serialize, Deserialize)]
struct Scale(usize);

impl Machine for Scale {
    const NAME: &'static str = "scale";
    const MAX_COMMAND_BYTES: usize = 8 << 20;
    type Command = Bytes;
    type Reply = usize;

    fn apply(&mut self, load: Bytes, _: &mut At) -> usize {
        self.0 += load.len();
        self.0
    }
}

fn load(len: usize) -> Bytes {
    vec![7; len].into()
}

/// Applies the largest command through a follower, and checks that no election has taken place.
fn assert_no_election(slow_down: impl Fn(&World, &[sim::Machine]) -> Result) {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Scale>(&hosts[..3]).await?;
        let follower = &stores[(leader(&stores).await? + 1) % 3];
        world.sleep(SECOND).await;
        let before = follower.leader().unwrap();
        slow_down(world, &hosts[..3])?;
        let started = world.now();
        assert_eq!(follower.within(60 * SECOND).apply(load(LARGEST)).await?, LARGEST);
        assert!(world.now() - started > 5 * SECOND, "the command was too quick to matter");
        world.sleep(20 * SECOND).await;
        for store in &stores {
            assert_eq!(store.read(|scale| scale.0).await?, LARGEST);
            assert_eq!(own_status(store).await.term, before.term);
        }
        Ok(())
    });
}

#[test]
fn large_command_on_slow_links_causes_no_election() {
    assert_no_election(|world, hosts| {
        for (from, to) in [(0, 1), (1, 2), (2, 0)] {
            throttle(world, &hosts[from], &hosts[to], 1_250_000)?;
        }
        Ok(())
    });
}

#[test]
fn large_command_on_slow_disks_causes_no_election() {
    assert_no_election(|_, hosts| {
        hosts.iter().for_each(|host| host.disk().set_speed(Some(1 << 20)));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn large_commands_survive_concurrency_restarts_and_restores() {
    with_hosts(2, async |world, hosts| {
        let mut stores = start_all::<Scale>(&hosts[..3]).await?;
        let error = stores[0].apply(load(LARGEST + 1)).await.unwrap_err();
        assert!(
            matches!(error, StoreError::Invalid { text } if text.contains("MAX_COMMAND_BYTES")),
            "{error}"
        );
        stores[0].apply(load(0)).await?;
        world.apply(&Fault::power_off(hosts[2].id()))?;
        let calls = [(0, LARGEST), (1, LARGEST), (0, 1), (1, 2 << 20)];
        try_join_all(calls.map(|(index, len)| stores[index].apply(load(len)))).await?;
        let total: usize = calls.iter().map(|(_, len)| len).sum();
        let backups = Backups::new(stores[0].node());
        let backup = backups.take().await?;
        stores[2] = start(&hosts[2].start()).await?;
        assert_eq!(stores[2].read(|scale| scale.0).await?, total);
        stores[2].apply(load(1)).await?;
        backups.replace(&backup).await?;
        assert_eq!(stores[2].read(|scale| scale.0).await?, total);
        Ok(())
    });
}

#[test]
fn handle_has_its_own_timeout() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        hosts[1..3].iter().try_for_each(|host| world.apply(&Fault::kill(host.id())))?;
        world.sleep(5 * SECOND).await;

        let started = world.now();
        let hasty = stores[0].within(SECOND);
        assert_eq!(hasty.apply(Order::Tea(1)).await, Err(StoreError::NoMajority));
        assert_eq!(hasty.get("key").await, Err(StoreError::NoMajority));
        assert!(world.now() - started < 3 * SECOND);

        let patient = stores[0].within(Duration::MAX);
        let restart = async {
            world.sleep(30 * SECOND).await;
            start::<Stock>(&hosts[1].start()).await
        };
        let calls = join(patient.apply(Order::Tea(1)), patient.put("key", "value").into_future());
        let ((applied, written), _restarted) = join(calls, restart).await;
        assert_eq!((applied, written.map(drop)), (Ok(2), Ok(())));
        Ok(())
    });
}
