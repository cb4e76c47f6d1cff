//! Passing an async closure to `with` fails, and the error points to `call`.

use devts::{Node, NodeHandle};

struct Register {
    value: i64,
}

#[devts::node("register")]
impl Node for Register {}

async fn run(node: NodeHandle<Register>) -> devts::Result {
    node.with(async |node, _cx| node.value += 1).await?;
    Ok(())
}

fn main() {}
