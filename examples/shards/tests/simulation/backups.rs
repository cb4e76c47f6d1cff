//! A backup has every shard, or it fails.

use crate::fleet::{Fleet, GROUPS, KINDS};
use devts::sim::Fault;
use devts_fixtures::{SECOND, with_world};
use devts_nodes::backup::{Backup, BackupError, Backups};

async fn back_up(fleet: &Fleet) -> Result<Backup, BackupError> {
    Backups::new(fleet.started(0).await.node()).take().await
}

#[test]
fn backup_fails_while_no_instance_lists_a_shard() {
    with_world(1, async |world| {
        let fleet = Fleet::create(world, 2).await;
        let missing = Some(BackupError::Down { kind: KINDS[1].into() });
        for host in GROUPS[0].clone() {
            fleet.list(host, [0].into());
            fleet.started(host).await;
            world.sleep(5 * SECOND).await;
        }
        assert_eq!(back_up(&fleet).await.err(), missing);

        // Afterwards, only the cluster record knows of the shard.
        GROUPS[0].clone().for_each(|host| fleet.crash(host, Fault::power_off, SECOND));
        world.sleep(20 * SECOND).await;
        assert_eq!(back_up(&fleet).await.err(), missing);

        GROUPS[0].clone().for_each(|host| fleet.list(host, [0, 1].into()));
        fleet.until_healthy().await;
        assert_eq!(back_up(&fleet).await.unwrap().parts().len(), 2);
    });
}
