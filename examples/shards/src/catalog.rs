//! `Catalog`: the names of the shards that have been created, on the disk of every instance.
//!
//! It is also the first node of each process, which must have the same kind on all instances.

use devts::{Error, Event, Node, NodeHandle, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("shards.created")]
struct Created(String);

#[derive(Default)]
pub(crate) struct Catalog(BTreeSet<String>);

#[devts::node("catalog")]
impl Node for Catalog {
    #[on]
    fn add(&mut self, Created(name): Created) {
        self.0.insert(name);
    }

    #[snapshot]
    fn snapshot(&self) -> BTreeSet<String> {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, names: BTreeSet<String>) {
        self.0 = names;
    }

    #[merge]
    fn merge(&mut self, names: BTreeSet<String>) {
        self.0.extend(names);
    }
}

/// Records that a shard exists, unless that is known.
pub(crate) async fn record(catalog: &NodeHandle<Catalog>, name: &str) -> Result {
    let wanted = name.to_owned();
    if !catalog.with(move |catalog, _| catalog.0.contains(&wanted)).await? {
        catalog.emit(Created(name.into())).include_self().await?;
    }
    Ok(())
}

/// Before the first shard exists, only the counts that the instances publish can reveal a wrong one.
pub(crate) fn check_count_of_peers(catalog: &NodeHandle<Catalog>, count: usize) -> Result {
    for peer in catalog.view().iter().filter(|member| member.kind == Catalog::kind()) {
        let other: usize = peer.info()?;
        if other != count {
            return Err(Error::msg(format!("SHARD_COUNT is {count} here, but {other} at {}", peer.address)));
        }
    }
    Ok(())
}

/// Returns the shards that exist. Fails unless they are among the `expected` ones.
pub(crate) async fn created(catalog: &NodeHandle<Catalog>, expected: &[String]) -> Result<BTreeSet<String>> {
    let names = catalog.with(|catalog, _| catalog.0.clone()).await?;
    match names.iter().find(|name| !expected.contains(name)) {
        None => Ok(names),
        Some(other) => Err(Error::msg(format!(
            "SHARD_COUNT is {}, but this cluster has the shard {other}. The number of shards cannot change",
            expected.len()
        ))),
    }
}
