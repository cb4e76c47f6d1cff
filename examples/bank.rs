//! `bank ADDRESS DIRECTORY SEEDS`: bank accounts as a Raft-replicated state machine. Run it in three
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

#[path = "bank/machine.rs"]
mod machine;

use devts::{Process, Result};
use devts_examples::{argument, keyed, run, say};
use devts_store::{Store, StoreHandle};
use machine::{Bank, Order};
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    run(async |runtime| -> Result {
        let [address, directory, seeds] =
            [argument::<String>(1, "ADDRESS")?, argument(2, "DIRECTORY")?, argument(3, "SEEDS")?];
        let shutdown = devts::ctrl_c();
        let store = Store::open(directory)?.machine::<Bank>();
        let process = Process::new(&*seeds).with_runtime(runtime);
        let node = keyed(process.join(store).expect(3).bind(&*address))?.await?;
        let bank = StoreHandle::from(node.clone());
        let clock = node.clone();
        node.spawn(async move {
            loop {
                let order = Order::Pay { from: address.clone(), to: "savings".into(), amount: 1 };
                let savings = bank.apply(order).await;
                let sum = bank.read(|bank| bank.0.values().sum::<i64>()).await;
                say(format_args!("savings: {savings:?}, all accounts: {sum:?}"));
                clock.sleep(Duration::from_secs(1)).await;
            }
        });
        process.run_until(shutdown).await
    })
}
