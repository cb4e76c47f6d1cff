//! What the log and the errors of an instance advise while it cannot start.

use super::replica::{MAP, STORE};
use super::site::{Site, with_site};
use devts_fixtures::{SECOND, logs, wait_while};

#[test]
fn each_instance_logs_the_init_command_once() {
    logs::capture();
    with_site(3, async |site| {
        site.restart().await;
        site.world.sleep(40 * SECOND).await;
        for instance in &site.instances {
            let lines = logs::lines(&format!("`devts init {}:4000`", instance.machine.ip()));
            assert!(matches!(&lines[..], [line] if line.starts_with("WARN")), "{lines:#?}");
        }
    });
}

#[test]
fn old_disk_warns_of_a_restored_cluster_while_it_waits_for_its_own() {
    with_site(3, async |site| {
        site.create().await;
        let backup = site.guest().await.backups().take().await.unwrap();
        let volumes = Vec::from_iter(site.instances.iter().map(|instance| instance.mount("empty")));
        site.restart().await;
        site.guest().await.backups().restore(&backup).await.unwrap();
        site.until_serving().await;

        let old = &site.instances[0];
        old.mount(&volumes[0]);
        site.instances[2].power_off();
        site.world.sleep(10 * SECOND).await;
        logs::capture();
        old.start();
        site.world.sleep(8 * SECOND).await;
        let warnings = logs::lines("WARN");
        let names_seed = |line: &&String| line.contains("n2:4000 (it belongs to another cluster");
        assert_eq!(warnings.iter().filter(names_seed).count(), 1, "{warnings:#?}");
    });
}

/// Starts only the first instance, and returns whether its error and its log mention starting alone.
async fn advises_to_start_alone(site: &Site) -> [bool; 2] {
    site.instances.iter().for_each(|instance| instance.kill());
    logs::capture();
    let instance = &site.instances[0];
    instance.start();
    wait_while(&site.world, SECOND, || instance.failure().is_none()).await;
    let failure = instance.failure().unwrap();
    assert!(failure.contains("2 of 3 nodes are needed"), "{failure}");
    [failure.contains("start_alone"), logs::count("DEVTS_START_ALONE") > 0]
}

#[test]
fn only_an_instance_with_data_is_advised_to_start_alone() {
    for first in [MAP, STORE] {
        with_site(3, async |site| {
            site.configure(|settings| settings.kinds = vec![first.into()]);
            assert_eq!(advises_to_start_alone(site).await, [false, false], "{first}");
            site.create().await;
            assert_eq!(advises_to_start_alone(site).await, [true, true], "{first}");
        });
    }
}
