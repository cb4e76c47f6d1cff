//! The quick tier: a selection of the modules of `main.rs`. See `docs/internals/testing.md`.

#![allow(dead_code, reason = "other modules use more of the helpers, and `main.rs` reports the unused ones")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

// The helpers that are shared with the tests of the store.
#[path = "../../../devts-store/tests/it/logs.rs"]
mod logs;
#[path = "../../../devts-store/tests/it/sources.rs"]
mod sources;
#[path = "../../../devts-store/tests/it/workload.rs"]
mod workload;

mod backup_files;
mod bounds;
mod convergence;
mod deployment {
    mod builder;
    mod fleet;
    mod probes;
}
mod hub;
mod layers;
mod on_disk;
mod page_access;
mod queue;
mod queue_keys;
mod services;
mod sessions;
mod streams {
    mod instances;
    mod replays;
    mod serving;
    mod several;
}
mod updates;
mod workers {
    mod children;
    mod hosts;
    mod rounds;
}
