//! A valid command that fails because its host has run out of file descriptors, memory or space.

use super::Instance;
use devts::sim::Machine;
use devts::{Error, Result};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::POISON;
use std::io::{self, ErrorKind};

const EMFILE: i32 = if cfg!(windows) { 4 } else { 24 };
const ENOSPC: i32 = if cfg!(windows) { 112 } else { 28 };

/// Checks the error with which a node stops after `fail`, and that a restart then applies the command.
fn assert_remedy(remedy: &str, fail: fn(&Machine) -> Result) {
    with_hosts(1, async |world, hosts| {
        let host = hosts[0].clone();
        let node = Instance::start_expecting(&host, 1).await?;
        node.read().await?;
        node.before(POISON, move || fail(&host));
        _ = node.store.apply(POISON.into()).await;
        let error = node.store.node().stopped().await.unwrap_err().to_string();
        assert!(error.contains(remedy) && !error.contains("DEVTS_SKIP"), "{error}");

        world.take_panics();
        hosts[0].disk().set_exhausted(false);
        assert_eq!(Instance::start_expecting(&hosts[0], 1).await?.read().await?, [POISON]);
        Ok(())
    });
}

#[test]
fn lack_of_descriptors_is_no_reason_to_skip() {
    assert_remedy("ulimit -n", |_| Err(io::Error::from_raw_os_error(EMFILE).into()));
}

#[test]
fn lack_of_descriptors_that_the_engine_only_quotes_is_no_reason_to_skip() {
    assert_remedy("ulimit -n", |_| Err(Error::msg(format!("I/O: {}", io::Error::from_raw_os_error(EMFILE)))));
}

/// SQLite reports only that it cannot open a file.
#[test]
fn lack_of_descriptors_that_the_engine_hides_is_no_reason_to_skip() {
    assert_remedy("ulimit -n", |host| {
        host.disk().set_exhausted(true);
        Err(Error::msg("unable to open database file"))
    });
}

#[test]
fn lack_of_memory_is_no_reason_to_skip() {
    assert_remedy("more memory", |_| Err(io::Error::from(ErrorKind::OutOfMemory).into()));
    assert_remedy("more memory", |_| Ok(Vec::<u8>::new().try_reserve(usize::MAX)?));
}

#[test]
fn panic_for_lack_of_space_is_no_reason_to_skip() {
    assert_remedy("enlarge the volume", |_| {
        panic!("cannot write: {:?}", io::Error::from_raw_os_error(ENOSPC))
    });
}
