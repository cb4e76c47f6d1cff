//! A store without a state machine: its map and a lease.

#![allow(clippy::print_stdout, reason = "programs print their results")]

use devts::{Process, Result};
use devts_store::{Store, StoreHandle};

fn main() -> Result {
    devts::block_on(async {
        let process = Process::from_env()?;
        let store = StoreHandle::from(process.join(Store::on(process.disk("store")?)).await?);
        store.put("tea", "green").await?;
        println!("{:?} {:?}", store.get("tea").await?, store.scan("t").await?);
        store.delete("tea").await?;
        store.lease("kettle").spawn(async |lease| {
            println!("{}", lease.once(1).await?);
            Ok(())
        });
        store.lease("clock").schedule("* * * * *", "UTC")?.spawn(async |_, due| {
            println!("{due:?}");
            Ok(())
        });
        process.run_until(std::future::pending::<()>()).await
    })
}
