//! A binary that starts on files with the effect of a command which it does not know.

use devts::Result;
use devts::sim::Machine;
use devts_fixtures::disks::directory;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{Command, Ledger, Release};
use devts_fixtures::{SECOND, logs};
use devts_store::{OnDisk, Store, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

const WARNING: &str = "this binary does not know";

#[derive(Serialize, Deserialize)]
enum First {
    Deposit,
}

#[derive(Serialize, Deserialize)]
enum Second {
    Deposit,
    Refund,
}

/// A later release, which has removed `Refund`.
#[derive(Serialize, Deserialize)]
enum Third {
    Deposit,
    Audit,
}

impl Command for First {}
impl Command for Second {}
impl Command for Third {}

type Handle<C> = StoreHandle<OnDisk<Release<C>>>;

async fn start<C: Command>(host: &Machine) -> Result<Handle<C>> {
    let machine = Release::of(Ledger::open(directory(host, "engine"))?);
    let store = Store::on(directory(host, "store")).disk_machine(machine);
    let node = devts::join("n1:4000,n2:4000,n3:4000", store).expect(3).bind(4000).runtime(host.clone());
    let store: Handle<C> = node.await?.into();
    store.barrier().await?;
    store.node().sleep(5 * SECOND).await;
    Ok(store)
}

async fn restart<Old: Command, New: Command>(old: &Handle<Old>, host: &Machine) -> Result<Handle<New>> {
    old.node().stop().await?;
    start(host).await
}

#[test]
fn binary_warns_once_if_it_is_missing_an_applied_command_that_a_peer_has() {
    with_hosts(1, async |world, hosts| {
        let first = try_join_all(hosts[..3].iter().map(start::<First>)).await?;
        first[0].apply(First::Deposit).await?;
        let mut second: Vec<Handle<Second>> = Vec::new();
        for (old, host) in first.iter().zip(hosts) {
            second.push(restart(old, host).await?);
        }
        assert_eq!(logs::lines(WARNING), [""; 0], "no `Refund` has been applied yet");
        second[0].apply(Second::Refund).await?;
        world.sleep(5 * SECOND).await;

        let rolled_back: Handle<First> = restart(&second[2], &hosts[2]).await?;
        world.sleep(100 * SECOND).await;
        let lines = logs::lines(WARNING);
        assert!(
            matches!(&lines[..], [line] if line.starts_with("WARN") && line.contains("`Refund`")),
            "{lines:?}"
        );
        assert_eq!(rolled_back.apply(First::Deposit).await?, 3);

        // Once no node has the command, further releases are not compared with it.
        restart::<_, First>(&second[0], &hosts[0]).await?;
        restart::<_, First>(&second[1], &hosts[1]).await?;
        logs::capture();
        restart::<_, Third>(&rolled_back, &hosts[2]).await?;
        assert_eq!(logs::lines(WARNING), [""; 0]);
        Ok(())
    });
}
