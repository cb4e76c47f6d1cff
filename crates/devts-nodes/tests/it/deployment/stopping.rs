//! What an instance does between the stop signal and its exit.

use super::fleet::{Fleet, Instance, Settings, with_fleet};
use devts::rt::Runtime;
use devts::sim::{Fault, Shared};
use devts::{Context, Node, Process};
use devts_fixtures::SECOND;
use devts_nodes::Services;
use devts_nodes::streams::Streams;
use futures_util::future::{Either, join, join_all, join4, select};
use futures_util::{FutureExt, StreamExt};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

const KUBERNETES: Duration = Duration::from_secs(30);

/// Starts four workers whose jobs take `duration`, and then push another job. Returns the number of starts.
fn charge_cards(instance: &Instance, duration: Duration) -> Shared<u32> {
    let starts = Shared::<u32>::default();
    let counter = starts.clone();
    let machine = instance.machine.clone();
    let receipts = instance.services.queue::<u32>("receipts");
    instance.services.queue::<u32>("payments").workers(4, async move |order| {
        counter.with(|starts| *starts += 1);
        machine.sleep(duration).await;
        receipts.push(order).await
    });
    starts
}

async fn order(fleet: &Fleet, instance: &Instance, count: u32) {
    for order in 0..count {
        instance.services.queue("payments").push(order).await.unwrap();
    }
    fleet.world.sleep(SECOND).await;
}

/// Starts the instances again on their disks, and returns the number of completed payments and of receipts.
async fn restart(fleet: &Fleet, old: &[Instance]) -> (u64, u64) {
    let new = join_all(old.iter().map(|old| fleet.start_on(old.machine.clone(), Settings::THREE))).await;
    let stats = async |name| new[0].services.queue::<u32>(name).stats().await.unwrap();
    (stats("payments").await.completed, stats("receipts").await.ready)
}

#[test]
fn no_job_starts_after_the_signal() {
    with_fleet(1, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        instances[0].has_open_request.set(true);
        let starts = charge_cards(&instances[0], 3 * SECOND);
        order(fleet, &instances[1], 20).await;
        let took = fleet.terminate(&instances[0], KUBERNETES).await.unwrap();
        assert_eq!(starts.get(), 4);
        assert!(took < 11 * SECOND, "{took:?}");
        assert_eq!(instances[1].services.queue::<u32>("receipts").stats().await?.ready, 4);
        Ok(())
    });
}

#[test]
fn schedule_moves_to_another_instance_at_the_signal() {
    with_fleet(2, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        let runs = Shared::<Vec<usize>>::default();
        for (index, instance) in instances.iter().enumerate() {
            let runs = runs.clone();
            instance.services.lease("tick").schedule("* * * * * *", "UTC")?.spawn(async move |_, _| {
                runs.with(|runs| runs.push(index));
                Ok(())
            });
        }
        fleet.world.sleep(3 * SECOND + SECOND / 2).await;
        let holder = runs.with(std::mem::take)[0];
        fleet.terminate(&instances[holder], 5 * SECOND).await;
        assert!(runs.get().len() >= 4 && !runs.get().contains(&holder), "{:?}", runs.get());
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn idle_instances_stay_until_the_only_worker_has_recorded_its_jobs() {
    for (seed, count) in [(1, 3), (2, 5)] {
        with_fleet(seed, async |fleet| {
            let mut instances = fleet.deploy(3, Settings::THREE).await;
            instances.extend(fleet.deploy(count - 3, Settings::THREE).await);
            charge_cards(&instances[count - 1], 15 * SECOND);
            order(fleet, &instances[0], 4).await;
            let exits = fleet.terminate_all(&instances, KUBERNETES).await;
            assert!(exits.iter().all(|took| took.is_some_and(|took| took < 17 * SECOND)), "{exits:?}");
            assert_eq!(restart(fleet, &instances).await, (4, 4));
            Ok(())
        });
    }
}

#[test]
fn idle_instances_stay_for_the_last_requests_of_another() {
    with_fleet(3, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        instances[1].has_open_request.set(true);
        let request = async {
            fleet.world.sleep(9 * SECOND).await;
            instances[1].services.queue("receipts").push(1_u32).await
        };
        join(fleet.terminate_all(&instances, KUBERNETES), request).await.1?;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn idle_instances_stay_for_guarded_work_on_another_kind_of_node() {
    with_fleet(4, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        let guard = instances[2].services.hub().node().delay_stop(60 * SECOND);
        let work = async {
            fleet.world.sleep(62 * SECOND).await;
            let written = instances[2].services.store().put("work", "done").await;
            drop(guard);
            written
        };
        join(fleet.terminate_all(&instances, 90 * SECOND), work).await.1?;
        Ok(())
    });
}

#[test]
fn instance_does_not_wait_for_the_jobs_of_others_that_keep_their_quorum() {
    with_fleet(5, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        charge_cards(&instances[1], 15 * SECOND);
        order(fleet, &instances[0], 4).await;
        let took = fleet.terminate(&instances[0], KUBERNETES).await.unwrap();
        assert!(took < 6 * SECOND, "{took:?}");
        Ok(())
    });
}

/// Every instance has a request that stays open and a job that never ends, and so has the schedule. Then, at
/// the worst moment, the other two freeze.
#[test]
#[ignore = "slow"]
fn stop_fits_into_30_seconds_whatever_hangs() {
    for freeze_after in [None, Some(0), Some(9), Some(19), Some(21)] {
        with_fleet(6, async |fleet| {
            let instances = fleet.deploy(3, Settings::THREE).await;
            let schedule = instances[0].services.lease("report").schedule("* * * * * *", "UTC")?;
            schedule.spawn(async |_, _| pending().await);
            for instance in &instances {
                instance.has_open_request.set(true);
                charge_cards(instance, 3600 * SECOND);
            }
            order(fleet, &instances[0], 12).await;
            fleet.world.sleep(2 * SECOND).await;
            let freeze = async {
                let Some(seconds) = freeze_after else { return };
                fleet.world.sleep(seconds * SECOND).await;
                for other in &instances[1..] {
                    fleet.world.apply(&Fault::pause(other.machine.id(), 60 * SECOND)).unwrap();
                }
            };
            let (exits, ()) = join(fleet.terminate_all(&instances, 60 * SECOND), freeze).await;
            assert!(exits[0].is_some_and(|took| took < 29 * SECOND), "{exits:?} with {freeze_after:?}");
            Ok(())
        });
    }
}

/// A node whose `stopping` hook takes this long.
struct SlowStopper(Duration);

#[devts::node("slow-stopper")]
impl Node for SlowStopper {
    async fn stopping(&mut self, cx: &mut Context<Self>) {
        cx.sleep(self.0).await;
    }
}

fn single_process(fleet: &Fleet) -> Process {
    Process::new(()).with_data("data").with_runtime(fleet.new_machine()).with_drain_timeout(2 * SECOND)
}

#[test]
fn nodes_that_hang_share_one_deadline() {
    with_fleet(7, async |fleet| {
        let process = single_process(fleet);
        let healthy = process.join(SlowStopper(SECOND / 4)).await?;
        for _ in 0..4 {
            process.join(SlowStopper(3600 * SECOND)).await?;
        }
        let _job = healthy.start_work(22 * SECOND);
        let signalled_at = fleet.world.now();
        process.stop().await.unwrap_err();
        let took = fleet.world.now() - signalled_at;
        assert!(took < KUBERNETES, "{took:?}");
        Ok(healthy.stopped().await?)
    });
}

/// A node whose state is a text.
struct Text(String);

#[devts::node("text")]
impl Node for Text {
    #[snapshot]
    fn snapshot(&self) -> String {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, text: String) {
        self.0 = text;
    }
}

#[test]
#[ignore = "slow"]
fn large_checkpoint_takes_no_time_from_the_nodes_that_stop_later() {
    with_fleet(10, async |fleet| {
        let machine = fleet.new_machine();
        let process = Process::new(()).with_data("data").with_runtime(machine.clone());
        let last = process.join(SlowStopper(3 * SECOND)).await?;
        let large = process.join(Text(String::new())).data(process.path("text")?).await?;
        machine.disk().set_speed(Some(8 << 20));
        let _job = last.start_work(22 * SECOND);
        let grow = async {
            fleet.world.sleep(22 * SECOND - SECOND / 100).await;
            large.with(|text, _| text.0 = "x".repeat(48 << 20)).await
        };
        let (stopped, grown) = join(process.stop(), grow).await;
        grown?;
        stopped
    });
}

#[test]
fn longer_grace_period_and_stop_timeout_move_the_deadline() {
    with_fleet(8, async |fleet| {
        let process = single_process(fleet);
        let first = process.join(SlowStopper(3 * SECOND)).await?;
        let mut config = devts::Config::default();
        config.stop_timeout = 60 * SECOND;
        process.join(SlowStopper(50 * SECOND)).config(config).await?;
        let _job = first.start_work(60 * SECOND);
        process.stop().await
    });
}

#[test]
fn server_with_open_subscriptions_exits_before_its_timeout() {
    with_fleet(9, async |fleet| {
        let process = single_process(fleet);
        let services = Services::start(&process).await?;
        let responses = join4(
            process.shutdown_signal(),
            Streams::start(&process).await?.subscribe::<u8>("room", None).count(),
            services.subscribe::<u8>("room").count(),
            services.presence("room").follow::<u8>().count(),
        );
        let signalled_at = fleet.world.now();
        process.drain();
        process.run_until(async { _ = responses.await }).await?;
        assert_eq!((fleet.world.now() - signalled_at).as_secs(), 4);
        Ok(())
    });
}

#[test]
fn process_without_a_server_waits_for_no_requests_and_keeps_the_subscriptions_of_its_jobs() {
    with_fleet(10, async |fleet| {
        let process = single_process(fleet);
        let services = Services::start(&process).await?;
        Streams::start(&process).await?;
        let mut prices = services.subscribe::<u8>("prices");
        let guard = services.hub().node().start_work(20 * SECOND);
        let job = async {
            fleet.world.sleep(4 * SECOND).await;
            services.publish("prices", 1_u8).await.unwrap();
            assert!(prices.next().await.is_some());
            drop(guard);
        };
        let signalled_at = fleet.world.now();
        process.drain();
        join(process.run_until(pending::<()>()), job).await.0?;
        assert_eq!((fleet.world.now() - signalled_at).as_secs(), 4);
        Ok(())
    });
}

#[test]
fn open_request_does_not_end_the_subscriptions_of_a_job() {
    with_fleet(11, async |fleet| {
        let process = single_process(fleet);
        let services = Services::start(&process).await?;
        let mut prices = services.subscribe::<u8>("prices");
        let guard = services.store().node().start_work(20 * SECOND);
        let job = async {
            fleet.world.sleep(15 * SECOND).await;
            services.publish("prices", 1_u8).await.unwrap();
            assert!(prices.next().await.is_some());
            drop(guard);
        };
        process.drain();
        join(process.run_until(process.shutdown_signal().then(|()| pending::<()>())), job).await.0
    });
}

#[test]
fn subscriber_beside_the_server_outlasts_an_ordinary_request() {
    with_fleet(12, async |fleet| {
        let process = single_process(fleet);
        let subscriber = pin!(Services::start(&process).await?.subscribe::<u8>("prices").count());
        let server = pin!(process.shutdown_signal().then(|()| fleet.world.sleep(SECOND)));
        process.drain();
        process
            .run_until(async { assert!(matches!(select(server, subscriber).await, Either::Left(_))) })
            .await
    });
}

#[test]
#[ignore = "slow"]
fn instance_that_waits_for_a_crashed_voter_stays_for_the_jobs_of_the_next_to_stop() {
    with_fleet(13, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        charge_cards(&instances[1], 18 * SECOND);
        order(fleet, &instances[0], 4).await;
        fleet.kill(&instances[2]);
        let next = fleet.world.sleep(10 * SECOND).then(|()| fleet.terminate(&instances[1], KUBERNETES));
        join(fleet.terminate(&instances[0], KUBERNETES), next).await;
        assert_eq!(restart(fleet, &instances).await, (4, 4));
        Ok(())
    });
}
