//! The modules of `src` form layers: each imports only from itself and from the layers below it.

use devts_fixtures::sources::{assert_layered, sources};

/// The modules of the crate, lowest first. Each includes the submodules that are not listed before it.
///
/// A file of `format` is directly above the types that it converts, and below the code that works on them.
const LAYERS: &[&str] = &[
    "support::busy",
    "support::stall",
    "support::hash",
    "support::resume",
    "support::logging",
    "support::panic",
    "support::sync",
    "support::inbox",
    "support::overload",
    "support::byte_limit",
    "support::lanes",
    "support::gate",
    "support::attempt",
    "support::stamp",
    "support::limits",
    "support::feed",
    "support::network",
    "support::supervision",
    "support::remote",
    "storage",
    "format::head",
    "format::ledger",
    "format::machine_entries",
    "format::proposal",
    "format::record",
    "id",
    "raft",
    "batching",
    "waiters",
    "error",
    "format::frozen_texts",
    "triage",
    "machine",
    "disk_machine",
    "rules",
    "cron",
    "lease_state",
    "format::unrecorded_run",
    "status",
    "server",
    "client",
    "lease",
    "schedule",
    "remote",
    "api",
    "kit",
];

/// Files that belong to no layer: the lists of exports, and test code.
const EXEMPT: &[&str] = &[
    "lib.rs",
    "private.rs",
    "format/mod.rs",
    "support/mod.rs",
    "tests.rs",
    "raft/random.rs",
    "raft/random/changes.rs",
];

#[test]
fn no_file_imports_from_a_higher_layer() {
    assert_layered(&sources(EXEMPT), LAYERS);
}

/// Code that is generic over the state machine is compiled again in every crate that uses a store.
#[test]
fn only_the_api_and_the_type_erasure_are_generic_over_the_machine() {
    for source in sources(EXEMPT).iter().filter(|source| source.code.contains(": Machine>")) {
        let module = source.module.join("::");
        let is_allowed = module.starts_with("api::")
            || ["machine::erased", "machine::check", "machine::check::reference"].contains(&module.as_str());
        assert!(is_allowed, "`{module}` is generic over `Machine`: use `MachineType` or `AnyMachine`");
    }
}

/// Users filter their logs by `devts::store`, so a target must not follow the name of a module.
#[test]
fn no_log_target_is_a_module_path() {
    for source in sources(EXEMPT) {
        let module = source.module.join("::");
        assert!(!source.code.contains("module_path!"), "`{module}` must log to `LOG_TARGET`");
    }
}
