//! Tests compactions from `Machine::cheap_copy`: what they save, and that they find the same mistakes.

use bytes::Bytes;
use devts::Result;
use devts::sim::{self, World};
use devts_fixtures::store::hosts::{kill_all, start, start_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_store::{At, Machine, StoreHandle};
use futures_util::future::{Either, select, try_join3};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::pin::pin;

const NOT_REPRODUCED: &str = "does not reproduce the running state";
const DISTRUSTED: &str = "`cheap_copy` of `till` differs from a replay";

thread_local! {
    /// How often the nodes of this thread's simulation have applied a sale.
    static SALES: Cell<u32> = const { Cell::new(0) };
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Till<const PRICE: u64 = 1, const COPIES_REVENUE: bool = true> {
    #[serde(skip)]
    surcharge: u64,
    revenue: u64,
    ballast: Bytes,
}

#[derive(Serialize, Deserialize)]
enum Entry {
    Sell,
    SetSurcharge(u64),
    SetBallast(Bytes),
}

impl<const PRICE: u64, const COPIES_REVENUE: bool> Machine for Till<PRICE, COPIES_REVENUE> {
    const NAME: &'static str = "till";
    const MAX_COMMAND_BYTES: usize = 8 << 20;
    type Command = Entry;
    type Reply = ();

    fn apply(&mut self, entry: Entry, _: &mut At) {
        match entry {
            Entry::Sell => {
                SALES.set(SALES.get() + 1);
                self.revenue += PRICE + self.surcharge;
            }
            Entry::SetSurcharge(surcharge) => self.surcharge = surcharge,
            Entry::SetBallast(ballast) => self.ballast = ballast,
        }
    }

    fn cheap_copy(&self) -> Option<Self> {
        Some(Till { revenue: if COPIES_REVENUE { self.revenue } else { 0 }, ..self.clone() })
    }
}

/// Causes a compaction, for which the state is too large to be encoded in a turn.
async fn compact<M: Machine<Command = Entry>>(till: &StoreHandle<M>) -> Result {
    for _ in 0..3 {
        till.apply(Entry::SetBallast(vec![0; 400_000].into())).await?;
    }
    till.node().sleep(SECOND / 2).await;
    Ok(())
}

async fn sell_and_compact<M: Machine<Command = Entry>>(till: &StoreHandle<M>, times: u32) -> Result {
    for _ in 0..times {
        till.apply(Entry::Sell).await?;
        compact(till).await?;
    }
    Ok(())
}

async fn crash_and_restart<M: Machine>(world: &World, hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<M>>> {
    kill_all(world, hosts)?;
    start_all(&Vec::from_iter(hosts.iter().map(sim::Machine::start))).await
}

#[test]
fn most_commands_are_applied_only_once_and_survive_a_crash() {
    with_hosts(1, async |world, hosts| {
        let tills = start_all::<Till>(&hosts[..3]).await?;
        sell_and_compact(&tills[0], 12).await?;
        let replayed = SALES.get() - 3 * 12;
        assert!((3..=3 * 4).contains(&replayed), "{replayed} sales were replayed");
        for till in crash_and_restart::<Till>(world, &hosts[..3]).await? {
            assert_eq!(till.read(|till| till.revenue).await?, 12);
        }
        assert_eq!(logs::count(NOT_REPRODUCED), 0);
        Ok(())
    });
}

#[test]
fn incomplete_copy_is_reported_and_never_stored() {
    type Forgetful = Till<1, false>;
    with_hosts(2, async |world, hosts| {
        let tills = start_all::<Forgetful>(&hosts[..3]).await?;
        sell_and_compact(&tills[0], 6).await?;
        assert_eq!(logs::count(DISTRUSTED), 3);
        for till in crash_and_restart::<Forgetful>(world, &hosts[..3]).await? {
            assert_eq!(till.read(|till| till.revenue).await?, 6);
        }
        Ok(())
    });
}

/// The field still has its default when the first copy is checked.
#[test]
fn copy_that_omits_a_later_field_is_repaired_by_a_sample() {
    type Forgetful = Till<1, false>;
    with_hosts(5, async |world, hosts| {
        let tills = start_all::<Forgetful>(&hosts[..3]).await?;
        compact(&tills[0]).await?;
        sell_and_compact(&tills[0], 2).await?;
        world.sleep(70 * SECOND).await;
        assert_eq!(logs::count(NOT_REPRODUCED), 3);
        sell_and_compact(&tills[0], 6).await?;
        for till in crash_and_restart::<Forgetful>(world, &hosts[..3]).await? {
            assert_eq!(till.read(|till| till.revenue).await?, 8);
        }
        Ok(())
    });
}

#[test]
fn skipped_field_is_reported_after_copies_have_been_trusted() {
    with_hosts(3, async |_, hosts| {
        let tills = start_all::<Till>(&hosts[..3]).await?;
        sell_and_compact(&tills[0], 2).await?;
        assert_eq!(logs::count(NOT_REPRODUCED), 0);
        tills[0].apply(Entry::SetSurcharge(7)).await?;
        sell_and_compact(&tills[0], 9).await?;
        assert_eq!(logs::count(NOT_REPRODUCED), 3);
        Ok(())
    });
}

/// The state is too large for a turn to encode it for each sample, and a replay alone stops no node.
#[test]
fn replica_whose_copy_differs_from_the_majority_stops() {
    with_hosts(4, async |world, hosts| {
        let (first, _second, wrong) =
            try_join3(start::<Till>(&hosts[0]), start::<Till>(&hosts[1]), start::<Till<2>>(&hosts[2]))
                .await?;
        first.apply(Entry::SetBallast(vec![0; 7 << 20].into())).await?;
        first.apply(Entry::Sell).await?;
        let keep_busy = first.node().with_timeout(70 * SECOND, async {
            loop {
                world.sleep(5 * SECOND).await;
                _ = first.apply(Entry::SetSurcharge(0)).await;
            }
        });
        let Either::Left((Err(error), _)) = select(pin!(wrong.node().stopped()), pin!(keep_busy)).await
        else {
            panic!("the replica has not stopped after one sample");
        };
        assert!(format!("{error:#}").contains("different states of `till`"), "{error:#}");
        Ok(())
    });
}
