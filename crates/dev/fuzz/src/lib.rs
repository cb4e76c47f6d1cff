//! The bodies of the fuzz targets. They are shared with the crates' tests, which replay the inputs that the
//! fuzzer has found.

#[path = "../../../devts/tests/it/fuzzed.rs"]
pub mod files;
#[path = "../../../devts-proto/tests/it/fuzzed/mod.rs"]
pub mod fuzzed;
#[path = "../../../devts-sim/tests/quick/fuzzed.rs"]
pub mod plans;
pub mod session;
pub mod shape;
#[path = "../../../devts-proto/tests/common/world/mod.rs"]
pub mod world;

pub use devts_fixtures::local_node;
