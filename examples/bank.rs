//! `bank [ADDRESS DIRECTORY SEEDS]`: bank accounts as a Raft-replicated state machine. Run it in three
//! terminals:
//!
//! ```sh
//! cargo run --example bank 127.0.0.1:4001 /tmp/bank-1 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! cargo run --example bank 127.0.0.1:4002 /tmp/bank-2 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! cargo run --example bank 127.0.0.1:4003 /tmp/bank-3 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! ```
//!
//! Every second, each process pays 1 into the savings account and prints the sum of all accounts. Kill any
//! one process: the other two keep working, and the sum stays 0.
//!
//! Without arguments, the `DEVTS_*` variables of [`Process::from_env`] configure the process, as in a
//! deployment. If none is set, it runs alone, with its data in `./devts-data`.

#[path = "bank/machine.rs"]
mod machine;

use devts::{Process, Result};
use devts_examples::{process_from_arguments, run, say};
use devts_store::{Store, StoreHandle};
use machine::{Bank, Order};
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    run(async |runtime| -> Result {
        let shutdown = devts::ctrl_c();
        let (process, directory) = match std::env::args().len() {
            1 => (Process::from_env()?, "bank".into()),
            _ => process_from_arguments()?,
        };
        let process = process.with_runtime(runtime);
        let store = Store::on(process.disk(directory)?).machine::<Bank>();
        let node = process.join(store).await?;
        let account = node.address().to_string();
        let bank = StoreHandle::from(node.clone());
        let clock = node.clone();
        node.spawn(async move {
            loop {
                let order = Order::Pay { from: account.clone(), to: "savings".into(), amount: 1 };
                let savings = bank.apply(order).await;
                let sum = bank.read(|bank| bank.0.values().sum::<i64>()).await;
                say(format_args!("savings: {savings:?}, all accounts: {sum:?}"));
                clock.sleep(Duration::from_secs(1)).await;
            }
        });
        process.run_until(shutdown).await
    })
}
