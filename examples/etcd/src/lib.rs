//! An etcd v3 server on devts-store and redb. `README.md` says what it supports.

pub mod api;
pub mod machine;
pub mod model;
