//! A node stops working on the calls of a client that no longer waits for them.

use crate::disk_machine::Instance;
use crate::overload::{disk_machine, remote};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::with_hosts;
use futures_util::future::join_all;

#[test]
fn waiting_commands_of_a_client_that_has_left_are_not_applied() {
    with_hosts(1, async |world, hosts| {
        let nodes: Vec<Instance> = disk_machine::start(world, &hosts[..3]).await?;
        nodes.iter().zip(hosts).for_each(|(node, host)| node.set_cost(host, 200));
        let client = remote::connect(&hosts[3]).await?.within(600 * SECOND);
        remote::add_costly(&client).await;
        let import = join_all((0..200).map(|_| remote::add_costly(&client)));
        assert!(nodes[0].store.node().with_timeout(SECOND, import).await.is_err());
        drop(client);
        world.sleep(60 * SECOND).await;
        let applied = nodes[0].read().await?.len();
        assert!(applied < 50, "{applied}");
        Ok(())
    });
}
