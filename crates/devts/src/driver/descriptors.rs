//! Warns about the file descriptor limit, since every connection needs a descriptor. Each warning is logged
//! once per process.

use crate::config::Config;
use crate::node_core::Core;
use log::Level;
use std::io;
use std::sync::Once;

/// `EMFILE` on Unix systems.
const TOO_MANY_OPEN_FILES: i32 = 24;

/// Warns if the connections to other members may exceed the descriptor limit.
pub(crate) fn check(config: &Config) {
    static WARNED: Once = Once::new();
    let needed = needed(config);
    if let Some(limit) = limit().filter(|limit| *limit < needed) {
        WARNED.call_once(|| {
            log::warn!(
                target: "devts::transport",
                "this process may open only {limit} files (`ulimit -n`), but a node may need {needed} \
                 connections"
            );
        });
    }
}

/// Estimates how many file descriptors a node needs: two per peer in a full mesh, because an unresponsive
/// link stays open while its replacement is dialled.
fn needed(config: &Config) -> usize {
    config.connections.min(config.engine.full_mesh.saturating_mul(2))
}

/// Warns if a connection failed because the process is out of descriptors.
pub(crate) fn failed(core: &Core, error: &io::Error) {
    static WARNED: Once = Once::new();
    if error.raw_os_error() == Some(TOO_MANY_OPEN_FILES) {
        WARNED.call_once(|| {
            let limit = limit().map_or(String::new(), |limit| format!(", now {limit}"));
            let text = format!(
                "no file descriptor is left for a connection: raise the limit of this process (`ulimit \
                 -n`{limit})"
            );
            core.log_line(Level::Warn, "devts::transport", text);
        });
    }
}

/// Returns the soft limit on systems that have `/proc`.
fn limit() -> Option<usize> {
    parse(&std::fs::read_to_string("/proc/self/limits").ok()?)
}

fn parse(limits: &str) -> Option<usize> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn soft_descriptor_limit_is_parsed() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units     \n\
                      Max processes             95956                95956                processes \n\
                      Max open files            1024                 524288               files     \n";
        assert_eq!(parse(limits), Some(1024));
        assert_eq!(parse("Max open files            unlimited            unlimited            files"), None);
    }
}
