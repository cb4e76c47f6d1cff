//! A disk machine that is slower than the Raft log.

use super::{Instance, leader};
use devts::sim::{self, Shared};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::with_hosts;
use devts_store::StoreError;
use futures_util::future::{join, join_all};

/// Makes each batch take about this many seconds of virtual time, in which the disk serves the journal too.
fn slow_down(node: &Instance, host: &sim::Machine, seconds: u64) {
    const SYNCS_PER_SECOND: u64 = 10_000;
    host.disk().set_speed(Some(4096 * SYNCS_PER_SECOND));
    let file = host.disk().open("busy").unwrap();
    node.before("apply", move || Ok((0..seconds * SYNCS_PER_SECOND).try_for_each(|_| file.sync())?));
}

#[test]
fn slow_command_causes_no_election_and_costs_no_lease() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let fences = Shared::<Vec<u64>>::default();
        let recorded = fences.clone();
        nodes[0].store.lease("job").duration(4 * SECOND).spawn(async move |lease| {
            recorded.with(|fences| fences.push(lease.fence()));
            std::future::pending::<devts::Result>().await
        });
        world.sleep(3 * SECOND).await;
        nodes.iter().zip(hosts).for_each(|(node, host)| slow_down(node, host, 25));
        assert_eq!(nodes[0].store.apply("slow".into()).await, Err(StoreError::Unknown));
        assert_eq!(nodes[1].store.apply("held back".into()).await, Err(StoreError::Busy));
        nodes[2].store.put("map", "works").await?;
        for node in &nodes {
            assert_eq!(node.read().await?, ["slow"]);
            assert_eq!(node.gauge("devts_store_term").await, 1);
        }
        assert_eq!(fences.with(|fences| fences.len()), 1);
        Ok(())
    });
}

/// The command is committed but has no reply yet when the term ends, which must not look like a lost command.
#[test]
fn command_that_waits_for_the_machine_is_not_resent_to_the_next_leader() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let leader = leader(world, &nodes).await;
        let slow = (leader + 1) % 3;
        slow_down(&nodes[slow], &hosts[slow], 6);
        let stop = async {
            world.sleep(SECOND).await;
            nodes[leader].store.node().stop().await
        };
        assert_eq!(join(nodes[slow].store.apply("once".into()), stop).await.0, Ok(1));
        assert_eq!(nodes[slow].read().await?, ["once"]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backlog_of_a_slow_leader_is_bounded_until_it_hands_over() {
    with_hosts(3, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let leader = leader(world, &nodes).await;
        slow_down(&nodes[leader], &hosts[leader], 15);
        let writer = &nodes[(leader + 1) % 3];
        let writes = join_all((0..24).map(|_| writer.store.apply(vec![0; 1_000_000].into())));
        let backlog = async {
            world.sleep(4 * SECOND).await;
            nodes[leader].gauge("devts_disk_machine_backlog_bytes").await
        };
        let (replies, backlog) = join(writes, backlog).await;
        assert!((8 << 20..=17 << 20).contains(&backlog), "{backlog}");
        world.sleep(2 * SECOND).await; // gauges are published once a second
        assert_eq!(nodes[leader].gauge("devts_store_leads").await, 0);
        nodes[leader].before("apply", || Ok(()));
        world.sleep(15 * SECOND).await;
        assert_eq!(nodes[leader].read().await?.len(), replies.iter().flatten().count());
        Ok(())
    });
}
