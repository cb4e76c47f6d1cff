//! A state machine that panics if the commands of a client are applied out of order.

use devts::sim::{Run, Shared};
use devts_store::{At, Machine, Store, StoreHandle};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The last number that each client has sent.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Trail(pub BTreeMap<u64, u64>);

impl Machine for Trail {
    const NAME: &'static str = "trail";
    /// A client, and a number that grows with each of its commands.
    type Command = (u64, u64);
    type Reply = ();

    fn apply(&mut self, (client, number): (u64, u64), _: &mut At) {
        let last = self.0.insert(client, number);
        assert!(last < Some(number), "command {number} is applied after command {last:?}");
    }
}

/// Starts a call after each `gap`, without waiting for the earlier ones. Returns how many have succeeded.
pub async fn pipeline(run: &Run<Store<Trail>>, node: usize, calls: u32, gap: Duration) -> usize {
    let Some(trail) = run.node(node).map(StoreHandle::from) else { return 0 };
    let client = run.random();
    let numbers = Shared::<u64>::default();
    let call = async |index| {
        run.sleep(gap * index).await;
        numbers.with(|number| *number += 1);
        trail.apply((client, numbers.get())).await
    };
    join_all((0..calls).map(call)).await.iter().flatten().count()
}
