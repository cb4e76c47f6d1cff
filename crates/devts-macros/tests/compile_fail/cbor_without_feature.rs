//! `codec = "cbor"` requires the `cbor` feature.

use devts::Event;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Event)]
#[event("some.name", codec = "cbor")]
struct Tolerant;

fn main() {}
