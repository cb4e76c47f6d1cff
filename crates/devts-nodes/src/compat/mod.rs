//! Compatibility with the previous release and with stored data.

pub(crate) mod store;
