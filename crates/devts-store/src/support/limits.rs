//! The size limits for the keys and values of a store and of a `Kv`.

/// The maximum length of a key, in bytes.
pub const KEY_MAX: usize = 1 << 10;
/// The maximum length of a value, in bytes.
pub const VALUE_MAX: usize = 1 << 20;
