//! Tests that the backups and restores of maps and of users' nodes continue after their link was cut.

use devts::sim::{Fault, Machine, World};
use devts::{Config, Node, NodeHandle, Result};
use devts_fixtures::nodes::Operator;
use devts_fixtures::timeout;
use devts_nodes::backup::Backups;
use devts_nodes::{Kv, KvHandle};
use std::pin::pin;
use std::time::Duration;

const LATENCY: Duration = Duration::from_millis(50);
/// Long enough for both ends to declare each other failed.
const OUTAGE: Duration = Duration::from_secs(12);

/// Counts its restores, so that a repeated install shows.
struct Text {
    text: String,
    restores: u32,
}

#[devts::node("text")]
impl Node for Text {
    #[snapshot]
    fn snapshot(&self) -> String {
        self.text.clone()
    }

    #[restore]
    fn restore(&mut self, text: String) {
        self.text = text;
        self.restores += 1;
    }
}

/// A server and the machine of an operator.
struct Link {
    world: World,
    server: Machine,
    operator: Machine,
    /// How long after the start of each operation the link is cut.
    cut_after: Duration,
}

impl Link {
    /// Cuts the link at each request and each response in turn, until `test` returns that it saw no cut.
    fn cut_at_every_message(test: impl AsyncFn(&Link) -> Result<bool>) {
        for messages in 0.. {
            let world = World::new(1);
            let server = world.machine("n1");
            let operator = world.machine("n2");
            let link = Link { world, server, operator, cut_after: LATENCY / 2 + LATENCY * messages };
            let was_cut = link.world.block_on(test(&link)).unwrap();
            if !was_cut.unwrap_or_else(|error| panic!("cut after {messages} messages: {error:?}")) {
                return assert!(messages > 4, "the operations have only {messages} messages");
            }
        }
    }

    async fn connect(&self) -> Result<NodeHandle<Operator>> {
        Ok(devts::join("n1:4000", Operator).guest().bind(4000).runtime(self.operator.clone()).await?)
    }

    /// Returns the result of `work`, and whether it lasted until the cut.
    async fn cut_during<T>(&self, work: impl Future<Output = T>) -> Result<(T, bool)> {
        let from = || self.operator.id().into();
        let to = || self.server.id().into();
        self.world.apply(&Fault::slow(self.operator.id(), self.server.id(), LATENCY))?;
        let mut work = pin!(work);
        if let Some(result) = timeout(&self.world, self.cut_after, &mut work).await {
            return Ok((result, false));
        }
        self.world.apply(&Fault::Cut { from: from(), to: to(), both: true })?;
        self.world.apply(&Fault::Reset { from: from(), to: to() })?;
        let result = timeout(&self.world, OUTAGE, &mut work).await;
        self.world.apply(&Fault::Heal)?;
        match result {
            Some(result) => Ok((result, true)),
            None => Ok((work.await, true)),
        }
    }
}

#[test]
#[ignore = "slow"]
fn backup_and_restore_of_a_map_continue_after_a_cut_at_any_message() {
    Link::cut_at_every_message(async |link| {
        let node = devts::join((), Kv::default()).bind(4000).runtime(link.server.clone()).await?;
        let kv = KvHandle::from(node);
        let keys = ["a", "b", "c"];
        let value = "v".repeat(600 << 10);
        for key in keys {
            kv.put(key, value.clone()).await?;
        }
        let operator = link.connect().await?;
        let (backup, was_backup_cut) = link.cut_during(Backups::new(&operator).take()).await?;
        operator.stop().await?;
        for key in keys {
            kv.put(key, "later").await?;
        }
        let operator = link.connect().await?;
        let (restored, was_restore_cut) = link.cut_during(Backups::new(&operator).replace(&backup?)).await?;
        assert_eq!(restored?.keys, 3);
        for key in keys {
            assert!(kv.get(key).await?.unwrap() == value);
        }
        Ok(was_backup_cut || was_restore_cut)
    });
}

#[test]
#[ignore = "slow"]
fn backup_and_restore_of_a_users_node_continue_after_a_cut_at_any_message() {
    Link::cut_at_every_message(async |link| {
        let text: String = (0..1200).map(|number| number.to_string()).collect();
        let mut config = Config::default();
        config.engine.max_message = 4096; // the state takes two pieces
        let node = devts::join((), Text { text: text.clone(), restores: 0 }).config(config);
        let node = node.data("text").bind(4000).runtime(link.server.clone()).await?;
        let operator = link.connect().await?;
        let (backup, was_backup_cut) = link.cut_during(Backups::new(&operator).take()).await?;
        operator.stop().await?;
        node.with(|node, _| node.text.clear()).await?;
        let operator = link.connect().await?;
        let (restored, was_restore_cut) = link.cut_during(Backups::new(&operator).replace(&backup?)).await?;
        restored?;
        assert!(node.with(|node, _| (node.text.clone(), node.restores)).await? == (text, 1));
        Ok(was_backup_cut || was_restore_cut)
    });
}
