//! `jobs [ADDRESS DIRECTORY SEEDS]`: a job that runs once per second on exactly one of three processes,
//! guarded by a lease. Run it in three terminals:
//!
//! ```sh
//! cargo run --example jobs 127.0.0.1:4001 /tmp/jobs-1 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! cargo run --example jobs 127.0.0.1:4002 /tmp/jobs-2 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! cargo run --example jobs 127.0.0.1:4003 /tmp/jobs-3 127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003
//! ```
//!
//! The lease holder prints reports. If you stop it with ctrl-c, another process takes over immediately. If
//! you kill it with `kill -9` or pause it with `kill -STOP`, another takes over after six seconds. To run on
//! three hosts, generate a key with `devts keygen` and set `DEVTS_KEYS` to it on each host. After their first
//! start, create the cluster with `devts init ADDRESS`.
//!
//! Without arguments, the `DEVTS_*` variables of [`Process::from_env`] configure the process, as in a
//! deployment. If none is set, it runs alone, with its data in `./devts-data`.

use devts::{Process, Result};
use devts_examples::{process_from_arguments, run, say};
use devts_store::{Store, StoreHandle};
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    run(async |runtime| -> Result {
        let shutdown = devts::ctrl_c();
        let (process, directory) = match std::env::args().len() {
            1 => (Process::from_env()?, "jobs".into()),
            _ => process_from_arguments()?,
        };
        let process = process.with_runtime(runtime);
        let node = process.join(Store::on(process.disk(directory)?)).await?;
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
