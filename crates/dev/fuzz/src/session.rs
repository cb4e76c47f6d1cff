//! Provides `session::pair` at the module path that the shared fuzz code expects.

#[allow(dead_code, reason = "the rest is used by the session tests")]
#[path = "../../../devts-proto/tests/common/pair.rs"]
pub mod pair;
