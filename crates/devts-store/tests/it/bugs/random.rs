//! Plants a failing command and a replica that differs among random faults. A supervisor restarts the
//! instances, and an operator does only what their errors say.

use super::{Bug, Instance, KINDS, Kind, Setup, UNLUCKY, id_in};
use crate::disk_machine::UNTIL_SYNCED;
use bytes::Bytes;
use devts::Result;
use devts::sim::host::Rng;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::wipe;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::POISON;
use devts_fixtures::store::recovery::{not_running, wait_until_each};
use devts_fixtures::{SECOND, from_seeds, wait_while};
use futures_util::FutureExt;
use futures_util::future::{join_all, select};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;

const HOSTS: usize = 3;

struct Host {
    machine: RefCell<Machine>,
    bug: Cell<Bug>,
    instance: RefCell<Option<Rc<Instance>>>,
    /// The fault that ends the running process.
    crash: RefCell<Option<Fault>>,
    /// How often the operator has removed the state of this replica.
    repairs: Cell<u32>,
}

struct Site<'a> {
    world: &'a World,
    kind: Kind,
    hosts: Vec<Host>,
    skip: RefCell<String>,
    acknowledged: RefCell<Vec<Bytes>>,
}

impl Site<'_> {
    fn instance(&self, index: usize) -> Option<Rc<Instance>> {
        self.hosts[index].instance.borrow().clone()
    }

    async fn supervise(&self, host: &Host) {
        loop {
            let setup = Setup { skip: self.skip.borrow().clone(), ..Setup::new(self.kind, host.bug.get()) };
            let machine = host.machine.borrow().clone();
            let run = async {
                let instance = Rc::new(setup.start(&machine).await?);
                host.instance.replace(Some(instance.clone()));
                Result::Ok(instance.stopped().await?)
            };
            let crash = async {
                wait_while(self.world, SECOND / 4, || host.crash.borrow().is_none()).await;
                Ok(())
            };
            let (outcome, _) = select(pin!(run), pin!(crash)).await.factor_first();
            host.instance.take();
            self.world.apply(&host.crash.take().unwrap_or(Fault::kill(machine.id()))).unwrap();
            self.world.sleep(SECOND).await;
            host.machine.replace(machine.start());
            if let Err(error) = outcome {
                self.act_on(&format!("{error:?}"), host);
            }
        }
    }

    fn act_on(&self, error: &str, host: &Host) {
        if let Some(id) = id_in(error) {
            self.skip.replace(id);
        } else if error.contains("does not start") {
            wipe(&host.machine.borrow(), if self.kind == Kind::Disk { "engine" } else { "store" });
            host.bug.set(Bug::Fails);
            host.repairs.set(host.repairs.get() + 1);
        } else {
            let is_expected = ["one at a time", "A majority serves"].iter().any(|text| error.contains(text));
            assert!(is_expected, "{error}");
        }
    }

    async fn write(&self, mut rng: Rng) {
        for number in 0..u64::MAX {
            let entry = Bytes::from(format!("entry {number}"));
            if let Some(instance) = self.instance(rng.below(HOSTS as u64) as usize)
                && self.within(5, instance.add(entry.clone())).await == Some(Ok(()))
            {
                self.acknowledged.borrow_mut().push(entry);
            }
            self.world.sleep(SECOND / 100 * rng.below(200) as u32).await;
        }
    }

    /// The calls of a process that is killed never return.
    async fn within<T>(&self, seconds: u32, call: impl Future<Output = T>) -> Option<T> {
        select(pin!(call.map(Some)), self.world.sleep(seconds * SECOND).map(|()| None)).await.factor_first().0
    }

    async fn inject_fault(&self, rng: &mut Rng) {
        let host = &self.hosts[rng.below(HOSTS as u64) as usize];
        let id = host.machine.borrow().id();
        let duration = SECOND / 10 * rng.below(60) as u32;
        match rng.below(4) {
            0 => _ = host.crash.replace(Some(Fault::kill(id))),
            1 => _ = host.crash.replace(Some(Fault::power_off(id))),
            2 => _ = self.world.apply(&Fault::pause(id, duration)), // fails while the host is down
            _ => self.world.apply(&Fault::isolate(id, HOSTS)).unwrap(),
        }
        self.world.sleep(duration).await;
        self.world.apply(&Fault::Heal).unwrap();
    }

    /// Waits until an instance can read, and returns it with its entries.
    async fn wait_for(&self, index: usize) -> (Rc<Instance>, Vec<Bytes>) {
        loop {
            if let Some(instance) = self.instance(index)
                && let Some(Ok(entries)) = self.within(5, instance.read()).await
            {
                return (instance, entries);
            }
            self.world.sleep(SECOND).await;
        }
    }

    /// Makes the first replica differ, and waits until it has been repaired.
    async fn plant_difference(&self, rng: &mut Rng) {
        let (instance, _) = self.wait_for(0).await;
        instance.add(UNLUCKY).await.unwrap();
        if self.kind == Kind::Disk {
            instance.edit_by_hand();
            instance.add("synced with the edit").await.unwrap();
            self.world.sleep(UNTIL_SYNCED).await;
        }
        for _ in 0..3 {
            self.inject_fault(rng).await;
        }
        wait_while(self.world, SECOND, || self.hosts[0].repairs.get() == 0).await;
        self.wait_for(0).await;
    }

    async fn plant_failing_command(&self, rng: &mut Rng) {
        self.inject_fault(rng).await;
        let (instance, _) = self.wait_for(rng.below(HOSTS as u64) as usize).await;
        self.within(5, instance.add(POISON)).await;
        for _ in 0..4 {
            self.inject_fault(rng).await;
        }
    }

    async fn must_recover(&self) -> Result {
        let probe = async |index| {
            let instance = self.instance(index).ok_or_else(not_running)?;
            self.within(15, instance.write_and_read(index)).await.ok_or_else(not_running)?
        };
        wait_until_each(self.world, HOSTS, probe).await
    }

    async fn check(&self) {
        let acknowledged = self.acknowledged.borrow().clone();
        for index in 0..HOSTS {
            let (_, entries) = self.wait_for(index).await;
            let count = |entry: &[u8]| entries.iter().filter(|other| **other == entry).count();
            assert!(acknowledged.iter().all(|entry| count(entry) == 1), "{entries:?}");
            assert_eq!([POISON, UNLUCKY, "other"].map(|entry| count(entry.as_bytes())), [0, 1, 0]);
            assert!(!entries[0].starts_with(b"edited"));
        }
        assert_eq!(Vec::from_iter(self.hosts.iter().map(|host| host.repairs.get())), [1, 0, 0]);
    }
}

#[test]
#[ignore = "slow"]
fn planted_bugs_cost_only_the_failing_command_and_stop_only_the_replica_that_differs() {
    from_seeds("cargo test -p devts-store --test it bugs::random::", |seed| {
        for kind in KINDS {
            with_hosts(seed, async |world, machines| {
                let new_host = |(machine, bug): (&Machine, Bug)| Host {
                    machine: machine.clone().into(),
                    bug: bug.into(),
                    instance: None.into(),
                    crash: None.into(),
                    repairs: 0.into(),
                };
                let hosts =
                    machines.iter().zip([Bug::Differs, Bug::Fails, Bug::Fails]).map(new_host).collect();
                let site =
                    Site { world, kind, hosts, skip: Default::default(), acknowledged: Default::default() };
                let mut rng = Rng::new(seed);
                let supervisors = join_all(site.hosts.iter().map(|host| site.supervise(host)));
                let writer = site.write(rng.fork());
                let scenario = async {
                    site.plant_difference(&mut rng).await;
                    site.plant_failing_command(&mut rng).await;
                    site.must_recover().await.unwrap();
                    site.check().await;
                };
                select(pin!(scenario), select(supervisors, pin!(writer))).await;
                Ok(())
            });
        }
    });
}
