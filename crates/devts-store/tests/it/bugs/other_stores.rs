//! A store that cannot apply a command, in a process that has another store.

use super::{Bug, List, fail_in, id_in};
use bytes::Bytes;
use devts::sim::{self, World};
use devts::{Error, Process, Result};
use devts_fixtures::disks::directory;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{Ledger, POISON};
use devts_fixtures::{SECOND, logs, timeout};
use devts_store::{InvalidKind, Machine, OnDisk, Store, StoreError, StoreHandle};
use futures_util::future::{join, join_all};
use std::future::pending;

type Correct = List<{ Bug::None as u8 }>;
type Failing = List<{ Bug::Fails as u8 }>;

/// How an instance creates the store under test.
type NewStore<M> = fn(&sim::Machine) -> Result<Store<M>>;

fn in_memory<M: Machine>(host: &sim::Machine) -> Result<Store<M>> {
    Ok(Store::on(directory(host, "first")).machine())
}

fn failing_on_disk(host: &sim::Machine) -> Result<Store<OnDisk<Ledger>>> {
    let ledger = Ledger::open(directory(host, "engine"))?;
    fail_in(&ledger.hook, POISON, || Err(Error::msg("planted bug")));
    Ok(Store::on(directory(host, "first")).disk_machine(ledger))
}

struct Instance<M: Machine> {
    process: Process,
    first: StoreHandle<M>,
    second: StoreHandle,
}

async fn start<M: Machine>(host: &sim::Machine, new: NewStore<M>, skip: &str) -> Result<Instance<M>> {
    let bind = format!("{}:4000", host.ip());
    let seeds = ("DEVTS_SEEDS", "n1:4000,n2:4000,n3:4000");
    let variables = [seeds, ("DEVTS_EXPECT", "3"), ("DEVTS_BIND", &bind), ("DEVTS_SKIP", skip)];
    let process = Process::from_vars(variables)?.with_runtime(host.clone());
    let first = process.join(new(host)?).await?.into();
    let second = process.join(Store::on(directory(host, "second"))).await?.into();
    Ok(Instance { process, first, second })
}

/// Restarts a process until one has run for 15 s. Also returns how often it has exited.
async fn supervise<M: Machine>(
    world: &World,
    host: &sim::Machine,
    new: NewStore<M>,
    mut running: Option<Instance<M>>,
) -> (Instance<M>, u32) {
    for exits in 0..6 {
        let started = match running.take() {
            Some(instance) => Ok(instance),
            None => start(host, new, "").await,
        };
        if let Ok(instance) = started
            && timeout(world, 15 * SECOND, instance.process.run_until(pending::<()>())).await.is_none()
        {
            return (instance, exits);
        }
        world.sleep(SECOND).await;
    }
    panic!("the process exits at every start");
}

fn is_down<T>(result: std::result::Result<T, StoreError>) -> bool {
    result.err().and_then(|error| error.invalid_kind()) == Some(InvalidKind::ReplicaFault)
}

async fn start_three<M: Machine>(hosts: &[sim::Machine], new: NewStore<M>) -> Result<Vec<Instance<M>>> {
    join_all(hosts[..3].iter().map(|host| start(host, new, ""))).await.into_iter().collect()
}

fn check_that_only_the_failing_store_stays_down<M: Machine<Command = Bytes>>(new: NewStore<M>) {
    with_hosts(1, async |world, hosts| {
        let instances = start_three(hosts, new).await?;
        let first = instances[0].first.clone();
        first.apply("before".into()).await?;
        world.sleep(SECOND).await;
        let supervisors = hosts.iter().zip(instances).map(|(host, it)| supervise(world, host, new, Some(it)));
        let (supervised, _) = join(join_all(supervisors), first.apply(POISON.into())).await;
        world.take_panics();

        for (instance, _) in &supervised {
            instance.second.put("key", "value").await?;
            instance.process.can_serve()?;
        }
        // A replica that does not know of the commit survives, without a quorum.
        let is_named =
            |process: &Process| process.ready().unwrap_err().to_string().contains("cannot apply command");
        let (down, survivors): (Vec<_>, Vec<_>) =
            supervised.iter().map(|(instance, _)| instance).partition(|instance| is_named(&instance.process));
        assert!(down.len() >= 2);
        for Instance { first, .. } in &down {
            assert!(is_down(first.apply("after".into()).await) && is_down(first.get("key").await));
            assert!(is_down(first.put("key", "value").await));
            let problem = first.local_status().await?.replica.unwrap().problem.unwrap();
            assert!(problem.contains("cannot apply command"), "{problem}");
        }

        let skip = id_in(&logs::lines("stays down")[0]).unwrap();
        for instance in down {
            assert!(instance.process.stop().await.unwrap_err().to_string().contains("planted bug"));
        }
        join_all(survivors.iter().map(|instance| instance.process.stop())).await;
        let instances = join_all(hosts[..3].iter().map(|host| start(host, new, &skip))).await;
        for instance in instances {
            instance?.first.apply("after".into()).await?;
        }
        Ok(())
    });
}

#[test]
fn machine_that_fails_again_stays_down_beside_a_working_store() {
    check_that_only_the_failing_store_stays_down(in_memory::<Failing>);
}

#[test]
fn disk_machine_that_fails_again_stays_down_beside_a_working_store() {
    check_that_only_the_failing_store_stays_down(failing_on_disk);
}

#[test]
fn instance_whose_peers_serve_the_store_leaves_the_load_balancer() {
    with_hosts(2, async |world, hosts| {
        let correct = join_all(hosts[..2].iter().map(|host| start(host, in_memory::<Correct>, "")));
        let (correct, failing) = join(correct, start(&hosts[2], in_memory::<Failing>, "")).await;
        let correct = correct.into_iter().collect::<Result<Vec<_>>>()?;
        correct[0].first.apply("before".into()).await?;
        world.sleep(SECOND).await;
        correct[0].first.apply(POISON.into()).await?;
        let (instance, exits) = supervise(world, &hosts[2], in_memory::<Failing>, Some(failing?)).await;
        world.take_panics();

        assert_eq!(exits, 1);
        assert!(instance.process.can_serve().unwrap_err().to_string().contains("cannot apply command"));
        assert!(is_down(instance.first.read_local(|list| list.0.len()).await));
        instance.second.put("key", "value").await?;
        correct[1].first.apply("after".into()).await?;
        let availability = correct[1].first.local_status().await?.availability.unwrap();
        assert_eq!(availability.failures_tolerated, 0);
        Ok(())
    });
}

#[test]
fn process_exits_once_its_other_store_has_been_removed() {
    with_hosts(3, async |world, hosts| {
        let instances = start_three(hosts, in_memory::<Correct>).await?;
        instances[0].first.apply(POISON.into()).await?;
        world.sleep(2 * SECOND).await;
        let mut host = hosts[2].clone();
        for stays_down in [false, true] {
            world.apply(&sim::Fault::kill(host.id()))?;
            host = host.start();
            let process = Process::new("n1:4000").with_runtime(host.clone());
            let joined = process.join(in_memory::<Failing>(&host)?).bind(4000).expect(3).await;
            assert_eq!(joined.is_ok(), stays_down);
            if stays_down {
                let error = process.run_until(pending::<()>()).await.unwrap_err();
                assert!(error.to_string().contains("planted bug"), "{error}");
            }
        }
        world.take_panics();
        Ok(())
    });
}
