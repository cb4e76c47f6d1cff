//! The rules for the paths of znodes.

pub const ROOT: &str = "/";
/// ZooKeeper keeps its quotas and its configuration below this znode.
pub const RESERVED: &str = "/zookeeper";

/// Returns whether ZooKeeper accepts this path for a write.
pub fn is_valid(path: &str) -> bool {
    let is_forbidden = |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(is_forbidden);
    path == ROOT || path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name))
}

pub fn is_reserved(path: &str) -> bool {
    path.strip_prefix(RESERVED).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the path of the parent. The root is its own parent.
pub fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        None | Some(("", _)) => ROOT,
        Some((parent, _)) => parent,
    }
}
