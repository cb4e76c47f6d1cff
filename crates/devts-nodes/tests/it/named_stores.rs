//! Tests of stores that are joined under a name.

use devts::Builder;
use devts::rt::Runtime;
use devts::sim::{Machine, World};
use devts_nodes::store::{Store, StoreHandle, status};
use std::time::Duration;

fn store(machine: Machine, directory: &str) -> Builder<Store> {
    let disk = Runtime::disk(&machine, directory.as_ref()).unwrap();
    devts::join("a0:4000", Store::on(disk)).runtime(machine).bind(4000)
}

#[test]
fn stores_with_different_names_have_their_own_voters_and_data() {
    let world = World::new(1);
    let outcome = world.block_on(async {
        let names = ["a", "b"];
        let joins = names.iter().flat_map(|name| (0..3).map(move |number| (name, number)));
        let joins = joins.map(|(name, number)| {
            store(world.machine(&format!("{name}{number}")), "store").name(*name).expect(3).into_future()
        });
        let nodes = futures_util::future::try_join_all(joins).await?;
        world.sleep(Duration::from_secs(10)).await;
        let handle = |node: usize| StoreHandle::from(nodes[node].clone());
        handle(0).put("key", "a").await?;
        assert!(handle(2).get("key").await?.is_some());
        assert!(handle(3).get("key").await?.is_none());

        let statuses: Vec<_> =
            status(&nodes[0]).await.into_iter().map(|(_, status)| status.unwrap()).collect();
        assert!(statuses.len() == 6 && statuses.iter().all(|status| status.voters == 3), "{statuses:?}");
        assert_eq!(statuses.iter().filter(|status| status.leads).count(), 2);
        devts::Result::Ok(())
    });
    outcome.unwrap().unwrap();
}

#[test]
fn store_refuses_the_directory_of_another_name() {
    let world = World::new(1);
    let outcome = world.block_on(async {
        let machine = world.machine("a0");
        store(machine.clone(), "store").name("a").expect(1).await?.stop().await?;
        let error = devts::Error::from(store(machine, "store").name("b").expect(1).await.unwrap_err());
        assert!(format!("{error:?}").contains("raft-store#a"), "{error:?}");
        devts::Result::Ok(())
    });
    outcome.unwrap().unwrap();
}
