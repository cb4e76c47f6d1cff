//! Reports the backup files that a node finds at startup and does not restore.

use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::known::peers_in_view;
use crate::status::StatusRequest;
use crate::storage::backup::FILE;
use crate::storage::misplaced::{backups_in, is_backup, misnamed_backups};
use crate::support::logging::log_line;
use devts::toolkit::unblock_disk;
use devts::{Cluster, NodeId};
use futures_util::future::join_all;
use log::Level;
use std::path::PathBuf;
use std::time::Duration;

/// How long a starting node waits for its peers to say whether they have a store.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct UnusedBackups {
    /// The backups that can only have been meant for this store.
    misplaced: Vec<PathBuf>,
    /// The backups that may have been.
    others: Vec<PathBuf>,
}

impl Server {
    /// Warns about unused backups. Fails if an empty store would otherwise start right next to its backup.
    pub(in crate::server) async fn check_for_unused_backups(&mut self, cx: &mut Cx) -> devts::Result {
        let UnusedBackups { misplaced, others } = self.find_unused_backups(cx).await;
        let target = self.common.directory.path.join(FILE);
        if let Some(file) = misplaced.first().filter(|_| self.phase.is_blank_without_backup())
            && !any_has_store(Cluster::clone(cx), peers_in_view(cx)).await
        {
            return Err(devts::Error::msg(format!(
                "refusing to start an empty store next to the backup `{}`. To restore it, move the file to \
                 `{}`, or move it out of the data directory, start the service and run `devts restore`. To \
                 start without it, move it out of the data directory",
                file.display(),
                target.display()
            )));
        }
        let mut unused = misplaced.iter().chain(&others);
        if let Some(file) = unused.next() {
            let more = match unused.count() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let text = format!(
                "not restoring the backup `{}`{more}: only a new store is restored, and only from `{}`. To \
                 replace the current data with it, run `devts restore --replace`. If it was restored earlier or \
                 is not needed, move it out of the data directory",
                file.display(),
                target.display()
            );
            log_line(cx, Level::Warn, text);
        }
        Ok(())
    }

    fn find_unused_backups(&self, cx: &Cx) -> impl Future<Output = UnusedBackups> + Send + use<> {
        let node = Cluster::clone(cx);
        let disk = self.common.directory.disk.clone();
        let directory = self.common.directory.path.clone();
        let neighbours = self.common.directory.neighbours.clone();
        let is_file_unused = self.phase.member().is_some() || self.common.replacement.has_received();
        unblock_disk(cx, move || {
            let mut found =
                UnusedBackups { misplaced: misnamed_backups(&*disk, &directory), ..UnusedBackups::default() };
            for neighbour in &neighbours {
                let disk = node.open_directory(neighbour);
                found.misplaced.extend(disk.iter().flat_map(|disk| backups_in(&**disk, neighbour)));
            }
            if is_file_unused && is_backup(&*disk, &directory, FILE) {
                found.others.push(directory.join(FILE));
            }
            // Without neighbours, the parent can be any directory, and its files are not ours to search.
            if let Some(parent) = directory.parent().filter(|_| neighbours.is_empty())
                && node.open_directory(parent).is_ok_and(|disk| is_backup(&*disk, parent, FILE))
            {
                found.others.push(parent.join(FILE));
            }
            found
        })
    }
}

async fn any_has_store(node: Cluster, peers: Vec<NodeId>) -> bool {
    let statuses =
        join_all(peers.into_iter().map(|peer| node.request(peer, StatusRequest {}).timeout(TIMEOUT)));
    statuses.await.into_iter().flatten().any(|status| status.voters > 0)
}
