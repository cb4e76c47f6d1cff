//! An instance with a `Store`, a `Kv` and a chat node, which either have a port each or share one.

use crate::child::{self, keep_writing};
use devts::security::Keyring;
use devts::{Error, Node, NodeHandle, Result};
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::{Kv, KvHandle};
use futures_util::future::{join, select};
use std::collections::BTreeSet;
use std::env::var;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

/// The variable with the port of the `Kv`, which that of the chat node follows.
pub(super) const SECOND_PORT: &str = "ROLLING_SECOND_PORT";
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Stands in for the service's own node.
struct Chat;

#[devts::node("chat")]
impl Node for Chat {}

pub(super) fn one_port() -> Result {
    child::run(async |process| {
        let store = process.join(Store::open(process.path("store")?)?).await?;
        let kv = process.join(Kv::default()).data(process.path("kv")?).await?;
        process.join(Chat).await?;
        process.run_until(work(store, kv)).await
    })
}

pub(super) fn three_ports() -> Result {
    child::run(async |_| {
        let keys = Keyring::from_env("DEVTS_KEYS")?;
        let data = PathBuf::from(var("DEVTS_DATA")?);
        let address: SocketAddr = var("DEVTS_BIND")?.parse()?;
        let port: u16 = var(SECOND_PORT)?.parse()?;
        let store = devts::join(var("DEVTS_SEEDS")?, Store::open(data.join("store"))?);
        let store = store.expect(3).bind(address).security(keys.clone()).await?;
        let kv = devts::join(address, Kv::default()).must_join().data(data.join("kv"));
        let kv = kv.bind(port).security(keys.clone()).await?;
        let chat = devts::join(address, Chat).must_join().bind(port + 1).security(keys).await?;
        devts::run_until(work(store.clone(), kv.clone()), [&chat, &kv, &store]).await
    })
}

/// Writes new keys to both maps, and executes commands, until stdin closes.
async fn work(store: NodeHandle<Store>, kv: NodeHandle<Kv>) {
    let store = StoreHandle::from(store);
    let kv = KvHandle::from(kv);
    let writes = join(
        keep_writing(kv.node(), WRITE_INTERVAL, "store", async |key| Ok(store.put(key, "").await?)),
        keep_writing(kv.node(), WRITE_INTERVAL, "kv", async |key| Ok(kv.put(key, "").await?)),
    );
    let commands = child::serve(async |command| match command {
        ["view"] => {
            let view = kv.node().view();
            let ports: BTreeSet<u16> = view.iter().map(|member| member.address.port()).collect();
            Ok(format!("{} members on {} ports", view.len(), ports.len()))
        }
        ["keys"] => {
            let store_keys = store.scan("").await?.into_iter().map(|(key, _)| key);
            let kv_keys = kv.scan("").await?.into_iter().map(|(key, _)| key);
            Ok(Vec::from_iter(store_keys.chain(kv_keys)).join(" "))
        }
        _ => Err(Error::msg("unknown command")),
    });
    select(pin!(writes), pin!(commands)).await;
}
