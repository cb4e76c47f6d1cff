//! One instance. It keeps writing numbers from its argument on, and prints these lines:
//!
//! | line | meaning |
//! |---|---|
//! | `wrote KIND NUMBER.` | the write has been acknowledged |
//! | `has KIND NUMBER NUMBER.` | the local replica has exactly these numbers |
//! | `installing.` | the disk machine is installing a snapshot |

use super::Kind;
use super::nodes::{Add, InFile, InMemory, KEPT_PADDINGS, PADDING};
use devts::{Bytes, NodeHandle, Process, Result};
use devts_examples::{argument, say};
use devts_nodes::store::{OnDisk, Store, StoreHandle};
use devts_nodes::{Kv, KvHandle};
use futures_util::future::{join, join_all, select};
use std::collections::BTreeSet;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

const WRITE_INTERVAL: Duration = Duration::from_millis(25);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn main() -> ExitCode {
    devts_examples::run(async |runtime| {
        let first: u64 = argument(3, "FIRST")?;
        let process = Process::from_env()?.with_runtime(runtime);
        let program = Program::start(&process).await?;
        let writers = join_all(Kind::ALL.map(|kind| program.keep_writing(kind, first)));
        let work = pin!(join(writers, program.keep_reporting()));
        // Stdin closes when the rig ends, however that happens.
        let input = crate::child::lines();
        process.run_until(async { _ = select(work, pin!(input.recv())).await }).await
    })
}

struct Program {
    machine: StoreHandle<InMemory>,
    disk_machine: StoreHandle<OnDisk<InFile>>,
    engine: InFile,
    kv: KvHandle,
    node: NodeHandle<InMemory>,
}

impl Program {
    async fn start(process: &Process) -> Result<Program> {
        let engine = InFile::open(process.disk("engine")?)?;
        let machine = Store::on(process.disk(Kind::Machine.name())?).machine();
        let disk_machine = Store::on(process.disk(Kind::DiskMachine.name())?).disk_machine(engine.clone());
        Ok(Program {
            machine: process.join(machine).await?.into(),
            disk_machine: process.join(disk_machine).await?.into(),
            kv: process.join(Kv::default()).data(process.path(Kind::Kv.name())?).await?.into(),
            node: process.join(InMemory::default()).data(process.path(Kind::Node.name())?).await?,
            engine,
        })
    }

    async fn keep_writing(&self, kind: Kind, first: u64) {
        let padding = Bytes::from(vec![b'.'; PADDING]);
        for number in first..u64::MAX {
            match self.write(kind, Add(number, padding.clone())).await {
                Ok(()) => say(format_args!("wrote {} {number}.", kind.name())),
                Err(error) => log::info!("cannot write to {}: {error}", kind.name()),
            }
            self.node.sleep(WRITE_INTERVAL).await;
        }
    }

    async fn write(&self, kind: Kind, add: Add) -> Result {
        match kind {
            Kind::Machine => self.machine.apply(add).await?,
            Kind::DiskMachine => self.disk_machine.apply(add).await?,
            Kind::Kv => {
                let Add(number, padding) = add;
                let slot = format!("padding/{}", number % KEPT_PADDINGS as u64);
                self.kv.put_all([(format!("number/{number}"), Bytes::default()), (slot, padding)]).await?;
            }
            Kind::Node => {
                let turn = self.node.with(|state, cx| cx.emit(add.clone()).map(|_| state.insert(add)));
                turn.await??;
            }
        }
        Ok(())
    }

    async fn keep_reporting(&self) {
        loop {
            for kind in Kind::ALL {
                let Ok(numbers) = self.read(kind).await else { continue };
                let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
                say(format_args!("has {} {}.", kind.name(), numbers.join(" ")));
            }
            self.node.sleep(REPORT_INTERVAL).await;
        }
    }

    async fn read(&self, kind: Kind) -> Result<BTreeSet<u64>> {
        Ok(match kind {
            Kind::Machine => self.machine.read_local(|state| state.numbers.clone()).await?,
            Kind::DiskMachine => self.engine.numbers(),
            Kind::Kv => {
                let entries = self.kv.scan("number/").await?;
                entries.iter().filter_map(|(key, _)| key.strip_prefix("number/")?.parse().ok()).collect()
            }
            Kind::Node => self.node.with(|state, _| state.numbers.clone()).await?,
        })
    }
}
