//! If an event type does not derive `Event`, the error shows the attributes to add.

use devts::{Node, Result};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Replicate {
    value: i64,
}

struct Register {
    value: i64,
}

#[devts::node("register")]
impl Node for Register {
    #[on]
    fn replicate(&mut self, event: Replicate) -> Result {
        self.value = event.value;
        Ok(())
    }
}

fn main() {}
