//! Tests of the id that a replica keeps across restarts.

use crate::disk_machine::Instance;
use devts_fixtures::disks::power_cycle;
use devts_fixtures::store::hosts::with_hosts;

#[test]
fn leader_is_named_by_the_disk_id_of_its_node_which_survives_a_restart() {
    with_hosts(1, async |world, hosts| {
        let mut nodes = Instance::start_all(&hosts[..3]).await?;
        let disk = nodes[0].store.disk_id().await?;
        let node = nodes[0].store.node().id();
        assert_ne!(nodes[1].store.disk_id().await?, disk);

        nodes[0] = Instance::start(&power_cycle(world, &hosts[0])).await?;
        assert_ne!(nodes[0].store.node().id(), node);
        assert_eq!(nodes[0].store.disk_id().await?, disk);
        nodes[0].store.take_leadership().await?;
        nodes[1].fill(1).await?;
        assert_eq!(nodes[1].store.leader().map(|leader| leader.disk), Some(disk));
        assert!(nodes[1].store.voters().await?.iter().any(|voter| voter.disk == disk));
        Ok(())
    });
}
