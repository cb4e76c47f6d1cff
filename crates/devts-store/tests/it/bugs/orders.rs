//! Replicas that differ only in the order of a map.

#![expect(clippy::disallowed_types, reason = "the order of a `HashMap` is the bug under test")]

use devts_fixtures::store::hosts::{start_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_store::{At, Machine};
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

#[derive(Default, Serialize, Deserialize)]
struct WaitingList(IndexMap<u32, u32>);

#[derive(Serialize, Deserialize)]
enum Import {
    Sorted(BTreeMap<u32, u32>),
    Unsorted(HashMap<u32, u32>),
}

impl Machine for WaitingList {
    const NAME: &'static str = "waiting";
    type Command = Import;
    type Reply = ();

    fn apply(&mut self, import: Import, _: &mut At) {
        match import {
            Import::Sorted(customers) => self.0.extend(customers),
            Import::Unsorted(customers) => self.0.extend(customers),
        }
    }
}

#[test]
fn different_order_of_a_map_that_keeps_it_is_logged_and_stops_nothing() {
    let customers = || (0..50).map(|customer| (customer, 1));
    for (import, differs) in
        [(Import::Sorted(customers().collect()), false), (Import::Unsorted(customers().collect()), true)]
    {
        with_hosts(1, async |world, hosts| {
            let stores = start_all::<WaitingList>(&hosts[..3]).await?;
            stores[0].apply(import).await?;
            world.sleep(140 * SECOND).await;
            assert_eq!(logs::contain("order of a map"), differs);
            for store in &stores {
                assert_eq!(store.read(|list| list.0.len()).await?, 50);
            }
            Ok(())
        });
    }
}
