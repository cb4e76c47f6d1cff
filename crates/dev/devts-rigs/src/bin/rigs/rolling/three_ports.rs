//! An instance whose `Store`, `Kv` and chat node each have a port, and the workload of all instances.

use devts::security::Keyring;
use devts::{Node, NodeHandle, Result};
use devts_examples::say;
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::{Kv, KvHandle};
use futures_util::future::{join, select};
use std::collections::BTreeSet;
use std::env::var;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Stands in for the service's own node.
pub(crate) struct Chat;

#[devts::node("chat")]
impl Node for Chat {}

pub(crate) fn init_logging() {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
}

pub(crate) fn main() -> Result {
    init_logging();
    devts::block_on(async {
        let keys = Keyring::from_env("DEVTS_KEYS")?;
        let data = PathBuf::from(var("DEVTS_DATA")?);
        let address: SocketAddr = var("DEVTS_BIND")?.parse()?;
        let store = devts::join(var("DEVTS_SEEDS")?, Store::open(data.join("store"))?);
        let store = store.expect(3).bind(address).security(keys.clone()).await?;
        let kv = devts::join(address, Kv::default()).must_join().data(data.join("kv"));
        let kv = kv.bind(address.port() + 1).security(keys.clone()).await?;
        let chat = devts::join(address, Chat).must_join().bind(address.port() + 2).security(keys).await?;
        devts::run_until(work(store.clone(), kv.clone()), [&chat, &kv, &store]).await
    })
}

/// Writes new keys to both maps until stdin closes, and prints `wrote KEY` for each acknowledged write.
///
/// For each line on stdin, it prints `has MEMBERS PORTS KEY..`: its view and the keys of both maps.
pub(crate) async fn work(store: NodeHandle<Store>, kv: NodeHandle<Kv>) {
    let prefix = var("ROLLING_PREFIX").expect("the rig sets ROLLING_PREFIX");
    let store = StoreHandle::from(store);
    let kv = KvHandle::from(kv);
    let writes = join(
        keep_writing(&kv, format!("store/{prefix}"), async |key| store.put(key, "").await.is_ok()),
        keep_writing(&kv, format!("kv/{prefix}"), async |key| kv.put(key, "").await.is_ok()),
    );
    select(pin!(writes), pin!(report_on_request(&store, &kv))).await;
}

async fn keep_writing(clock: &KvHandle, prefix: String, write: impl AsyncFn(&str) -> bool) {
    for number in 0_u64.. {
        let key = format!("{prefix}/{number}");
        if write(&key).await {
            say(format_args!("wrote {key}"));
        }
        clock.node().sleep(WRITE_INTERVAL).await;
    }
}

async fn report_on_request(store: &StoreHandle, kv: &KvHandle) {
    let (sender, requests) = async_channel::bounded(1);
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|_| sender.send_blocking(())));
    while requests.recv().await.is_ok() {
        // A map that cannot be read reports no keys, and the rig repeats its request.
        let store_keys = store.scan("").await.unwrap_or_default().into_iter().map(|(key, _)| key);
        let kv_keys = kv.scan("").await.unwrap_or_default().into_iter().map(|(key, _)| key);
        let keys: Vec<String> = store_keys.chain(kv_keys).collect();
        let view = kv.node().view();
        let ports: BTreeSet<u16> = view.iter().map(|member| member.address.port()).collect();
        say(format_args!("has {} {} {}", view.len(), ports.len(), keys.join(" ")));
    }
}
