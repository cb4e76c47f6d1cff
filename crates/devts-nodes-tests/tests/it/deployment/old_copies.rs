//! Volume snapshots in a service whose set of instances changes.

use super::fleet::{Fleet, Instance, SECOND, Settings, with_fleet};
use crate::logs;
use devts::Runtime;
use futures_util::future::join_all;

const NOTICED: &str = "holds less than it had acknowledged";

async fn restart(fleet: &Fleet, instances: &[Instance], settings: Settings) -> Vec<Instance> {
    join_all(instances.iter().map(|old| fleet.start_on(old.machine.clone(), settings))).await
}

#[test]
fn spare_that_returns_after_a_long_absence_causes_no_false_alarm() {
    with_fleet(1, async |fleet| {
        let first = fleet.deploy(3, Settings::THREE).await;
        fleet.terminate_all(&first, 30 * SECOND).await;
        let voters = restart(fleet, &first, Settings::THREE).await;
        let spare = fleet.deploy(1, Settings::THREE).await;
        voters[0].services.store().put("key", "value").await?;
        fleet.world.sleep(3 * SECOND).await;
        fleet.terminate_all(&spare, 30 * SECOND).await;
        fleet.world.sleep(15 * SECOND).await;
        restart(fleet, &spare, Settings::THREE).await;
        fleet.world.sleep(5 * SECOND).await;
        assert_eq!(logs::count(NOTICED), 0);
        Ok(())
    });
}

/// The copy lists only itself as a voter, so its own configuration would let it lead.
#[test]
fn old_copy_of_the_only_voter_does_not_lead_beside_a_newer_spare() {
    const ONE: Settings = Settings { expect: 1, may_bootstrap: true };
    with_fleet(2, async |fleet| {
        let voter = fleet.deploy(1, ONE).await;
        let spare = fleet.deploy(1, ONE).await.remove(0);
        voter[0].services.store().put("key", "old").await?;
        let disk = voter[0].process.disk("queues")?;
        let read = |name: String| disk.read(&name).map(|bytes| (name, bytes));
        let image = disk.list()?.into_iter().map(read).collect::<Result<Vec<_>, _>>()?;
        voter[0].services.store().put("key", "new").await?;
        fleet.world.sleep(2 * SECOND).await;

        fleet.kill(&voter[0]);
        let disk = Runtime::disk(&voter[0].machine.start(), "data/queues".as_ref())?;
        for (name, bytes) in image {
            disk.remove(&name)?;
            disk.open(&name)?.write_at(0, &bytes)?;
        }
        let restored = restart(fleet, &voter, ONE).await.remove(0);
        assert!(restored.services.store().get("key").await.is_err(), "the old copy leads");
        assert_eq!(logs::count(NOTICED), 1);

        let backups = spare.services.backups();
        backups.recover(&backups.plan_recovery().await?[0]).await?;
        assert_eq!(restored.services.store().get("key").await?.unwrap().value, "new");
        Ok(())
    });
}
