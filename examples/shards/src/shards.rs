//! `Shards`: starts the shards of this instance, and finds the instance that serves a key.

use crate::catalog::{self, Catalog};
use crate::placement::Placement;
use crate::shard::Shard;
use devts::{Cluster, Error, Member, NodeHandle, Process, Result};
use futures_util::future::try_join_all;
use siphasher::sip::SipHasher13;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a replica checks whether it can serve.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CREATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Where a key is served.
pub enum Route<'a> {
    /// On this instance.
    Local(&'a Shard),
    /// On the instance with this URL.
    Remote(String),
    /// Nowhere, because no replica of the shard with this name can serve.
    Unavailable(&'a str),
}

/// The shards, as one instance sees them.
pub struct Shards {
    /// Each name includes the count, so instances that disagree about it share no shard.
    names: Vec<String>,
    local: BTreeMap<String, Shard>,
    catalog: NodeHandle<Catalog>,
}

impl Shards {
    /// Joins the cluster. The other instances redirect clients to `url`.
    pub async fn start(process: &Process, placement: &Placement, url: &str) -> Result<Shards> {
        let count = placement.count;
        let names = Vec::from_iter((0..count).map(|number| format!("{number}-of-{count}")));
        let catalog = process.join(Catalog::default()).info(&count).data(process.path("catalog")?).await?;
        catalog::created(&catalog, &names).await?;
        let mut local = BTreeMap::new();
        for name in placement.local.iter().map(|number| &names[*number]) {
            let shard = Shard::join(process, name).await?;
            catalog.spawn(publish(shard.clone(), name.clone(), url.into(), catalog.clone()));
            local.insert(name.clone(), shard);
        }
        Ok(Shards { names, local, catalog })
    }

    /// Creates those shards of this instance that have never existed, and returns their number.
    pub async fn create(&self) -> Result<usize> {
        catalog::check_count_of_peers(&self.catalog, self.names.len())?;
        let created = catalog::created(&self.catalog, &self.names).await?;
        let missing = self.local.iter().filter(|(name, _)| !created.contains(*name));
        let creations = try_join_all(missing.map(async |(name, shard)| -> Result {
            shard.store.allow_bootstrap().await?;
            while self.serving(name).is_empty() {
                self.catalog.sleep(CHECK_INTERVAL).await;
            }
            Ok(())
        }));
        let late = |_| Error::msg("not all instances of the group run: start them, and repeat the request");
        Ok(self.catalog.with_timeout(CREATION_TIMEOUT, creations).await.map_err(late)??.len())
    }

    /// Returns the name of a key's shard.
    pub fn name_for(&self, key: &str) -> &str {
        &self.names[(hash(key) % self.names.len() as u64) as usize]
    }

    /// Prefers this instance, unless its replica cannot serve.
    pub fn route(&self, key: &str) -> Route<'_> {
        let name = self.name_for(key);
        let mut replicas = self.serving(name);
        if let Some(shard) = self.local.get(name)
            && replicas.iter().any(|(member, _)| member.id == shard.store.node().id())
        {
            return Route::Local(shard);
        }
        // The previous process of this instance can still be in the view.
        replicas.retain(|(member, _)| member.address != self.catalog.address());
        match replicas.len() {
            0 => Route::Unavailable(name),
            count => Route::Remote(replicas.swap_remove((hash(key) >> 32) as usize % count).1),
        }
    }

    /// Returns each shard with the URLs that serve it.
    pub fn list(&self) -> impl Iterator<Item = (&str, Vec<String>)> {
        let urls = |name| self.serving(name).into_iter().map(|(_, url)| url).collect();
        self.names.iter().map(move |name| (name.as_str(), urls(name)))
    }

    /// Returns a node from which the whole cluster can be reached.
    pub fn node(&self) -> &Cluster {
        &self.catalog
    }

    fn serving(&self, name: &str) -> Vec<(Member, String)> {
        let view = self.catalog.view();
        let replicas = view.iter().filter(|member| member.ready && member.name() == Some(name));
        replicas.filter_map(|member| Some((member.clone(), member.info::<Option<String>>().ok()??))).collect()
    }
}

/// This must never change, whereas the hash of std may with any release.
fn hash(key: &str) -> u64 {
    SipHasher13::new().hash(key.as_bytes())
}

/// Publishes the URL of a replica for as long as it serves, and only once the catalog has its shard.
async fn publish(shard: Shard, name: String, url: String, catalog: NodeHandle<Catalog>) {
    let mut published = None;
    loop {
        let serves = shard.serves().await && catalog::record(&catalog, &name).await.is_ok();
        let info = serves.then_some(&url);
        if info != published && shard.store.node().set_info(&info).is_ok() {
            published = info;
        }
        catalog.sleep(CHECK_INTERVAL).await;
    }
}
