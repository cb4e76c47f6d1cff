//! An effect that follows each command at least once, even across crashes.

use devts::Result;
use devts_store::{At, Machine, StoreHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Default, Serialize, Deserialize)]
struct Shop {
    orders: u64,
    /// The customers who still need a confirmation, by the index of their order.
    outbox: BTreeMap<u64, String>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Order { customer: String },
    Confirmed { id: u64 },
}

impl Machine for Shop {
    const NAME: &'static str = "shop";
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, command: Command, at: &mut At) {
        match command {
            Command::Order { customer } => {
                self.orders += 1;
                self.outbox.insert(at.index(), customer);
            }
            Command::Confirmed { id } => _ = self.outbox.remove(&id),
        }
    }

    // Otherwise a full state could never empty its outbox.
    fn makes_room(command: &Command) -> bool {
        matches!(command, Command::Confirmed { .. })
    }
}

/// Every instance runs this under one lease, which starts it again after an error. A crash can repeat a
/// mail, so `send` gets an id by which the receiver can recognize that.
async fn relay<F: Future<Output = Result>>(
    shop: StoreHandle<Shop>,
    send: impl Fn(u64, String) -> F,
) -> Result {
    let mut oldest = shop.observe(|shop| shop.outbox.keys().next().copied()).await?;
    while oldest.next().await.is_some() {
        let first = |shop: &Shop| shop.outbox.first_key_value().map(|(id, customer)| (*id, customer.clone()));
        if let Some((id, customer)) = shop.read(first).await? {
            send(id, customer).await?;
            shop.apply(Command::Confirmed { id }).await?;
        }
    }
    Ok(())
}

mod tests {
    use super::*;
    use crate::cluster::{SECOND, simulate, start};
    use devts::sim::{Fault, Shared};
    use futures_util::FutureExt;

    #[test]
    fn every_order_is_confirmed_although_the_relay_is_killed() -> Result {
        simulate(async |world, hosts| {
            let shops = start(hosts, |store, _| store.machine::<Shop>()).await?;
            let sent = Shared::<BTreeMap<u64, String>>::default();
            for shop in &shops {
                let store = shop.clone();
                let sent = sent.clone();
                let node = shop.node().clone();
                let send = move |id, customer| {
                    sent.with(|sent| sent.insert(id, customer));
                    let node = node.clone();
                    async move { node.sleep(SECOND).map(Ok).await }
                };
                shop.lease("relay").spawn(async move |_lease| relay(store, send).await);
                world.sleep(SECOND).await; // so the first instance holds the lease
            }
            for customer in 0..10 {
                shops[1].apply(Command::Order { customer: customer.to_string() }).await?;
            }
            world.sleep(3 * SECOND).await;
            world.apply(&Fault::kill(hosts[0].id()))?;
            assert!(sent.get().len() < 10);
            world.sleep(60 * SECOND).await;
            assert!(sent.get().into_values().eq((0..10).map(|customer| customer.to_string())));
            assert_eq!(shops[1].read(|shop| (shop.orders, shop.outbox.len())).await?, (10, 0));
            Ok(())
        })
    }
}
