//! The modules of `src` form layers: each imports only from itself and from the layers below it.

use devts_fixtures::sources::{assert_layered, sources};

/// The modules of the crate, lowest first. Each includes the submodules that are not listed before it.
///
/// A file of `format` is directly above the types that it converts, and below the code that works on them.
const LAYERS: &[&str] = &[
    "limits",
    "peer_address",
    "hub::error",
    "hub::rate_limit",
    "hub",
    "rate_limit",
    "topics",
    "presence",
    "hub_handle",
    "kv::version",
    "kv::order",
    "format::ttl",
    "format::version",
    "kv::context",
    "kv::entry",
    "kv::session_key",
    "format::redact",
    "format::logout",
    "kv::map",
    "kv::snapshot",
    "format::snapshot",
    "kv",
    "session_policy",
    "sessions",
    "queue::sip",
    "queue::limits",
    "queue::logging",
    "queue::error",
    "queue::report",
    "queue::idempotency",
    "queue::header",
    "queue::trace",
    "queue::capacity",
    "queue::shared",
    "queue::announce",
    "queue::machine",
    "queue::parent",
    "queue::settings",
    "queue::push",
    "queue::upkeep",
    "queue::worker",
    "queue::typed",
    "queue::typed_workers",
    "queue::handle",
    "queue::remote",
    "queue::connect",
    // The public API of the queues.
    "queue",
    "streams::cursor",
    "streams::retention",
    "streams::error",
    "streams::log",
    "streams::removals",
    "streams::wake_queue",
    "streams::bound",
    "streams::mirror",
    "streams::machine",
    "streams",
    "creation",
    "backup",
    "services",
];

/// Files that belong to no layer: the lists of exports, and test code.
const EXEMPT: &[&str] = &["lib.rs", "format/mod.rs", "queue/mod.rs", "streams/mod.rs", "tests.rs"];

#[test]
fn no_file_imports_from_a_higher_layer() {
    let mut sources = sources(EXEMPT);
    sources.retain(|source| source.module[0] != "page"); // it is above all layers, and uses the public API
    assert_layered(&sources, LAYERS);
}

/// The queue is also an example of what users can build on a store.
#[test]
fn queue_imports_only_the_public_api_of_the_store() {
    // These know nothing of a store, except for `urgent`, which only matters during an overload, and
    // `call_machine`, which is `RemoteStore::apply` or `query` with a distinct error for an unknown query.
    let helpers = [
        "attempt::",
        "decode_without_loss;",
        "escape_controls",
        "hash::",
        "network::scale_timeout;",
        "sync::",
        "urgent;",
        "{Effect, call_machine};",
    ];
    for source in sources(&[]).iter().filter(|source| source.module[0] == "queue") {
        let is_helper = |import: &str| helpers.iter().any(|helper| import.starts_with(helper));
        assert!(source.code.split("devts_store::__private::").skip(1).all(is_helper), "{:?}", source.module);
    }
}
