//! Moves data when instances come and go: each instance offers its blobs to their owners.
//!
//! An instance drops a blob only after three instances that rank higher for its key have confirmed it. The
//! three highest holders therefore never drop theirs, however much the views differ.

use crate::files::{Files, Version};
use crate::node::{FETCH_TIMEOUT, Fetch, owners};
use devts::membership::{Life, View};
use devts::toolkit::unblock_disk;
use devts::{Cluster, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The members must be the same for this long before data moves, so a quick restart moves none.
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn run(node: Cluster, files: Arc<Files>) {
    let mut members = Vec::new();
    // The versions that all their owners among `members` have confirmed.
    let mut confirmed = BTreeMap::new();
    let mut is_reported = false;
    loop {
        node.sleep(INTERVAL).await;
        let view = node.view();
        if members != members_of(&node, &view) {
            members = members_of(&node, &view);
            confirmed.clear();
            is_reported = false;
            continue;
        }
        let is_current = || members == members_of(&node, &node.view());
        let mut failures = Vec::new();
        for (key, version) in files.all().into_iter().take_while(|_| is_current()) {
            if confirmed.get(&key) != Some(&version) {
                match place(&node, &view, files.clone(), key.clone(), version).await {
                    Ok(Kept::Yes) => _ = confirmed.insert(key, version),
                    Ok(Kept::No) => {}
                    Err(error) => failures.push(error),
                }
            }
        }
        if let Some(error) = failures.first() {
            log::warn!("{} blobs are not on all their owners yet: {error}", failures.len());
        } else if !is_reported && is_current() {
            log::info!("repaired for {} instances, {} blobs are here", members.len(), confirmed.len());
        }
        is_reported = failures.is_empty();
    }
}

fn members_of(node: &Cluster, view: &View) -> Vec<Life> {
    view.iter()
        .filter(|member| member.ready && member.kind == node.kind())
        .map(|member| member.life())
        .collect()
}

enum Kept {
    Yes,
    No,
}

async fn place(
    node: &Cluster,
    view: &View,
    files: Arc<Files>,
    key: String,
    version: Version,
) -> Result<Kept> {
    let owners = owners(view, &key);
    let is_ranked = view.member(node.id()).is_some_and(|member| member.ready);
    node.request_quorum(owners.clone(), owners.len(), Fetch(key.clone(), version))
        .timeout(FETCH_TIMEOUT)
        .await?;
    if owners.contains(&node.id()) || !is_ranked {
        return Ok(Kept::Yes);
    }
    unblock_disk(node, move || files.remove(&key, version)).await?;
    Ok(Kept::No)
}
