//! Tests a state machine that depends on a field which it does not serialize, where samples alone can miss
//! that: its state is too large to be encoded for each of them, or is compacted many times between two.

use bytes::Bytes;
use devts::Result;
use devts::rt::Runtime;
use devts_fixtures::store::download;
use devts_fixtures::store::hosts::{start_all, start_in, stop_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_store::{At, Machine, RemoteStore, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

const WARNING: &str = "does not reproduce the running state";

#[derive(Default, Serialize, Deserialize)]
struct Till {
    #[serde(skip)]
    price: u64,
    revenue: u64,
    ballast: Vec<Bytes>,
}

#[derive(Serialize, Deserialize)]
enum Entry {
    SetPrice(u64),
    Sell,
    Grow(Bytes),
    Noise(Bytes),
}

impl Machine for Till {
    const NAME: &'static str = "till";
    type Command = Entry;
    type Reply = ();

    fn apply(&mut self, entry: Entry, _: &mut At) {
        match entry {
            Entry::SetPrice(price) => self.price = price,
            Entry::Sell => self.revenue += self.price,
            Entry::Grow(bytes) => self.ballast.push(bytes),
            Entry::Noise(_) => {}
        }
    }
}

/// Grows the state to 3 MB. That causes a compaction, which loses the price.
async fn prepare(till: &StoreHandle<Till>) -> Result {
    till.apply(Entry::SetPrice(7)).await?;
    for _ in 0..3 {
        till.apply(Entry::Grow(vec![0; 1_000_000].into())).await?;
    }
    till.node().sleep(SECOND).await;
    Ok(())
}

#[test]
#[ignore = "slow"]
fn skipped_field_is_reported_while_the_store_is_busy() {
    with_hosts(1, async |world, hosts| {
        let tills = start_all::<Till>(&hosts[..3]).await?;
        prepare(&tills[0]).await?;
        for _ in 0..13 {
            tills[0].apply(Entry::Sell).await?;
            world.sleep(10 * SECOND).await;
        }
        assert_eq!(logs::count(WARNING), 3);
        stop_all(&tills).await
    });
}

#[test]
fn skipped_field_of_a_small_state_is_reported_although_compactions_follow_its_use() {
    with_hosts(1, async |world, hosts| {
        let tills = start_all::<Till>(&hosts[..3]).await?;
        tills[0].apply(Entry::SetPrice(7)).await?;
        for _ in 0..8 {
            world.sleep(SECOND).await;
            tills[0].apply(Entry::Sell).await?;
            for _ in 0..2 {
                tills[0].apply(Entry::Noise(vec![0; 600_000].into())).await?;
            }
        }
        world.sleep(SECOND).await;
        assert_eq!(logs::count(WARNING), 3);
        stop_all(&tills).await
    });
}

#[test]
#[ignore = "slow"]
fn backup_holds_the_served_state_before_any_sample_has_shown_a_difference() {
    with_hosts(2, async |_, hosts| {
        let tills = start_all::<Till>(&hosts[..3]).await?;
        prepare(&tills[0]).await?;
        tills[0].apply(Entry::Sell).await?;
        assert_eq!(logs::count(WARNING), 0);
        let backup = download(RemoteStore::new(tills[0].node(), tills[1].node().id())).await?;
        stop_all(&tills).await?;

        let file = Runtime::disk(&hosts[0], "new".as_ref())?.open("backup")?;
        file.write_at(0, &backup)?;
        file.sync()?;
        for till in try_join_all(hosts[..3].iter().map(|host| start_in::<Till>(host, "new"))).await? {
            assert_eq!(till.read(|till| till.revenue).await?, 7);
        }
        assert_eq!(logs::count(WARNING), 1);
        Ok(())
    });
}
