//! Tests of the job queue while one instance knows only the commands of the last release.

use crate::logs;
use devts::Result;
use devts::rt::Runtime;
use devts::sim::{Shared, block_on};
use devts_nodes::queue::{Command, Queues, QueuesHandle, Reply, Retry};
use devts_nodes::store::{At, Machine, Store, StoreHandle};
use futures_util::future::try_join3;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct OldQueues(Queues);

#[derive(Serialize, Deserialize)]
#[serde(try_from = "AnyCommand")]
struct OldCommand(Command);

/// Hides the schema of the command. Nodes with equal schemas do not ask each other which commands they know.
#[derive(Deserialize)]
#[serde(untagged)]
enum AnyCommand {
    Known(Command),
}

impl TryFrom<AnyCommand> for OldCommand {
    type Error = &'static str;

    fn try_from(AnyCommand::Known(command): AnyCommand) -> std::result::Result<OldCommand, &'static str> {
        let text = format!("{command:?}");
        let is_new = ["PushAll", "LimitedExchange", "RemoveDead", "Raise", "Postponed"]
            .iter()
            .any(|name| text.contains(name));
        if is_new { Err("unknown variant") } else { Ok(OldCommand(command)) }
    }
}

impl Machine for OldQueues {
    const NAME: &'static str = Queues::NAME;
    type Command = OldCommand;
    type Reply = Reply;

    fn apply(&mut self, OldCommand(command): OldCommand, at: &mut At) -> Reply {
        self.0.apply(command, at)
    }
}

async fn start<M: Machine>(runtime: &Arc<dyn Runtime>, at: u16) -> Result<StoreHandle<M>> {
    let disk = runtime.disk(Path::new(&format!("store-{at}")))?;
    let seeds = "127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003";
    let node = devts::join(seeds, Store::on(disk).machine::<M>()).expect(3).bind(4000 + at);
    Ok(StoreHandle::from(node.runtime(runtime.clone()).await?))
}

/// Runs `test` with the queues of a new instance, and the pending upgrade of the only old instance.
fn in_mixed_cluster(test: impl AsyncFnOnce(QueuesHandle, Upgrade) -> Result) {
    block_on(1, async |runtime| {
        logs::capture();
        let nodes = try_join3(start::<Queues>(&runtime, 1), start::<Queues>(&runtime, 2), start(&runtime, 3));
        let (new, _other, old) = nodes.await?;
        test(new.into(), Upgrade { runtime, old }).await
    })
    .unwrap();
}

struct Upgrade {
    runtime: Arc<dyn Runtime>,
    old: StoreHandle<OldQueues>,
}

impl Upgrade {
    async fn finish(self) -> Result<StoreHandle<Queues>> {
        self.old.node().stop().await?;
        start(&self.runtime, 3).await
    }
}

#[test]
fn new_calls_work_during_the_upgrade() {
    in_mixed_cluster(async |queues, _upgrade| {
        let node = queues.store().node().clone();
        let queue = queues.queue::<u64>("jobs").cluster_concurrency(2).concurrency_per_key(1);
        assert_eq!(queue.push_all(0..3).concurrency_key(|_| "tenant".into()).await?.queued, 3);
        queue.push(3).delay(3600 * SECOND).replace_key("article").await?;
        queue.push(4).replace_key("article").await?;
        let started = Shared::<Vec<u64>>::default();
        let recorded = started.clone();
        let host = node.clone();
        queue.workers(8, async move |job| {
            recorded.with(|started| started.push(job));
            host.sleep(2 * SECOND).await;
        });
        node.sleep(SECOND).await;
        assert_eq!(started.get().len(), 2);
        node.sleep(2 * SECOND).await;
        assert!(!queue.push(5).replace_key("article").await?.is_duplicate);
        node.sleep(5 * SECOND).await;
        started.with(|started| started.sort_unstable());
        assert_eq!((started.get(), queue.stats().await?.unfinished()), (vec![0, 1, 2, 4, 5], 0));
        assert_eq!(logs::count("This ends with the upgrade"), 2);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn fan_out_and_removal_of_dead_letters_wait_for_the_end_of_the_upgrade() {
    in_mixed_cluster(async |queues, upgrade| {
        let node = queues.store().node().clone();
        let mails = queues.queue::<u64>("mail").max_attempts(1).dead_capacity(1);
        mails.workers(1, async |job| if job < 2 { Err("410 Gone") } else { Ok(()) });
        mails.push_all(0..2).await?;
        let newsletters = queues.queue::<()>("newsletters").backoff(SECOND, SECOND);
        let readers = mails.clone();
        newsletters.workers(1, async move |()| readers.push_all(2..5).await);
        newsletters.push(()).await?;
        node.sleep(7 * SECOND).await;
        let stats = mails.stats().await?;
        assert_eq!((stats.completed, stats.dead), (0, 2));

        let _upgraded = upgrade.finish().await?;
        node.sleep(10 * SECOND).await;
        let stats = mails.stats().await?;
        assert_eq!((stats.completed, stats.dead), (3, 1));
        Ok(())
    });
}

#[test]
fn postponement_during_the_upgrade_uses_no_attempt_and_explains_its_failure_count() {
    in_mixed_cluster(async |queues, _upgrade| {
        let queue = queues.queue::<()>("jobs").max_attempts(1);
        queue.workers(1, async |()| Err::<(), _>(Retry::after(2 * SECOND)));
        queue.push(()).await?;
        queues.store().node().sleep(3 * SECOND).await;
        let stats = queue.stats().await?;
        assert_eq!((stats.delayed, stats.dead, stats.failures), (1, 0, 2));
        assert_eq!(logs::count("count each postponement as a failure"), 1);
        Ok(())
    });
}
