//! One interface to the three types of persistent nodes. Each holds a set of numbers.

use devts::__private::founding::{self, ClusterRecord};
use devts::{Builder, Cluster, Event, Node, NodeHandle, Process, Result};
use devts_nodes::{Kv, KvHandle};
use devts_store::{Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) const MAP: &str = "kv";
pub(super) const STORE: &str = "raft-store";
pub(super) const NOTES: &str = "notes";
pub(super) const BASE_KINDS: [&str; 3] = [MAP, STORE, NOTES];

pub(super) type Keys = BTreeSet<u32>;

#[derive(Debug, Serialize, Deserialize, Event)]
#[event("notes.add")]
pub(super) struct Add(pub(super) u32);

/// A plain node with a state.
#[derive(Default)]
pub(super) struct Notes(Keys);

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn on_add(&mut self, Add(key): Add) {
        self.0.insert(key);
    }

    #[snapshot]
    fn snapshot(&self) -> Keys {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, keys: Keys) {
        self.0 = keys;
    }

    #[merge]
    fn merge(&mut self, keys: Keys) {
        self.0.extend(keys);
    }
}

#[derive(Clone)]
pub(super) enum Replica {
    Map(KvHandle),
    Store(StoreHandle),
    Notes(NodeHandle<Notes>),
}

fn configure<N: Node>(mut builder: Builder<N>, name: Option<&str>, bootstrap: Option<bool>) -> Builder<N> {
    if let Some(name) = name {
        builder = builder.name(name);
    }
    if let Some(is_allowed) = bootstrap {
        builder = builder.bootstrap(is_allowed);
    }
    builder
}

impl Replica {
    /// Joins a node of a kind such as `kv` or `notes#drafts`, whose directory is named after the kind.
    pub(super) async fn join(process: &Process, kind: &str, bootstrap: Option<bool>) -> Result<Replica> {
        let (base, name) = kind.split_once('#').map_or((kind, None), |(base, name)| (base, Some(name)));
        Ok(match base {
            MAP => {
                let builder = process.join(Kv::default()).data(process.path(kind)?);
                Replica::Map(configure(builder, name, bootstrap).await?.into())
            }
            STORE => {
                let builder = process.join(Store::on(process.disk(kind)?));
                Replica::Store(configure(builder, name, bootstrap).await?.into())
            }
            _ => {
                let builder = process.join(Notes::default()).data(process.path(kind)?);
                Replica::Notes(configure(builder, name, bootstrap).await?)
            }
        })
    }

    pub(super) fn node(&self) -> &Cluster {
        match self {
            Replica::Map(map) => map.node(),
            Replica::Store(store) => store.node(),
            Replica::Notes(notes) => notes,
        }
    }

    pub(super) fn record(&self) -> Arc<ClusterRecord> {
        founding::record(self.node())
    }

    pub(super) async fn write(&self, key: u32) -> Result {
        match self {
            Replica::Map(map) => map.put(key.to_string(), "").await?,
            Replica::Store(store) => _ = store.put(key.to_string(), "").await?,
            Replica::Notes(notes) => notes.emit(Add(key)).include_self().everywhere().await?,
        }
        Ok(())
    }

    pub(super) async fn read(&self) -> Result<Keys> {
        fn numbers<T>(entries: Vec<(String, T)>) -> Keys {
            entries.iter().map(|(key, _)| key.parse().unwrap()).collect()
        }
        Ok(match self {
            Replica::Map(map) => numbers(map.scan("").await?),
            Replica::Store(store) => numbers(store.scan("").await?),
            Replica::Notes(notes) => notes.with(|notes, _| notes.0.clone()).await?,
        })
    }

    /// Waits until the node has stopped, and describes why.
    pub(super) async fn stopped(&self) -> String {
        let outcome = match self {
            Replica::Map(map) => map.node().stopped().await,
            Replica::Store(store) => store.node().stopped().await,
            Replica::Notes(notes) => notes.stopped().await,
        };
        format!("`{}` has stopped: {outcome:?}", self.node().kind())
    }
}
