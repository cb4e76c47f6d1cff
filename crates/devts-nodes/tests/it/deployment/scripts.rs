//! Scripts that connect to the queues of a running service as guests.

use super::fleet::{Fleet, NAME, Settings, with_fleet};
use devts::sim::{Fault, Machine, Shared};
use devts::{FeedItem, Node, Process};
use devts_fixtures::{SECOND, logs};
use devts_nodes::queue::{Queues, RemoteQueues};
use devts_nodes::store::{RemoteStore, Store, status};
use devts_nodes::{Kv, Services};
use futures_util::FutureExt;
use futures_util::future::{join, join_all};

struct Tool;

#[devts::node("tool")]
impl Node for Tool {}

/// Returns a process with the environment of an instance.
fn script_on(machine: &Machine, seeds: &str) -> Process {
    let variables = [
        ("DEVTS_SEEDS", seeds),
        ("DEVTS_EXPECT", "1"),
        ("DEVTS_BIND", "4000"),
        ("DEVTS_ADVERTISE", "4000"),
        ("DEVTS_DATA", "data"),
    ];
    Process::from_vars(variables).unwrap().with_runtime(machine.clone())
}

fn script(fleet: &Fleet) -> Process {
    script_on(&fleet.new_machine(), &format!("{NAME}:4000"))
}

#[test]
fn instances_do_not_notice_a_script_that_stops_or_just_exits() {
    with_fleet(1, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        let mut prices: Vec<_> = instances.iter().map(|it| it.services.subscribe::<u8>("prices")).collect();
        let logins = instances[0].services.rate_limiter("login", 1, 86_400 * SECOND);
        let allowed = async || {
            let decisions = join_all((0..50).map(|account: u8| logins.check([account]))).await;
            decisions.into_iter().filter(|decision| decision.as_ref().unwrap().is_allowed()).count()
        };
        assert_eq!(allowed().await, 50);
        fleet.world.sleep(15 * SECOND).await;
        logs::capture();

        for (pushed, stops) in [(1, true), (2, false)] {
            let machine = fleet.new_machine();
            let process = script_on(&machine, &format!("{NAME}:4000"));
            let queues = RemoteQueues::connect(&process).await?;
            queues.push("index", &7).await?;
            assert_eq!(queues.stats().await?[0].ready, pushed);
            instances[1].services.kv().put("drink", "tea").await?;
            fleet.world.sleep(5 * SECOND).await;
            assert_eq!(allowed().await, 0);
            if stops {
                process.stop().await?;
            }
            fleet.world.apply(&Fault::kill(machine.id()))?;
            fleet.world.sleep(15 * SECOND).await;
            assert_eq!(instances[0].services.kv().node().view().len(), 9);
        }
        assert_eq!((allowed().await, logs::count("WARN")), (0, 0));
        instances[0].services.publish("prices", 1_u8).await?;
        for subscription in &mut prices {
            assert!(matches!(subscription.next().await, Some(FeedItem::Item(1))));
        }
        Ok(())
    });
}

#[test]
fn script_runs_next_to_an_instance_with_its_environment() {
    with_fleet(1, async |fleet| {
        let instance = &fleet.deploy(1, Settings { expect: 1, ..Settings::THREE }).await[0];
        let process = script_on(&instance.machine, "n1:4000");
        let queues = RemoteQueues::connect(&process).await?;
        queues.push("index", &7).await?;
        assert_eq!(instance.services.queue::<u8>("index").stats().await?.ready, 1);

        process.stop().await?;
        let error = queues.stats().now_or_never().unwrap().unwrap_err().to_string();
        assert!(error.contains("stopped"), "{error}");
        Ok(())
    });
}

#[test]
fn guest_leaves_with_its_last_client_and_its_process_keeps_running() {
    with_fleet(1, async |fleet| {
        let instance = &fleet.deploy(1, Settings { expect: 1, ..Settings::THREE }).await[0];
        for job in 0..3 {
            let push = RemoteQueues::connect(&instance.process).await?.push("index", &job);
            fleet.world.sleep(SECOND).await;
            push.await?;
        }
        fleet.world.sleep(10 * SECOND).await;
        assert_eq!((instance.services.kv().node().view().len(), instance.process.ready()), (3, Ok(())));

        let process = script(fleet);
        let queues = RemoteQueues::connect(&process).await?;
        let has_finished = Shared::<bool>::default();
        let work = async {
            drop(queues);
            fleet.world.sleep(10 * SECOND).await;
            has_finished.set(true);
        };
        process.run_until(work).await?;
        assert!(has_finished.get());
        Ok(())
    });
}

#[test]
fn script_that_cannot_reach_the_queues_fails_and_says_why() {
    with_fleet(1, async |fleet| {
        let machine = fleet.new_machine();
        devts::join((), Kv::default()).bind(4001).runtime(machine.clone()).await?;
        devts::join((), Kv::default()).bind(4002).cluster("billing").runtime(machine.clone()).await?;
        let without_variables = Process::from_vars([("HOME", "/")])?.with_runtime(machine.clone());
        for (process, cause) in [
            (without_variables, "`DEVTS_SEEDS` must be set"),
            (script_on(&machine, "n1:4009"), "no instance responded at n1:4009"),
            (script_on(&machine, "typo:4001"), "typo:4001 (does not resolve"),
            (script_on(&machine, "n1:4001"), "no member of the cluster has the kind `raft-store/queues`"),
            (script_on(&machine, "n1:4002"), "\"billing\""),
        ] {
            let started = fleet.world.now();
            let error = RemoteQueues::connect(&process).await.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert!(fleet.world.now() - started < 6 * SECOND);
        }
        Ok(())
    });
}

#[test]
fn process_that_founds_a_cluster_by_mistake_warns_at_once() {
    with_fleet(1, async |fleet| {
        Services::start(&script_on(&fleet.new_machine(), "n1:4000,n2:4000")).await?;
        assert_eq!(logs::count("of its own"), 0, "the first of several instances is among its seeds");
        Services::start(&script_on(&fleet.new_machine(), "typo:4000")).await?;
        assert_eq!(logs::count("has founded a cluster of its own"), 1);
        let process = Process::from_vars([("DEVTS_CLUSTER", "shop")])?;
        Services::start(&process.with_data("data").with_runtime(fleet.new_machine())).await?;
        assert_eq!(logs::count("DEVTS_CLUSTER is set, but DEVTS_SEEDS is not"), 1);
        Ok(())
    });
}

#[test]
fn single_instance_that_expects_no_other_does_not_warn() {
    with_fleet(1, async |fleet| {
        let process = Process::from_vars([("DEVTS_CLUSTER", "shop")])?.with_data("data");
        Services::builder().expect(1).start(&process.with_runtime(fleet.new_machine())).await?;
        assert_eq!(logs::count("DEVTS_CLUSTER is set"), 0);
        Ok(())
    });
}

#[test]
fn guest_does_not_make_its_process_ready() {
    with_fleet(1, async |fleet| {
        fleet.deploy(1, Settings { expect: 1, ..Settings::THREE }).await;
        let process = script(fleet);
        let _queues = RemoteQueues::connect(&process).await?;
        assert!(process.can_serve().is_err() && process.ready().is_err());
        Ok(())
    });
}

/// Writes without a pause while all instances are replaced, and checks that every write succeeds once.
fn writes_outlast_a_deployment(seed: u64, count: usize, drains: bool) {
    with_fleet(seed, async |fleet| {
        let settings = Settings { expect: count, ..Settings::THREE };
        let instances = fleet.deploy(count, settings).await;
        let guest = script(fleet).join_as_guest(Tool).await?;
        let store = RemoteStore::of_kind(&guest, <Store<Queues> as Node>::kind());
        let queues = RemoteQueues::from(store.clone());
        let is_over = Shared::<bool>::default();
        let deployment = async {
            for old in &instances {
                fleet.deploy(1, settings).await;
                if !drains {
                    old.process.stop().await.unwrap();
                }
                fleet.terminate(old, 30 * SECOND).await;
            }
            is_over.set(true);
        };
        let write = async {
            let mut version = 0;
            let mut pushed = 0;
            while !is_over.get() {
                let written = store.write("counter", Some("".into()), Some(version)).await.unwrap();
                version = written.expect("no write is applied twice");
                queues.push("mail", &version).await.unwrap();
                pushed += 1;
                // Draining takes seconds, which would be expensive to fill with writes.
                if drains {
                    guest.sleep(SECOND / 20).await;
                }
            }
            pushed
        };
        let ((), pushed) = join(deployment, write).await;
        assert_eq!(queues.stats().await?[0].ready, pushed);
        Ok(())
    });
}

#[test]
fn writes_of_a_script_outlast_the_replacement_of_all_instances() {
    writes_outlast_a_deployment(1, 3, false);
}

#[test]
#[ignore = "slow"]
fn writes_of_a_script_outlast_deployments_of_any_size() {
    for (seed, count, drains) in [(2, 1, false), (3, 3, true), (5, 5, false)] {
        writes_outlast_a_deployment(seed, count, drains);
    }
}

#[test]
fn script_moves_on_when_its_instance_crashes_or_is_cut_off_from_the_quorum() {
    for crashes in [true, false] {
        with_fleet(1, async |fleet| {
            let instances = fleet.deploy(3, Settings::THREE).await;
            let queues = RemoteQueues::connect(&script(fleet)).await?;
            queues.stats().await?;
            let statuses = status(instances[0].services.store().node()).await;
            let (leader, _) = statuses.iter().find(|(_, status)| status.as_ref().unwrap().leads).unwrap();
            let (used, others): (Vec<_>, Vec<_>) =
                instances.iter().partition(|instance| instance.services.store().node().id() == *leader);
            if crashes {
                fleet.kill(used[0]);
            } else {
                for other in &others {
                    fleet.world.apply(&Fault::partition(used[0].machine.id(), other.machine.id()))?;
                }
            }
            assert!(queues.stats().await?.is_empty());
            queues.push("mail", &7).await?;
            assert_eq!(others[0].services.queue::<u8>("mail").stats().await?.ready, 1);
            Ok(())
        });
    }
}

#[test]
fn call_without_any_instance_fails_and_later_calls_reach_the_restarted_ones() {
    with_fleet(1, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        let queues = RemoteQueues::connect(&script(fleet)).await?;
        fleet.terminate_all(&instances, 30 * SECOND).await;
        let error = queues.stats().await.unwrap_err().to_string();
        assert!(error.contains("raft-store/queues"), "{error}");

        join_all(instances.iter().map(|old| fleet.start_on(old.machine.clone(), Settings::THREE))).await;
        assert!(queues.stats().await?.is_empty());
        Ok(())
    });
}
