//! A command that overflows the stack of a real process, whose program has no `Process` and no logger.

use super::id_in;
use bytes::Bytes;
use devts::rt::directory;
use devts::{Process, Result};
use devts_fixtures::store::ledger::{Hook, Ledger, POISON};
use devts_store::{At, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::hint::black_box;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// Makes a test binary act as the program, with this data directory.
const DATA: &str = "STORE_TEST_DATA";

fn overflow_the_stack(depth: u64) -> u64 {
    if black_box(depth) == u64::MAX { 0 } else { black_box([overflow_the_stack(depth + 1); 64])[0] }
}

#[derive(Default, Serialize, Deserialize)]
struct Entries(Vec<Bytes>);

impl Machine for Entries {
    const NAME: &'static str = "entries";
    type Command = Bytes;
    /// The number of entries.
    type Reply = usize;

    fn apply(&mut self, entry: Bytes, _: &mut At) -> usize {
        if entry == POISON {
            overflow_the_stack(0);
        }
        self.0.push(entry);
        self.0.len()
    }
}

/// Writes an entry, and in a new store also the poison. A store that has lost its data therefore aborts
/// again.
async fn serve<M: Machine<Command = Bytes, Reply = usize>>(store: Store<M>) -> Result {
    let store = StoreHandle::from(devts::join((), store).expect(1).await?);
    if store.apply("tea".into()).await? == 1 {
        store.apply(POISON.into()).await?;
    }
    Ok(store.node().stop().await?)
}

/// Runs the test `name` as the program until it names the command, and then once more with `DEVTS_SKIP`.
fn repair(name: &str) -> Result {
    let owner = Process::temporary()?;
    let run = |skip: &str| -> Result<_> {
        let mut program = Command::new(std::env::current_exe()?);
        program.args(["--exact", &format!("bugs::aborts::{name}"), "--nocapture"]);
        let output = devts_harness::run(program.env(DATA, owner.data_dir()?).env("DEVTS_SKIP", skip))?;
        Ok((output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned()))
    };
    let mut skip = None;
    for _ in 0..4 {
        let (is_success, errors) = run("")?;
        assert!(!is_success && errors.contains("overflowed its stack"), "{errors}");
        skip = skip.or(id_in(&errors));
    }
    let skip = skip.expect("the fourth start names the command");
    let copy = std::fs::read(owner.data_dir()?.join(format!("store/failed-command-{skip}.cbor")))?;
    assert!(copy.ends_with(POISON.as_bytes()));
    let (is_success, errors) = run("4711")?;
    assert!(!is_success && errors.contains("16 hexadecimal digits"), "{errors}");
    let (is_success, errors) = run(&skip)?;
    assert!(is_success, "{errors}");
    Ok(())
}

#[test]
fn stack_overflow_in_a_machine_is_named_and_skipped() -> Result {
    let Some(data) = std::env::var_os(DATA) else {
        return repair("stack_overflow_in_a_machine_is_named_and_skipped");
    };
    devts::block_on(serve(
        Store::on(devts::rt::directory(&Path::new(&data).join("store"))?).machine::<Entries>(),
    ))
}

#[test]
fn stack_overflow_in_a_disk_machine_is_named_and_skipped() -> Result {
    let Some(data) = std::env::var_os(DATA) else {
        return repair("stack_overflow_in_a_disk_machine_is_named_and_skipped");
    };
    let ledger = Ledger::open(directory(&Path::new(&data).join("engine"))?)?;
    let hook: Hook = Arc::new(|method| {
        if method == POISON {
            overflow_the_stack(0);
        }
        Ok(())
    });
    ledger.hook.with(|slot| *slot = Some(hook));
    devts::block_on(serve(
        Store::on(devts::rt::directory(&Path::new(&data).join("store"))?).disk_machine(ledger),
    ))
}
