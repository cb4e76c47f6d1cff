//! Volume snapshots in a service whose set of instances changes.

use super::fleet::{Fleet, Instance, Settings, with_fleet};
use devts::Result;
use devts::rt::Runtime;
use devts_fixtures::{SECOND, logs};
use devts_nodes::store::status;
use futures_util::future::join_all;

const NOTICED: &str = "holds less than it had acknowledged";

async fn restart(fleet: &Fleet, instances: &[Instance], settings: Settings) -> Vec<Instance> {
    join_all(instances.iter().map(|old| fleet.start_on(old.machine.clone(), settings))).await
}

/// The names and contents of the files of a store.
type Image = Vec<(String, Vec<u8>)>;

fn save(instance: &Instance) -> Result<Image> {
    let disk = instance.process.disk("queues")?;
    disk.list()?.into_iter().map(|name| Ok((name.clone(), disk.read(&name)?))).collect()
}

fn roll_back(killed: &Instance, image: Image) -> Result {
    let disk = Runtime::disk(&killed.machine.start(), "data/queues".as_ref())?;
    for (name, bytes) in image {
        disk.remove(&name)?;
        disk.open(&name)?.write_at(0, &bytes)?;
    }
    Ok(())
}

/// Returns the problem that the store of an instance reports.
async fn problem(instance: &Instance) -> String {
    let node = instance.services.store().node();
    let (_, status) = status(node).await.into_iter().find(|(id, _)| *id == node.id()).unwrap();
    status.unwrap().availability.unwrap().problem.unwrap_or_default()
}

#[test]
fn voter_on_an_old_copy_does_not_count_towards_the_readiness_of_its_peer() {
    with_fleet(3, async |fleet| {
        let first = fleet.deploy(3, Settings::THREE).await;
        let image = save(&first[2])?;
        first[0].services.store().put("key", "value").await?;
        fleet.world.sleep(2 * SECOND).await;
        first.iter().for_each(|instance| fleet.kill(instance));
        roll_back(&first[2], image)?;
        let restarted = restart(fleet, &first[1..], Settings::THREE).await;
        fleet.world.sleep(5 * SECOND).await;
        assert!(fleet.throughout(5 * SECOND, || restarted[0].process.ready().is_err()).await);
        assert!(problem(&restarted[0]).await.contains("1 of 3 voters work, so it has no quorum"));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn voters_that_return_after_a_recovery_get_no_requests() {
    with_fleet(4, async |fleet| {
        let first = fleet.deploy(3, Settings::THREE).await;
        first[1..].iter().for_each(|instance| fleet.kill(instance));
        join_all([Settings::THREE; 2].map(|settings| fleet.start(settings))).await;
        let backups = first[0].services.backups();
        backups.recover(&backups.plan_recovery().await?[0]).await?;
        let returned = restart(fleet, &first[1..], Settings::THREE).await;
        fleet.world.sleep(5 * SECOND).await;
        assert!(returned[0].process.can_serve().unwrap_err().to_string().contains("superseded"));
        assert!(problem(&returned[0]).await.contains("superseded"));
        assert!(problem(&first[0]).await.starts_with("another store has a replica on"));
        first[0].process.can_serve()?;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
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
        let image = save(&voter[0])?;
        voter[0].services.store().put("key", "new").await?;
        fleet.world.sleep(2 * SECOND).await;

        fleet.kill(&voter[0]);
        roll_back(&voter[0], image)?;
        let restored = restart(fleet, &voter, ONE).await.remove(0);
        assert!(restored.services.store().get("key").await.is_err(), "the old copy leads");
        assert_eq!(logs::count(NOTICED), 1);

        let backups = spare.services.backups();
        backups.recover(&backups.plan_recovery().await?[0]).await?;
        assert_eq!(restored.services.store().get("key").await?.unwrap().value, "new");
        Ok(())
    });
}
