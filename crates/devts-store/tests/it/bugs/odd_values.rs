//! A command leaves a value in the state that serde cannot write, or cannot read back.

#![expect(clippy::disallowed_types, reason = "a time is only a value here, and no clock is read")]

use devts::sim::{self, World};
use devts::{Process, Result};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, gauge, logs};
use devts_store::{At, InvalidKind, Machine, Store, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Default, Serialize, Deserialize)]
struct Catalogue {
    modified: Option<SystemTime>,
    setting: Option<Option<u8>>,
    writes: u32,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Write(String),
    WriteLater,
    TouchBefore1970,
    SetToNull,
    Forget,
    /// Like `Forget`, and declared as a command that makes room.
    Erase,
}

impl Machine for Catalogue {
    const NAME: &'static str = "catalogue";
    const MAX_BYTES: usize = 1 << 20;
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, command: Command, at: &mut At) {
        match command {
            Command::Write(_) => self.writes += 1,
            Command::WriteLater => at.timers::<Self>().set_after("write", SECOND, &write(0)).unwrap(),
            Command::TouchBefore1970 => self.modified = Some(UNIX_EPOCH - SECOND),
            Command::SetToNull => self.setting = Some(None),
            Command::Forget | Command::Erase => *self = Catalogue { writes: self.writes, ..Self::default() },
        }
    }

    fn makes_room(command: &Command) -> bool {
        matches!(command, Command::Erase)
    }
}

type Instance = (Process, StoreHandle<Catalogue>);

fn write(len: usize) -> Command {
    Command::Write("x".repeat(len))
}

async fn start(host: &sim::Machine) -> Result<Instance> {
    let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(host.clone());
    let store = process.join(Store::on(directory(host, "store")).machine()).bind(4000).expect(3).await?;
    Ok((process, store.into()))
}

/// Applies the odd command, and waits until a compaction has failed.
async fn start_with(world: &World, hosts: &[sim::Machine], odd: Command) -> Result<Vec<Instance>> {
    let instances = try_join_all(hosts[..3].iter().map(start)).await?;
    instances[0].1.apply(odd).await?;
    world.sleep(65 * SECOND).await;
    Ok(instances)
}

async fn assert_reported(instances: &[Instance], is_unstorable: bool) -> Result {
    let mentions = |text: Option<String>| text.is_some_and(|text| text.contains("cannot be stored"));
    for (process, store) in instances {
        process.can_serve()?;
        assert_eq!(mentions(process.ready().err().map(|why| why.to_string())), is_unstorable);
        assert_eq!(mentions(store.local_status().await?.availability.unwrap().problem), is_unstorable);
        assert_eq!(gauge(store.node(), "devts_store_state_unstorable").await, Some(is_unstorable.into()));
    }
    Ok(())
}

#[test]
fn commands_and_timers_continue_and_an_ordinary_deletion_heals_the_store() {
    for (odd, field) in [(Command::TouchBefore1970, "modified"), (Command::SetToNull, "setting")] {
        with_hosts(1, async |world, hosts| {
            let instances = start_with(world, hosts, odd).await?;
            let store = &instances[1].1;
            store.apply(write(1)).await?;
            store.apply(Command::WriteLater).await?;
            world.sleep(3 * SECOND).await;
            assert_eq!(store.read(|catalogue| catalogue.writes).await?, 2);
            assert_reported(&instances, true).await?;
            let warnings = logs::lines("cannot store the state");
            assert!(!warnings.is_empty() && warnings.iter().all(|line| line.contains(field)), "{warnings:?}");

            store.apply(Command::Forget).await?;
            world.sleep(5 * SECOND).await;
            assert_reported(&instances, false).await
        });
    }
}

#[test]
fn commands_end_at_the_limit_of_the_state_except_for_those_that_make_room() {
    with_hosts(2, async |world, hosts| {
        let instances = start_with(world, hosts, Command::TouchBefore1970).await?;
        let store = &instances[0].1;
        for _ in 0..11 {
            store.apply(write(100_000)).await?;
        }
        let refusal = store.apply(write(1)).await.unwrap_err();
        assert_eq!(refusal.invalid_kind(), Some(InvalidKind::ReplicaFault));
        store.apply(Command::Erase).await?;
        store.apply(write(1)).await?;
        assert_eq!(store.read(|catalogue| catalogue.writes).await?, 12);
        Ok(())
    });
}

#[test]
fn graceful_restart_keeps_the_odd_value() {
    with_hosts(3, async |world, hosts| {
        let instances = start_with(world, hosts, Command::SetToNull).await?;
        instances[0].1.apply(write(1)).await?;
        try_join_all(instances.iter().map(|(process, _)| process.stop())).await?;
        let hosts: Vec<_> = hosts[..3].iter().map(|host| power_cycle(world, host)).collect();
        for (_, store) in try_join_all(hosts.iter().map(start)).await? {
            assert_eq!(store.read(|catalogue| (catalogue.setting, catalogue.writes)).await?, (Some(None), 1));
        }
        Ok(())
    });
}
