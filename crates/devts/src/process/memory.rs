//! Warns before a process reaches the memory limit of its container or systemd unit.
//!
//! The kernel kills the process at that limit without a log line. Replicas hold the same data, so they all
//! reach it at about the same time.

use crate::diagnostics::stats::bytes;
use crate::node_core::Core;
use crate::sync::unblock;
use log::Level;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const WARNING_PERCENT: u64 = 80;
/// Version 1 of cgroups reports the absence of a limit as a number just below 2^63.
const UNLIMITED: u64 = 1 << 62;

/// The file names in one version of cgroups.
struct Layout {
    /// The controller's name in `/proc/self/cgroup`, and its directory below `/sys/fs/cgroup`.
    controller: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// The fields of `memory.stat` for caches, which the kernel frees instead of killing the process.
    /// Journals and checkpoints fill the page cache up to any limit.
    caches: &'static [&'static str],
}

const LAYOUTS: &[Layout] = &[
    Layout {
        controller: "",
        limit: "memory.max",
        usage: "memory.current",
        caches: &["active_file", "inactive_file", "slab_reclaimable"],
    },
    Layout {
        controller: "memory",
        limit: "memory.limit_in_bytes",
        usage: "memory.usage_in_bytes",
        caches: &["total_active_file", "total_inactive_file"],
    },
];

/// Checks the memory for as long as `node` runs. Does nothing on a system without a limit.
pub(super) fn watch(node: &Arc<Core>) {
    let cgroups: Arc<[Cgroup]> = limited_cgroups(Path::new("/")).into();
    if cgroups.is_empty() {
        return;
    }
    let runtime = node.runtime.clone();
    let weak_node = Arc::downgrade(node);
    node.tasks.spawn(async move {
        loop {
            let cgroups = cgroups.clone();
            let warning = unblock(runtime.clone(), move || cgroups.iter().find_map(Cgroup::warning)).await;
            if let Some((warning, node)) = warning.zip(weak_node.upgrade()) {
                node.log_problem(Level::Warn, "devts", "memory limit", warning);
            }
            runtime.sleep(CHECK_INTERVAL).await;
        }
    });
}

/// Returns the cgroups whose limits apply to this process: its own, and their ancestors.
///
/// In a container without a cgroup namespace, the listed path is that of the host and does not exist. The
/// container's cgroup is then the topmost directory, which is among the ancestors.
fn limited_cgroups(root: &Path) -> Vec<Cgroup> {
    let memberships = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut cgroups = Vec::new();
    for (controller, path) in memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"))
    {
        let Some(layout) = LAYOUTS.iter().find(|layout| layout.controller == controller) else { continue };
        let mount = root.join("sys/fs/cgroup").join(controller);
        cgroups
            .extend(Path::new(path).ancestors().map(|path| Cgroup { directory: mount.join(path), layout }));
    }
    cgroups.retain(|cgroup| cgroup.limit().is_some());
    cgroups
}

struct Cgroup {
    directory: PathBuf,
    layout: &'static Layout,
}

impl Cgroup {
    /// Reads the limit again each time, because a container can be resized while it runs.
    fn warning(&self) -> Option<String> {
        let limit = self.limit()?;
        let used = self.number(self.layout.usage)?.saturating_sub(self.cached());
        let percent = used.saturating_mul(100) / limit;
        (percent >= WARNING_PERCENT).then(|| {
            format!(
                "{percent} % of the memory limit of this container or unit is in use ({} of {}). The kernel \
                 kills the process at the limit, and the other replicas hold the same data: raise the limit, or \
                 lower the capacities",
                bytes(used),
                bytes(limit)
            )
        })
    }

    fn limit(&self) -> Option<u64> {
        self.number(self.layout.limit).filter(|limit| (1..UNLIMITED).contains(limit))
    }

    fn cached(&self) -> u64 {
        let statistics = read_to_string(self.directory.join("memory.stat")).unwrap_or_default();
        let fields = statistics.lines().filter_map(|line| line.split_once(' '));
        let caches = fields.filter(|(name, _)| self.layout.caches.contains(name));
        caches.filter_map(|(_, size)| size.parse::<u64>().ok()).sum()
    }

    fn number(&self, file: &str) -> Option<u64> {
        read_to_string(self.directory.join(file)).ok()?.trim().parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::data::TemporaryDirectory;

    /// Returns the warning on a system with these memberships, and these files below `/sys/fs/cgroup`.
    fn warning(memberships: &str, files: &[(&str, &str)]) -> Option<String> {
        let root = TemporaryDirectory::create().unwrap();
        let write = |path: PathBuf, text: &str| {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        };
        write(root.0.join("proc/self/cgroup"), memberships);
        for (name, text) in files {
            write(root.0.join("sys/fs/cgroup").join(name), text);
        }
        limited_cgroups(&root.0).iter().find_map(Cgroup::warning)
    }

    #[test]
    fn warning_starts_at_80_percent_without_the_page_cache() {
        let statistics = ("memory.stat", "file 150\nactive_file 60\ninactive_file 40");
        let at = |usage| warning("0::/", &[("memory.max", "1000"), ("memory.current", usage), statistics]);
        assert_eq!(at("899"), None);
        assert!(at("900").unwrap().starts_with("80 % of the memory limit"));
    }

    #[test]
    fn limit_of_an_ancestor_applies() {
        let files =
            [("pod/app/memory.max", "max"), ("pod/memory.max", "1000"), ("pod/memory.current", "950")];
        assert!(warning("0::/pod/app", &files).unwrap().starts_with("95 %"));
        assert_eq!(warning("0::/other", &files), None);
    }

    #[test]
    fn version_1_is_read_without_a_cgroup_namespace() {
        let files = [
            ("memory/memory.limit_in_bytes", "1000"),
            ("memory/memory.usage_in_bytes", "1000"),
            ("memory/memory.stat", "inactive_file 100\ntotal_inactive_file 100"),
        ];
        assert!(warning("4:memory:/docker/1f\n1:cpu:/\n0::/", &files).unwrap().starts_with("90 %"));
    }
}
