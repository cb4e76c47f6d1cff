//! The support code that the targets `quick` and `it` share. It has no tests, because both would run them.

#![allow(dead_code, reason = "each test target uses only some of these items")]

pub(crate) mod cluster;
pub(crate) mod stores;
