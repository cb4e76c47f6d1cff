//! Takes a backup of all node kinds, and lists the kinds that it leaves out.

use super::client::{Backups, has_backups};
use super::error::BackupError;
use super::file::Backup;
use super::survey::newest;
use crate::hub::node::Hub;
use crate::kv::backup::{Export, SavedEntry};
use bytes::Bytes;
use devts::errors::RequestError;
use devts::membership::GUEST;
use devts::remote::NodeState;
use devts::toolkit::unblock_disk;
use devts::{Node, NodeId};
use devts_store::RemoteStore;
use devts_store::internal::{Archive, Section, stale_backup};
use std::collections::BTreeMap;

/// The number of members that are asked for the nodes that are down, if the first ones do not respond.
const MAX_QUERIED: usize = 3;

/// The best state that any node of a kind is in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KindState {
    /// All nodes have left gracefully, as they do when a service stops using the kind.
    Left,
    Down,
    Running,
}

impl Backups {
    /// Takes a backup. Each store includes every write that was acknowledged before the call.
    ///
    /// The kinds are read one after the other, and a `Kv` in pages, while the cluster keeps serving.
    /// [`Backup::omitted`] names the other node kinds of the cluster.
    ///
    /// # Errors
    ///
    /// Fails if a store has no quorum, or if all nodes of a `Kv` or `Store` have failed.
    pub async fn take(&self) -> Result<Backup, BackupError> {
        self.take_all(false).await
    }

    /// Takes a backup without needing a quorum, from the most recent replica of each store that is running.
    ///
    /// Writes that this replica has not received are missing. [`Part::index`](super::Part::index) says how
    /// far it has got.
    ///
    /// # Errors
    ///
    /// Fails if no running node of a store has a replica, or if a node does not respond.
    pub async fn take_stale(&self) -> Result<Backup, BackupError> {
        self.take_all(true).await
    }

    async fn take_all(&self, is_stale: bool) -> Result<Backup, BackupError> {
        let kinds = self.known_kinds().await;
        let has_store = !self.store_kinds().is_empty();
        let has_map = kinds.iter().any(|(kind, state)| {
            *state == KindState::Running && Section::is_map_kind(kind) && self.includes(kind)
        });
        let mut archive = Archive::default();
        for (kind, state) in kinds {
            let is_map = Section::is_map_kind(&kind);
            let data = match state {
                _ if kind == GUEST || kind.split('#').next() == Some(Hub::kind()) => continue, // they store nothing
                KindState::Left if !self.includes(&kind) => continue,
                _ if !has_backups(&kind) => {
                    Err("if these nodes keep data with `.data(..)`, copy their directories")
                }
                _ if !self.includes(&kind) => Err("another kind was selected"),
                KindState::Left if has_store || is_map && has_map => Err("all its nodes have stopped"),
                _ if is_map => Ok(self.read_kv(&kind).await?),
                _ => Ok(self.read_store(&kind, is_stale).await?),
            };
            match data {
                Ok(data) => archive.sections.push(Section { kind: Some(kind), data }),
                Err(reason) => archive.omitted.push((kind, reason.into())),
            }
        }
        if archive.sections.is_empty() {
            return Err(BackupError::NoNodes);
        }
        // A store that finds no section of its kind restores the first one, and 0.1.0 always does.
        // That should be the store of the instance that was addressed.
        archive.sections.sort_by_key(|section| {
            let first = self.members(section.kind.as_deref().unwrap_or_default()).into_iter().next();
            (!section.is_store(), first.map(|member| member.address) != Some(self.preferred))
        });
        unblock_disk(&self.cluster, move || Backup::from_bytes(archive.encode())).await
    }

    /// Returns all node kinds that the cluster remembers, so that a kind that is down is not overlooked.
    async fn known_kinds(&self) -> BTreeMap<String, KindState> {
        let view = self.cluster.view();
        let mut kinds: BTreeMap<_, _> =
            view.iter().map(|member| (member.kind.clone(), KindState::Running)).collect();
        let mut members: Vec<_> = view.iter().filter(|member| !member.is_guest()).collect();
        members.sort_by_key(|member| member.address != self.preferred);
        for member in members.into_iter().take(MAX_QUERIED) {
            let Ok(nodes) = self.cluster.nodes_of(member.id).await else { continue };
            for node in nodes {
                let state = if node.state == NodeState::Left { KindState::Left } else { KindState::Down };
                let known = kinds.entry(node.kind).or_insert(state);
                *known = state.max(*known);
            }
            break;
        }
        kinds
    }

    async fn read_store(&self, kind: &str, is_stale: bool) -> Result<Bytes, BackupError> {
        let remote = |node| RemoteStore::new(&self.cluster, node).within(self.timeout);
        let file = if is_stale {
            let nodes = self.survey(kind).await?;
            stale_backup(&remote(newest(kind, &nodes)?.member.id)).await
        } else {
            let members = self.ready_members(kind).await;
            remote(members.first().ok_or_else(|| BackupError::Down { kind: kind.into() })?.id).backup().await
        };
        let file = file.map_err(BackupError::request(kind))?;
        let archive = unblock_disk(&self.cluster, move || Archive::decode(&file)).await;
        archive.and_then(|mut archive| Some(archive.sections.pop()?.data)).ok_or(BackupError::Damaged)
    }

    async fn read_kv(&self, kind: &str) -> Result<Bytes, BackupError> {
        let members = self.ready_members(kind).await;
        let member = members.first().ok_or_else(|| BackupError::Down { kind: kind.into() })?;
        let entries = self.export(member.id).await.map_err(BackupError::request(kind))?;
        let encode = move || postcard::to_allocvec(&entries).expect("all lengths are known");
        Ok(unblock_disk(&self.cluster, encode).await.into())
    }

    async fn export(&self, node: NodeId) -> Result<Vec<SavedEntry>, RequestError> {
        let mut entries: Vec<SavedEntry> = Vec::new();
        loop {
            let after = entries.last().map(|entry| entry.key.clone());
            let page = self.cluster.request(node, Export { after }).timeout(self.timeout).await?;
            if page.is_empty() {
                return Ok(entries);
            }
            entries.extend(page);
        }
    }
}
