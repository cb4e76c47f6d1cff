//! The support code that the targets `quick` and `it` share. It has no tests, because both would run them.

#![allow(dead_code, reason = "each test target uses only some of these items")]

// The helpers that are shared with the tests of the store.
#[path = "../../../devts/tests/common/load.rs"]
pub(crate) mod load;
#[path = "../../../devts-store/tests/common/logs.rs"]
pub(crate) mod logs;
#[path = "../../../devts-store/tests/common/recovery.rs"]
pub(crate) mod recovery;
#[path = "../../../devts-store/tests/common/sources.rs"]
pub(crate) mod sources;
#[path = "../../../devts-store/tests/common/workload.rs"]
pub(crate) mod workload;

pub(crate) mod counter;
pub(crate) mod fleet;
pub(crate) mod hosts;
pub(crate) mod instances;
pub(crate) mod kv_nodes;
pub(crate) mod queues;
pub(crate) mod session_requests;
