//! Finds the `Kv` or `Store` nodes of a cluster, and provides one interface to both kinds of map.

use crate::access::Guest;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::stream;
use devts::errors::ChannelError;
use devts::{Node, NodeId};
use devts_nodes::store::{RemoteStore, Store, Versioned};
use devts_nodes::{Kv, RemoteChanges, RemoteKv};
use std::collections::BTreeSet;
use std::time::Duration;

/// The polling interval while waiting for a node to become ready.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The nodes that serve a map. A cluster can contain several maps, which are independent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The `Kv` nodes of this node kind: `kv`, or `kv#NAME` for a named map.
    Kv(String),
    Store,
}

impl Kind {
    /// Selects the map that the user asked for, or else the unnamed `Kv`, or else a `Store` if the cluster
    /// has no `Kv` node at all. A node that is down still counts, because it may be restarting.
    pub(crate) async fn of(guest: &Guest, wants_store: bool, name: Option<&str>) -> Result<Kind, Failure> {
        let via = guest.via.as_deref();
        let wants_store = wants_store || name.is_none() && via.is_some_and(Store::is_kind);
        let nodes = Nodes::of(guest).await?;
        let has = |kind: &Kind| nodes.list.iter().any(|node| kind.is_served_by(&node.kind));
        if wants_store {
            return Some(Kind::Store).filter(has).ok_or_else(|| no_nodes_error(true));
        }
        let name = name.or(via.and_then(map_name));
        let kv = Kind::Kv(name.map_or(Kv::kind().into(), |name| format!("{}#{name}", Kv::kind())));
        if has(&kv) {
            return Ok(kv);
        }
        let names: BTreeSet<&str> = nodes.list.iter().filter_map(|node| map_name(&node.kind)).collect();
        if name.is_some() || !names.is_empty() {
            return Err(no_such_map_error(name, names, has(&Kind::Store)));
        }
        Some(Kind::Store).filter(has).ok_or_else(|| no_nodes_error(false))
    }

    /// Returns whether nodes of the kind `kind` serve this map.
    fn is_served_by(&self, kind: &str) -> bool {
        match self {
            Kind::Kv(served) => kind == served,
            Kind::Store => Store::is_kind(kind),
        }
    }

    fn name(&self) -> &str {
        match self {
            Kind::Kv(kind) => kind,
            Kind::Store => Store::kind(),
        }
    }

    /// Returns a ready node that serves the map, preferring the instance at ADDR. Waits up to `time` for a
    /// node to become ready.
    ///
    /// A sick node can still be ready, so the search continues after a node that has `failed`. Repeated
    /// failures thus try each node in turn.
    pub(crate) async fn node(
        &self,
        guest: &Guest,
        failed: Option<NodeId>,
        time: Duration,
    ) -> Result<NodeId, Failure> {
        self.node_of_kind(guest, &self.target_kind(guest).await?, failed, time).await
    }

    async fn node_of_kind(
        &self,
        guest: &Guest,
        kind: &str,
        failed: Option<NodeId>,
        time: Duration,
    ) -> Result<NodeId, Failure> {
        let until = guest.now() + time;
        loop {
            let view = guest.view();
            let mut ids = guest.members();
            let tried = ids.iter().position(|id| Some(*id) == failed).map_or(0, |position| position + 1);
            ids.rotate_left(tried);
            let mut nodes = ids.iter().filter_map(|id| view.member(*id)).filter(|node| node.kind == kind);
            let has_members = nodes.clone().next().is_some();
            match nodes.find(|node| node.ready) {
                Some(node) => return Ok(node.id),
                None if guest.now() > until => return Err(self.not_ready_error(kind, has_members)),
                None => guest.sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns the node kind to send requests to, considering nodes that are down too. A cluster can contain
    /// several stores, each with its own kind.
    pub(crate) async fn target_kind(&self, guest: &Guest) -> Result<String, Failure> {
        if let Some(via) = guest.via.as_ref().filter(|via| !self.is_served_by(via)) {
            let wanted = match self {
                Kind::Kv(kind) => {
                    map_name(kind).map_or("a `Kv` node".into(), |name| format!("the map `{name}`"))
                }
                Kind::Store => "a `Store` node".into(),
            };
            return Err(Failure::other(format!("cannot use `--via {via}`: that is not {wanted}")));
        }
        let nodes = Nodes::of(guest).await?;
        let at_address = guest.hosts.iter().map(|host| &*host.kind).filter(|kind| self.is_served_by(kind));
        let kinds = nodes.list.iter().map(|node| &*node.kind).filter(|kind| self.is_served_by(kind));
        select_store(self.name(), prefer_others_to_streams(at_address), prefer_others_to_streams(kinds))
            .map_err(Failure::other)
    }

    /// Returns the error for a map whose nodes are all down or, if `has_members` is set, not ready yet.
    fn not_ready_error(&self, name: &str, has_members: bool) -> Failure {
        match self {
            _ if has_members => Failure::other(format!("no node of the kind `{name}` is ready yet")),
            Kind::Store => Failure::not_found(format!(
                "all nodes of the kind `{name}` are down; run `devts why` for details"
            )),
            Kind::Kv(_) => Failure::not_found(format!(
                "all nodes of the kind `{name}` are down; run `devts why` for details, or pass `--store` to use the map of the `Store` nodes"
            )),
        }
    }
}

/// Adding streams to a service must not make the choice of its store ambiguous.
fn prefer_others_to_streams<'a>(kinds: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut kinds: BTreeSet<&str> = kinds.collect();
    if kinds.len() > 1 {
        kinds.remove(stream::store_kind());
    }
    kinds
}

/// Returns the name of the map, if `kind` is the node kind of a named `Kv`.
fn map_name(kind: &str) -> Option<&str> {
    kind.strip_prefix(Kv::kind())?.strip_prefix('#')
}

/// Returns the error for a cluster that has no `Kv` with the requested name, or no unnamed one.
fn no_such_map_error(wanted: Option<&str>, names: BTreeSet<&str>, has_store: bool) -> Failure {
    let names = Vec::from_iter(names).join("`, `");
    let or_store = if has_store { ", or pass `--store` to use the map of the `Store` nodes" } else { "" };
    Failure::not_found(match wanted {
        None => {
            format!("the cluster has only named maps (`{names}`); select one with `--map NAME`{or_store}")
        }
        Some(name) if names.is_empty() => {
            format!("the cluster has no map named `{name}`, and no other named map; omit `--map`")
        }
        Some(name) => format!("the cluster has no map named `{name}`; its named maps are `{names}`"),
    })
}

/// Selects a store among `kinds`: the one that runs at ADDR, or else the store without a state machine
/// (`plain`), or else the only store. Fails if the choice is ambiguous.
fn select_store(plain: &str, at_address: BTreeSet<&str>, kinds: BTreeSet<&str>) -> Result<String, String> {
    match (&Vec::from_iter(at_address)[..], &Vec::from_iter(kinds)[..]) {
        ([kind], _) | ([], [kind]) => Ok((*kind).to_owned()),
        ([], kinds) if kinds.is_empty() || kinds.contains(&plain) => Ok(plain.to_owned()),
        ([], kinds) => Err(format!(
            "the cluster has several stores (node kinds `{}`); pass the address of a node of the store that you want",
            kinds.join("`, `")
        )),
        (kinds, _) => Err(format!(
            "the instance at this address has several stores (node kinds `{}`); select one with `--via KIND`",
            kinds.join("`, `")
        )),
    }
}

/// A client for the map on one remote node.
pub(crate) enum Map {
    Kv(RemoteKv),
    Store(RemoteStore),
}

/// A value, and its version if the map has versions.
pub(crate) type Value = (Vec<u8>, Option<u64>);

impl Map {
    /// Returns a client for a node of the given kind. `time` bounds each `Store` request.
    pub(crate) fn on(guest: &Guest, kind: &Kind, node: NodeId, time: Duration) -> Map {
        match kind {
            Kind::Kv(_) => Map::Kv(RemoteKv::new(guest, node)),
            Kind::Store => Map::Store(RemoteStore::new(guest, node).within(time)),
        }
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<Value>, Failure> {
        match self {
            Map::Kv(kv) => Ok(kv.get(key).await?.map(|value| (value.into(), None))),
            Map::Store(store) => Ok(store.get(key).await?.map(versioned)),
        }
    }

    pub(crate) async fn scan(&self, prefix: &str) -> Result<Vec<(String, Value)>, Failure> {
        match self {
            Map::Kv(kv) => {
                let entries = kv.scan(prefix).await?;
                Ok(entries.into_iter().map(|(key, value)| (key, (value.into(), None))).collect())
            }
            Map::Store(store) => {
                let entries = store.scan(prefix).await?;
                Ok(entries.into_iter().map(|(key, found)| (key, versioned(found))).collect())
            }
        }
    }

    pub(crate) async fn put(
        &self,
        key: &str,
        value: Vec<u8>,
        if_version: Option<u64>,
    ) -> Result<(), Failure> {
        match self {
            Map::Kv(kv) => {
                reject_if_version(if_version)?;
                Ok(kv.put(key, value).await?)
            }
            Map::Store(store) => {
                check_version_matched(key, store.write(key, Some(value.into()), if_version).await?)
            }
        }
    }

    pub(crate) async fn put_with_ttl(&self, key: &str, value: Vec<u8>, ttl: Duration) -> Result<(), Failure> {
        match self {
            Map::Kv(kv) => Ok(kv.put_with_ttl(key, value, ttl).await?),
            Map::Store(_) => Err(Failure::other("nothing was written: `Store` nodes do not support `--ttl`")),
        }
    }

    /// Deletes a key, and returns whether it had a value.
    pub(crate) async fn delete(&self, key: &str, if_version: Option<u64>) -> Result<bool, Failure> {
        match self {
            Map::Kv(kv) => {
                reject_if_version(if_version)?;
                Ok(kv.delete(key).await?)
            }
            Map::Store(store) => {
                let exists = store.get(key).await?.is_some();
                if exists || if_version.is_some_and(|version| version > 0) {
                    check_version_matched(key, store.write(key, None, if_version).await?)?;
                }
                Ok(exists)
            }
        }
    }

    pub(crate) async fn watch(&self, prefix: &str) -> Result<RemoteChanges, ChannelError> {
        match self {
            Map::Kv(kv) => kv.watch(prefix).await,
            Map::Store(store) => store.watch(prefix).await,
        }
    }
}

/// Returns a client for a ready `Store` node of this kind, with `time` as its request timeout.
pub(crate) async fn store(guest: &Guest, kind: &str, time: Duration) -> Result<RemoteStore, Failure> {
    Ok(RemoteStore::new(guest, Kind::Store.node_of_kind(guest, kind, None, time).await?).within(time))
}

/// Returns the kinds of the stores that ADDR and `--via` select. If that instance has none, returns the one
/// that it stands for.
pub(crate) async fn store_kinds(guest: &Guest) -> Result<Vec<String>, Failure> {
    let kinds = guest.hosts.iter().map(|host| host.kind.clone()).filter(|kind| Store::is_kind(kind));
    match kinds.collect::<BTreeSet<_>>() {
        kinds if kinds.is_empty() => Ok(vec![Kind::Store.target_kind(guest).await?]),
        kinds => Ok(kinds.into_iter().collect()),
    }
}

/// Returns the error for a cluster that has no node that serves the requested map.
pub(crate) fn no_nodes_error(wants_store: bool) -> Failure {
    let kv = Kv::kind();
    let store = Store::kind();
    Failure::not_found(match wants_store {
        true => format!("the cluster has no `Store` node: none of its members has the kind `{store}`"),
        false => format!(
            "the cluster has no `Kv` node and no `Store` node: none of its members has the kind `{kv}` or `{store}`"
        ),
    })
}

fn versioned(found: Versioned) -> Value {
    (found.value.into(), Some(found.version))
}

fn reject_if_version(if_version: Option<u64>) -> Result<(), Failure> {
    match if_version {
        None => Ok(()),
        Some(_) => Err(Failure::other(
            "nothing was written: `Kv` nodes do not support `--if-version`; pass `--store` to use the map of the `Store` nodes",
        )),
    }
}

/// Converts the result of a conditional write into an error if the version did not match.
fn check_version_matched(key: &str, version: Option<u64>) -> Result<(), Failure> {
    match version {
        Some(_) => Ok(()),
        None => Err(Failure::changed(format!(
            "nothing was written: the version of key {key:?} does not match `--if-version`. If an earlier \
             attempt got no response, it may have succeeded; check with `devts kv get --json`"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::select_store;

    #[test]
    fn store_selection_rejects_ambiguous_choice() {
        let store = |at_address: &[&str], kinds: &[&str]| {
            select_store("raft-store", at_address.iter().copied().collect(), kinds.iter().copied().collect())
        };
        let plain = "raft-store";
        let bank = "raft-store/bank";
        let shop = "raft-store/shop";
        assert_eq!(store(&[bank], &[plain, bank]).as_deref(), Ok(bank));
        assert_eq!(store(&[], &[bank, plain]).as_deref(), Ok(plain));
        assert_eq!(store(&[], &[bank, bank]).as_deref(), Ok(bank));
        assert_eq!(store(&[], &[]).as_deref(), Ok(plain));
        let error = store(&[], &[shop, bank]).unwrap_err();
        assert!(error.contains("`raft-store/bank`, `raft-store/shop`"), "{error}");
        let error = store(&[plain, bank], &[plain, bank]).unwrap_err();
        assert!(error.contains("`--via KIND`"), "{error}");
    }
}
