//! `jobs ADDRESS DIRECTORY SEEDS`: a job that runs once per second on exactly one of three processes, guarded
//! by a lease. Run it in three terminals:
//!
//! ```sh
//! cargo run --example jobs 127.0.0.1:4001 /tmp/jobs-1 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! cargo run --example jobs 127.0.0.1:4002 /tmp/jobs-2 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! cargo run --example jobs 127.0.0.1:4003 /tmp/jobs-3 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! ```
//!
//! The lease holder prints reports. If you stop it with ctrl-c, another process takes over immediately. If
//! you kill it with `kill -9` or pause it with `kill -STOP`, another takes over after six seconds. To run on
//! three hosts, generate a key with `devts keygen` and set `DEVTS_KEYS` to it on each host.

use devts::{Process, Result};
use devts_examples::{argument, keyed, run, say};
use devts_store::{Store, StoreHandle};
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    run(async |runtime| -> Result {
        let [address, directory, seeds] =
            [argument::<String>(1, "ADDRESS")?, argument(2, "DIRECTORY")?, argument(3, "SEEDS")?];
        let shutdown = devts::ctrl_c();
        let store = Store::open(directory)?;
        let process = Process::new(&*seeds).with_runtime(runtime);
        let node = keyed(process.join(store).expect(3).bind(address))?.await?;
        let clock = node.clone();
        let lease = StoreHandle::from(node.clone()).lease("report").duration(Duration::from_secs(5));
        lease.spawn(async move |lease| {
            loop {
                let second = clock.wall().as_secs();
                if lease.once(second).await? {
                    say(format_args!("report {second} fence {}", lease.fence()));
                }
                clock.sleep(Duration::from_millis(200)).await;
            }
        });
        process.run_until(shutdown).await
    })
}
