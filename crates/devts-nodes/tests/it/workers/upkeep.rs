//! Instances without workers expire claims, keep the time of the queues running, and log unattended jobs.

use super::hosts::{Hosts, with_instances};
use devts::Result;
use devts::sim::Fault;
use devts_fixtures::{HOUR, MINUTE, SECOND, logs};
use std::future::pending;

const UNATTENDED: &str = "no worker has taken";

#[test]
#[ignore = "slow"]
fn jobs_of_the_only_worker_become_ready_after_it_is_killed() {
    with_instances(5, async |hosts| {
        hosts.jobs(4).workers(4, async |_| pending::<()>().await);
        for job in 0..4 {
            hosts.jobs(0).push(job).await?;
        }
        hosts.sleep(15 * SECOND).await;
        assert_eq!(hosts.jobs(0).stats().await?.running, 4);
        hosts.apply(&Fault::kill(hosts.machines[4].id()));
        hosts.sleep(15 * SECOND).await;
        let stats = hosts.jobs(0).stats().await?;
        assert_eq!((stats.ready, stats.running, stats.failures), (4, 0, 4));
        assert!(stats.age >= 30 * SECOND, "{:?}", stats.age);
        assert_eq!(logs::count("stopped renewing its claims on 4 jobs"), 1);
        Ok(())
    });
}

/// Returns the number of requests that the instances send in ten seconds.
async fn calls_in_ten_seconds(hosts: &Hosts, instances: std::ops::Range<usize>) -> Result<u64> {
    let sent = async || {
        let mut sent = 0;
        for queues in &hosts.queues[instances.clone()] {
            sent += queues.store().node().stats().await?.counted.engine.calls_sent;
        }
        Result::Ok(sent)
    };
    let before = sent().await?;
    hosts.sleep(10 * SECOND).await;
    Ok(sent().await? - before)
}

#[test]
#[ignore = "slow"]
fn instances_do_not_read_from_the_leader_while_claims_are_renewed() {
    with_instances(5, async |hosts| {
        hosts.sleep(10 * SECOND).await;
        let idle = calls_in_ten_seconds(hosts, 3..5).await?;
        hosts.jobs(0).workers(1, async |_| pending::<()>().await);
        hosts.jobs(0).push(0).await?;
        let busy = calls_in_ten_seconds(hosts, 3..5).await?;
        // Both instances respond to the append of each of the eleven commands. That nearly always saves a
        // heartbeat, depending on their phase.
        let bound = idle + 2 * 3;
        assert!(busy <= bound, "{idle} calls while idle, and {busy} while a job runs");

        for queues in &hosts.queues[3..5] {
            let store = queues.store().clone();
            hosts.world.spawn(async move {
                while store.get("key").await.is_ok() {
                    store.node().sleep(SECOND).await;
                }
            });
        }
        let reading = calls_in_ten_seconds(hosts, 3..5).await?;
        assert!(reading > bound, "the bound of {bound} would not reveal a read per second: {reading} calls");
        Ok(())
    });
}

#[test]
fn delay_ends_without_a_worker_while_the_time_of_the_store_stands_still() {
    with_instances(1, async |hosts| {
        hosts.skip(24 * HOUR).await;
        hosts.jobs(0).push(0).delay(6 * SECOND).await?;
        hosts.move_wall_clocks(-24 * 3_600_000);
        hosts.sleep(4 * SECOND).await;
        assert_eq!(hosts.jobs(0).stats().await?.ready, 0);
        hosts.sleep(6 * SECOND).await;
        assert_eq!(hosts.jobs(0).stats().await?.ready, 1);
        Ok(())
    });
}

#[test]
fn only_jobs_that_no_worker_takes_are_logged_as_unattended() {
    with_instances(1, async |hosts| {
        let queue = |name| hosts.queues[0].queue::<u64>(name);
        let world = hosts.world.clone();
        queue("backlog").workers(1, async move |_| world.sleep(5 * MINUTE).await);
        let world = hosts.world.clone();
        queue("limited").cluster_concurrency(1).workers(4, async move |_| world.sleep(5 * MINUTE).await);
        queue("mail").workers(1, async |_| ());
        queue("later").push(0).delay(HOUR).await?;
        for name in ["backlog", "backlog", "limited", "limited", "mail", "mails", "mails"] {
            queue(name).push(0).await?;
        }
        hosts.sleep(55 * SECOND).await;
        assert_eq!(logs::count(UNATTENDED), 0);
        hosts.sleep(45 * SECOND).await;
        assert_eq!(logs::count(UNATTENDED), 1);
        assert_eq!(logs::count("queue \"mails\": no worker has taken its 2 ready jobs"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn loss_of_quorum_is_not_blamed_on_the_workers() {
    with_instances(3, async |hosts| {
        hosts.jobs(0).workers(1, async |_| ());
        hosts.jobs(0).push(0).delay(5 * SECOND).await?;
        hosts.machines.iter().for_each(|host| hosts.apply(&Fault::isolate(host.id(), 3)));
        hosts.sleep(100 * SECOND).await;
        hosts.apply(&Fault::Heal);
        hosts.sleep(30 * SECOND).await;
        assert_eq!((hosts.jobs(0).stats().await?.completed, logs::count(UNATTENDED)), (1, 0));
        Ok(())
    });
}
