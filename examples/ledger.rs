//! `ledger ADDRESS DIRECTORY SEEDS`: a replicated list of lines that each of three nodes persists on disk.
//!
//! A client appends a line with the request [`Book`], and lists the lines of a node with [`Numbers`].

use devts::{Context, Event, Node, Process, Result};
use devts_examples::{argument, run};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// A client's request to append a line. The response is sent once the node has persisted the line.
#[derive(Serialize, Deserialize, Event)]
#[event("ledger.book")]
pub(crate) struct Book(pub u64, pub String);

/// Replicates a new line to all other nodes.
#[derive(Serialize, Deserialize, Event)]
#[event("ledger.booked")]
pub(crate) struct Booked(u64, String);

/// Requests the numbers of all lines that a node has.
#[derive(Serialize, Deserialize, Event)]
#[event("ledger.numbers", reply = BTreeSet<u64>)]
pub(crate) struct Numbers;

#[derive(Default)]
struct Ledger(BTreeMap<u64, String>);

#[devts::node("ledger")]
impl Node for Ledger {
    #[on]
    fn book(&mut self, Book(number, line): Book, cx: &mut Context<Self>) -> Result {
        cx.emit(Booked(number, line.clone()))?;
        self.0.insert(number, line);
        Ok(())
    }
    #[on]
    fn booked(&mut self, Booked(number, line): Booked) {
        self.0.insert(number, line);
    }
    #[on]
    fn numbers(&mut self, _: Numbers) -> BTreeSet<u64> {
        self.0.keys().copied().collect()
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeMap<u64, String> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeMap<u64, String>) {
        self.0 = lines;
    }
    #[merge]
    fn merge(&mut self, lines: BTreeMap<u64, String>) {
        self.0.extend(lines);
    }
}

pub(crate) fn main() -> ExitCode {
    run(async |runtime| {
        let [address, directory, seeds] =
            [argument::<String>(1, "ADDRESS")?, argument(2, "DIRECTORY")?, argument(3, "SEEDS")?];
        let shutdown = devts::ctrl_c();
        let process = Process::new(&*seeds).with_runtime(runtime);
        process.join(Ledger::default()).expect(3).bind(address).data(directory).await?;
        process.run_until(shutdown).await
    })
}
