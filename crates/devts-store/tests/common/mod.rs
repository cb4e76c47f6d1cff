//! The support code that the targets `quick` and `it` share. It has no tests, because both would run them.

#![allow(dead_code, reason = "each test target uses only some of these items")]

pub(crate) mod directories;
pub(crate) mod hosts;
pub(crate) mod lease_work;
#[path = "../../../devts/tests/common/load.rs"]
pub(crate) mod load;
pub(crate) mod logs;
pub(crate) mod recovery;
pub(crate) mod sources;
pub(crate) mod stores;
pub(crate) mod trail;
pub(crate) mod workload;
