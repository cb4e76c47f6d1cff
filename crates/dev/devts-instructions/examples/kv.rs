//! A `Kv` that is read, written and watched.

#![allow(clippy::print_stdout, reason = "programs print their results")]

use devts::{Process, Result};
use devts_nodes::{Kv, KvHandle};

fn main() -> Result {
    devts::block_on(async {
        let process = Process::from_env()?;
        let kv = KvHandle::from(process.join(Kv::default()).await?);
        let (flags, mut changes) = kv.watch("flag/").await?;
        kv.put("flag/dark", "on").await?;
        println!("{} {:?} {:?}", flags.len(), kv.get("flag/dark").await?, changes.next().await);
        kv.delete("flag/dark").await?;
        process.run_until(std::future::pending::<()>()).await
    })
}
