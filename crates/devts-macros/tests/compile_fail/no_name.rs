//! If `#[event("..")]` is missing, the error suggests a complete attribute.

use devts::Event;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Event)]
struct ValueChanged {
    value: i64,
}

fn main() {}
