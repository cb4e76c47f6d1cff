//! A disk machine without an engine, so that only the code of devts is counted.

#![allow(clippy::print_stdout, reason = "programs print their results")]

use devts::{Process, Result};
use devts_store::{At, DiskMachine, Snapshot, Store, StoreHandle};

#[derive(Default)]
struct Words {
    words: Vec<Vec<u8>>,
    position: Option<Vec<u8>>,
}

impl DiskMachine for Words {
    const NAME: &'static str = "words";
    type Command = String;
    type Reply = bool;

    fn apply(&mut self, batch: Vec<(String, At)>, position: &[u8]) -> Result<Vec<bool>> {
        let replies = vec![true; batch.len()];
        self.words.extend(batch.into_iter().map(|(word, _)| word.into_bytes()));
        self.position = Some(position.to_vec());
        Ok(replies)
    }

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn sync(&mut self) -> Result {
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.words.clone().into_iter().map(Ok)))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        self.words = snapshot.collect::<std::result::Result<_, _>>()?;
        self.position = Some(position.to_vec());
        Ok(())
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

fn main() -> Result {
    devts::block_on(async {
        let process = Process::from_env()?;
        let store = Store::on(process.disk("raft")?).disk_machine(Words::default());
        let words = StoreHandle::from(process.join(store).await?);
        println!("{}", words.apply("tea".into()).await?);
        words.barrier().await?;
        process.run_until(std::future::pending::<()>()).await
    })
}
