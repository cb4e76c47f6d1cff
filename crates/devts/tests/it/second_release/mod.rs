//! Tests upgrades and rollbacks of a user's node whose event and state gain a field. Runs in virtual time.

mod releases;

use devts::sim::{Fault, MachineId, World};
use devts::{NodeHandle, Result};
use devts_fixtures::nodes::Gateway;
use devts_fixtures::{SECOND, gauge, try_with_world};
use releases::*;
use std::net::SocketAddr;

/// Machines on which either release can start.
struct Site {
    world: World,
}

fn run(test: impl AsyncFnOnce(&Site) -> Result) {
    try_with_world(1, async |world| {
        (0..20).for_each(|number| _ = world.machine(&format!("m{number}")));
        test(&Site { world: world.clone() }).await
    });
}

impl Site {
    async fn start<R: Release>(&self, machine: usize, seeds: &[SocketAddr]) -> Result<NodeHandle<R>> {
        Ok(devts::join(seeds, R::default()).runtime(self.world.at(machine).unwrap()).data("tags").await?)
    }

    async fn refusal<R: Release>(&self, machine: usize, seeds: &[SocketAddr]) -> String {
        let Err(error) = self.start::<R>(machine, seeds).await else { panic!("the node has started") };
        format!("{error:?}")
    }

    async fn add<R: Release>(&self, node: &NodeHandle<R>, tag: &str) {
        assert!(node.emit(R::event(tag)).include_self().await.is_ok());
        self.world.sleep(SECOND / 10).await;
    }

    fn kill(&self, machine: usize) {
        self.world.apply(&Fault::kill(MachineId(machine))).unwrap();
        _ = self.world.at(machine).unwrap().start();
    }

    async fn settle(&self) {
        self.world.sleep(10 * SECOND).await;
    }
}

async fn tags<R: Release>(node: &NodeHandle<R>) -> String {
    node.with(|tags, _| tags.show()).await.unwrap()
}

async fn unread<R: Release>(node: &NodeHandle<R>) -> u64 {
    gauge(node, "devts_events_unread").await.unwrap_or(0)
}

/// Runs a scenario for some pairs of releases.
macro_rules! with_pairs {
    ($scenario:ident: $($old:ident $new:ident),*) => {$(
        println!("{}", stringify!($new));
        run(async |site| $scenario::<$old, $new>(site).await);
    )*};
}

#[test]
fn replica_that_is_rolled_back_and_forward_regains_its_field() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<New>(0, &[]).await?;
        let b = site.start::<New>(1, &[a.address()]).await?;
        site.add(&a, "tea").await;
        b.stop().await?;
        let b = site.start::<Old>(1, &[a.address()]).await?;
        assert_eq!((tags(&b).await, unread(&b).await), ("tea".into(), 1));
        b.stop().await?;
        let b = site.start::<New>(1, &[a.address()]).await?;
        assert_eq!([tags(&a).await, tags(&b).await], ["tea!"; 2]);
        site.settle().await;
        assert_eq!([unread(&a).await, unread(&b).await], [0; 2]);
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstUnmerged SecondUnmerged, FirstCbor SecondCbor);
}

#[test]
fn events_that_either_release_could_not_read_are_repaired_after_the_upgrade() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<New>(0, &[]).await?;
        let b = site.start::<Old>(1, &[a.address()]).await?;
        site.add(&a, "a").await;
        site.add(&b, "b").await;
        b.stop().await?;
        let b = site.start::<New>(1, &[a.address()]).await?;
        site.settle().await;
        assert_eq!([tags(&a).await, tags(&b).await], ["a! b"; 2]);
        assert_eq!([unread(&a).await, unread(&b).await], [0; 2]);
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstUnmerged SecondUnmerged, FirstCbor SecondCbor);
    with_pairs!(scenario: FirstRejecting SecondRejecting);
}

#[test]
fn field_survives_a_complete_rollback_and_the_replacement_of_every_disk() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<Old>(0, &[]).await?;
        site.add(&a, "1").await;
        a.stop().await?;
        let a = site.start::<New>(0, &[]).await?;
        site.add(&a, "2").await;
        a.stop().await?;
        let a = site.start::<Old>(0, &[]).await?;
        site.add(&a, "3").await;
        let b = site.start::<Old>(1, &[a.address()]).await?;
        assert_eq!(tags(&b).await, "1 2 3");
        a.stop().await?;
        let c = site.start::<New>(2, &[b.address()]).await?;
        assert_eq!(tags(&c).await, "1 2! 3");
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstCbor SecondCbor);
}

#[test]
fn events_of_a_canary_that_has_lost_its_disk_are_applied_once_by_the_next_upgrade() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<Old>(0, &[]).await?;
        let canary = site.start::<New>(1, &[a.address()]).await?;
        site.add(&canary, "1").await;
        site.kill(1);
        site.add(&a, "2").await;
        site.kill(0);
        site.start::<Old>(0, &[]).await?.stop().await?;
        for _ in 0..3 {
            assert_eq!(tags(&site.start::<New>(0, &[]).await?).await, "1! 2");
            site.settle().await;
            site.kill(0);
        }
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstUnmerged SecondUnmerged);
}

#[test]
fn rollback_after_a_crash_keeps_the_events_in_the_journal() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<New>(0, &[]).await?;
        site.settle().await;
        site.add(&a, "1").await;
        site.kill(0);
        site.start::<Old>(0, &[]).await?.stop().await?;
        assert_eq!(tags(&site.start::<New>(0, &[]).await?).await, "1!");
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstUnmerged SecondUnmerged);
}

#[test]
fn incomplete_state_never_replaces_a_complete_one() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<Old>(0, &[]).await?;
        let b = site.start::<New>(1, &[a.address()]).await?;
        site.add(&b, "1").await;
        b.stop().await?;
        site.add(&a, "2").await;
        assert_eq!(tags(&site.start::<New>(1, &[a.address()]).await?).await, "1! 2");
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstUnmerged SecondUnmerged, FirstCbor SecondCbor);
}

#[test]
#[ignore = "slow"]
fn twenty_replicas_see_all_tags_during_an_upgrade_and_all_authors_after_it() {
    run(async |site| {
        let mut new = vec![site.start::<Second>(0, &[]).await?];
        let seeds = [new[0].address()];
        let mut old = Vec::new();
        for machine in 1..20 {
            old.push(site.start::<First>(machine, &seeds).await?);
        }
        site.add(&new[0], "0").await;
        site.settle().await;
        assert_eq!(tags(&old[18]).await, "0");
        for (machine, node) in (1..).zip(old) {
            site.add(&node, &format!("old{machine}")).await;
            node.stop().await?;
            new.push(site.start(machine, &seeds).await?);
            site.add(&new[machine], &format!("new{machine}")).await;
        }
        site.settle().await;
        let expected = tags(&new[0]).await;
        assert_eq!((expected.split(' ').count(), expected.matches('!').count()), (39, 20));
        for node in &new {
            assert_eq!((&tags(node).await, unread(node).await), (&expected, 0));
        }
        Ok(())
    });
}

#[test]
fn missing_conversion_is_refused_with_the_lines_to_write() {
    run(async |site| {
        let a = site.start::<First>(0, &[]).await?;
        site.add(&a, "tea").await;
        site.start::<First>(1, &[a.address()]).await?.stop().await?;
        for (machine, seeds) in [(1, vec![]), (2, vec![a.address()])] {
            let why = site.refusal::<WithoutVersion>(machine, &seeds).await;
            assert!(why.contains("`#[restore(version = 2, from(1 = Old), into(1 = Old))]`"), "{why}");
            let why = site.refusal::<WithoutFrom>(machine, &seeds).await;
            assert!(why.contains("add `from(1 = Old)`"), "{why}");
            let why = site.refusal::<Panicking>(machine, &seeds).await;
            assert!(why.contains("panicked: planned"), "{why}");
        }
        a.stop().await?;
        let b = site.start::<WithoutInto>(1, &[]).await?;
        assert!(site.refusal::<First>(3, &[b.address()]).await.contains("`into(1 = Old)`"));
        b.stop().await?;
        assert!(site.refusal::<First>(1, &[]).await.contains("`into(1 = Old)`"));
        site.start::<Second>(1, &[]).await?.stop().await?;
        assert_eq!(tags(&site.start::<First>(1, &[]).await?).await, "tea");
        Ok(())
    });
}

#[test]
fn field_that_no_event_carries_survives_the_snapshots_of_the_first_release() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<Old>(0, &[]).await?;
        site.add(&a, "1").await;
        let b = site.start::<New>(1, &[a.address()]).await?;
        b.with(|tags, _| tags.sign_all()).await?;
        b.stop().await?;
        site.add(&a, "2").await;
        site.start::<Old>(1, &[a.address()]).await?.stop().await?;
        site.add(&a, "3").await;
        assert_eq!(tags(&site.start::<New>(1, &[a.address()]).await?).await, "1! 2 3");
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstCbor SecondCbor);
}

#[test]
fn complete_replica_catches_up_from_one_that_has_handled_an_event_late() {
    run(async |site| {
        let a = site.start::<FirstUnmerged>(0, &[]).await?;
        let b = site.start::<SecondUnmerged>(1, &[a.address()]).await?;
        site.add(&b, "1").await;
        b.stop().await?;
        a.stop().await?;
        let a = site.start::<SecondUnmerged>(0, &[]).await?;
        site.add(&a, "2").await;
        assert_eq!(tags(&site.start::<SecondUnmerged>(1, &[a.address()]).await?).await, "1! 2!");
        Ok(())
    });
}

/// The first release has only kept the event, so its snapshot would make the handler run a second time.
#[test]
fn restarted_replica_does_not_handle_its_events_again() {
    run(async |site| {
        let a = site.start::<FirstUnmerged>(0, &[]).await?;
        let b = site.start::<SecondUnmerged>(1, &[a.address()]).await?;
        site.add(&b, "1").await;
        site.add(&b, "2").await;
        b.stop().await?;
        site.add(&a, "3").await;
        let b = site.start::<SecondUnmerged>(1, &[a.address()]).await?;
        assert_eq!((tags(&b).await, b.stats().await?.custom_counters[0].value), ("1! 2! 3".into(), 1));
        Ok(())
    });
}

#[test]
fn field_that_no_replica_has_any_more_is_reported() {
    async fn scenario<Old: Release, New: Release>(site: &Site) -> Result {
        let a = site.start::<New>(0, &[]).await?;
        site.settle().await;
        site.add(&a, "1").await;
        site.kill(0);
        site.start::<Old>(0, &[]).await?.stop().await?;
        let a = site.start::<New>(0, &[]).await?;
        site.world.sleep(65 * SECOND).await;
        let is_reported = a.why(a.id()).await?.to_string().contains("no running replica has them");
        assert_eq!(is_reported, tags(&a).await != "1!");
        Ok(())
    }
    with_pairs!(scenario: First Second, FirstCbor SecondCbor);
}

#[test]
fn new_event_of_another_kind_reaches_the_old_replica_in_a_snapshot() {
    run(async |site| {
        let a = site.start::<FirstUnmerged>(0, &[]).await?;
        let _b = site.start::<Renamed>(1, &[a.address()]).await?;
        let gateway = devts::join(a.address(), Gateway).runtime(site.world.machine("gateway")).await?;
        assert!(gateway.emit(Renamed::event("1")).await.is_ok());
        site.settle().await;
        assert_eq!((tags(&a).await, unread(&a).await), ("1".into(), 0));
        Ok(())
    });
}

#[test]
fn kept_event_is_not_handled_again_while_an_old_replica_keeps_it_too() {
    run(async |site| {
        let a = site.start::<FirstUnmerged>(0, &[]).await?;
        let gateway = devts::join(a.address(), Gateway).runtime(site.world.machine("gateway")).await?;
        assert!(gateway.emit(Second::event("1")).await.is_ok());
        site.settle().await;
        let b = site.start::<SecondUnmerged>(1, &[a.address()]).await?;
        site.settle().await;
        assert_eq!((tags(&b).await, b.stats().await?.custom_counters[0].value), ("1!".into(), 1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn unread_data_is_dropped_after_the_configured_hours_of_running() {
    for runs in [&[(2, 61, 1), (2, 61, 0)][..], &[(0, 0, 0)]] {
        run(async |site| {
            let a = site.start::<Second>(0, &[]).await?;
            site.add(&a, "tea").await;
            a.stop().await?;
            for &(hours, minutes, expected) in runs {
                let mut config = devts::Config::lan();
                config.keep_unread = hours * 3600 * SECOND;
                let a = devts::join((), First::default()).config(config).data("tags");
                let a = a.runtime(site.world.at(0).unwrap()).await?;
                site.world.sleep(minutes * 60 * SECOND).await;
                assert_eq!(unread(&a).await, expected);
                a.stop().await?;
            }
            assert_eq!(tags(&site.start::<Second>(0, &[]).await?).await, "tea");
            Ok(())
        });
    }
}
