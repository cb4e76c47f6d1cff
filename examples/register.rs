//! `register PORT [w] [DIRECTORY]`: nodes that share one value. Each node prints the value once per second,
//! and a node started with `w` also increments it. When the writer exits, the other nodes keep the value, and
//! the next writer continues from it. With a data directory, the value survives a restart of all nodes.
//!
//! ```sh
//! cargo run --example register 2233 w    # port 2233 is free, so this node binds it and founds a cluster
//! cargo run --example register 2233      # in a second terminal: joins the first node
//! ```

use devts::{Context, Event, Node, Process, Result, ctrl_c};
use devts_examples::{argument, kept, run, say, start_process};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::process::ExitCode;
use std::time::Duration;

/// A type that a register can hold: anything that can be serialized and compared.
trait Value: Clone + PartialOrd + Serialize + DeserializeOwned + Send + 'static {}
impl<T: Clone + PartialOrd + Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// Sent to all other nodes when the value changes.
#[derive(Serialize, Deserialize, Event)]
#[event("register.replicate")]
#[serde(bound = "")]
struct Replicate<T: Value> {
    value: T,
}

/// A node that holds one value.
#[derive(Default)]
struct Register<T> {
    value: T,
}

#[devts::node("register")]
impl<T: Value> Node for Register<T> {
    #[on]
    fn replicate(&mut self, event: Replicate<T>) {
        self.merge(event.value);
    }

    #[snapshot]
    fn snapshot(&self) -> T {
        self.value.clone()
    }

    #[restore]
    fn restore(&mut self, value: T) {
        self.value = value;
    }

    /// Keeps the greater value. A writer that starts in isolation counts from zero, and catches up when it
    /// merges with the other nodes.
    #[merge]
    fn merge(&mut self, value: T) {
        if value > self.value {
            self.value = value;
        }
    }
}

impl<T: Value> Register<T> {
    fn set(&mut self, value: T, cx: &mut Context<Self>) -> Result {
        cx.emit(Replicate { value: value.clone() })?;
        self.value = value;
        Ok(())
    }
}

fn main() -> ExitCode {
    run(async |runtime| {
        let port: u16 = argument(1, "PORT")?;
        let mut rest = std::env::args().skip(2).peekable();
        let writes = rest.next_if(|mode| mode == "w").is_some();
        let directory = rest.next();
        let stop = ctrl_c();
        let join = |process: &Process| kept(process.join(Register::<i64>::default()), directory.as_ref());
        let (process, node) = start_process(port, runtime, join).await?;
        node.with(move |register, cx| {
            say(register.value);
            cx.every(Duration::from_secs(1), move |register, cx| {
                if writes && let Err(error) = register.set(register.value + 1, cx) {
                    log::warn!("{error}");
                }
                say(register.value);
            });
        })
        .await?;
        process.run_until(stop).await
    })
}
