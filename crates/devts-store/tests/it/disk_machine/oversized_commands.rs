//! A committed command for which the volumes are too small.

use super::{Instance, leader};
use devts::Result;
use devts::sim::Machine;
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{Ledger, POISON};
use devts_fixtures::{SECOND, logs};
use futures_util::future::{join_all, try_join_all};
use std::io::{self, ErrorKind};

const ID: &str = "The id of this one is ";

fn no_space() -> Result {
    Err(io::Error::from(ErrorKind::StorageFull).into())
}

fn id_to_skip(text: &str) -> u64 {
    assert!(!text.contains("DEVTS_SKIP"), "a lack of space is no reason to suggest it: {text}");
    let (_, rest) = text.split_once(ID).unwrap_or_else(|| panic!("no way out in: {text}"));
    u64::from_str_radix(&rest[..16], 16).unwrap()
}

/// Sends the commands at once, so that they share a batch.
async fn send_around_poison(node: &Instance) {
    let entries = ["before"; 100].into_iter().chain([POISON, "after"]);
    join_all(entries.map(|entry| node.store.apply(entry.into()))).await;
}

async fn start_skipping(host: &Machine, id: u64) -> Result<Instance> {
    let ledger = Ledger::open(directory(host, "engine"))?;
    ledger.hook.set(Some(std::sync::Arc::new(|method| if method == POISON { no_space() } else { Ok(()) })));
    Instance::start_configured(host, 3, ledger, |node| node.skip_commands([id])).await
}

#[test]
fn command_that_fits_on_no_volume_is_named_and_can_be_given_up() {
    with_hosts(1, async |world, hosts| {
        // The store has already reported another problem, which must not hide this one.
        let mut nodes = Instance::start_all(&hosts[..3]).await?;
        leader(world, &nodes).await;
        nodes.pop().unwrap().store.node().stop().await?;
        world.sleep(40 * SECOND).await;
        assert_eq!(logs::count("less available than intended"), 2);

        nodes.iter().for_each(|node| node.before(POISON, no_space));
        send_around_poison(&nodes[0]).await;
        world.sleep(35 * SECOND).await;
        let id = id_to_skip(&nodes[0].problem().await.unwrap());
        assert_eq!(id_to_skip(&nodes[1].problem().await.unwrap()), id);
        assert_eq!(Vec::from_iter(logs::lines(ID).iter().map(|line| id_to_skip(line))), [id; 2]);

        let hosts = Vec::from_iter(hosts[..3].iter().map(|host| power_cycle(world, host)));
        for node in try_join_all(hosts.iter().map(|host| start_skipping(host, id))).await? {
            assert_eq!(node.read().await?, [&["before"; 100][..], &["after"]].concat());
        }
        Ok(())
    });
}

/// The other replicas have applied the command, so giving it up would make this one differ.
#[test]
fn command_that_only_one_volume_is_too_small_for_is_not_offered_for_skipping() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].read().await?;
        nodes[0].before(POISON, no_space);
        send_around_poison(&nodes[1]).await;
        world.sleep(70 * SECOND).await;
        nodes[0].assert_cannot_serve("is full");
        assert!(!nodes[0].problem().await.unwrap().contains(ID));
        assert_eq!(logs::lines(ID), [""; 0]);
        Ok(())
    });
}
