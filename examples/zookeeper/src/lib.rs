//! A ZooKeeper server on devts-store. `README.md` says what it supports.

pub mod server;
pub mod tree;
pub mod wire;
