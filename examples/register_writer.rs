//! `register_writer PORT`: a second kind of node for the cluster of the `register` example. It appends each
//! new value to `register.txt` in its working directory. The two binaries share no code: they only agree on
//! the name and the fields of one event.
//!
//! ```sh
//! cargo run --example register 2233 w
//! cargo run --example register_writer 2233    # in a second terminal
//! ```

use devts::handlers::{Gap, Rejected};
use devts::{Context, Event, Node, Result, ctrl_c};
use devts_examples::{argument, run, start_process};
use serde::{Deserialize, Serialize};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::process::ExitCode;

const FILE: &str = "register.txt";

/// The event that `register` emits, declared again with the same name and fields.
#[derive(Serialize, Deserialize, Event)]
#[event("register.replicate")]
struct Replicate {
    value: i64,
}

/// Writes the values to the file.
#[derive(Default)]
struct Writer {
    last: Option<i64>,
}

#[devts::node("register-writer")]
impl Node for Writer {
    /// Handlers run one at a time, so the lines are written in event order. A handler must not block, so
    /// `unblock` moves the file I/O to another thread.
    #[on]
    async fn replicate(&mut self, event: Replicate, cx: &mut Context<Self>) -> Result {
        let Replicate { value } = event;
        if self.last != Some(value) {
            cx.unblock(move || append(value)).await?;
            self.last = Some(value);
        }
        Ok(())
    }

    async fn gap(&mut self, gap: Gap, _cx: &mut Context<Self>) {
        log::warn!("{FILE} is missing values that no node can resend: {gap:?}");
    }

    async fn rejected(&mut self, rejected: Rejected, _cx: &mut Context<Self>) {
        match &rejected {
            // Ignore events that are meant for other kinds of node.
            Rejected::Unknown { name, .. } if name != Replicate::NAME => (),
            _ => log::error!("{FILE} is missing a value: {rejected}"),
        }
    }
}

fn append(value: i64) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).open(FILE)?;
    // Write the line in a single call, so that a reader never sees a partial number.
    file.write_all(format!("{value}\n").as_bytes())
}

fn main() -> ExitCode {
    run(async |runtime| {
        let port: u16 = argument(1, "PORT")?;
        let stop = ctrl_c();
        let (process, _node) =
            start_process(port, runtime, |process| process.join(Writer::default())).await?;
        process.run_until(stop).await
    })
}
