//! A file in which a bit of a value has flipped is refused.

use devts::{Process, Result};
use devts_etcd::machine::Engine;
use devts_store::{DiskMachine, Snapshot};

#[test]
fn file_with_a_damaged_value_is_refused() -> Result {
    const VALUE: &[u8] = b"the balance is 100";
    let process = Process::temporary()?;
    let directory = process.path("etcd")?;
    let mut engine = Engine::open(&directory)?;
    engine.install(Snapshot::new(std::iter::empty()), VALUE)?;
    let file = engine.file.clone();
    drop(engine);

    let mut content = std::fs::read(&file)?;
    let at = content.windows(VALUE.len()).position(|window| window == VALUE);
    content[at.expect("the file contains the value")] ^= 1;
    std::fs::write(&file, content)?;
    let error = Engine::open(&directory).err().map(|error| error.to_string());
    assert!(error.as_ref().is_some_and(|error| error.contains("corrupted")), "{error:?}");
    Ok(())
}
