//! One replica of a table, on devts or on hiqlite.

use crate::example::machine::Sqlite;
use crate::request::Request;
use devts::{Error, Process, Result};
use devts_store::{OnDisk, Store, StoreHandle};
use hiqlite::{LogSync, NodeConfig, Param};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::PathBuf;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, text TEXT)";
const INSERT: &str = "INSERT INTO notes (text) VALUES (?)";

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Side {
    Devts,
    HiqliteWithFsync,
    /// Confirms a write before its fsync.
    HiqliteByDefault,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) side: Side,
    pub(crate) directory: PathBuf,
    /// The position of this replica in `addresses`.
    pub(crate) index: usize,
    /// Each replica's address for Raft, and a second one that only hiqlite needs.
    pub(crate) addresses: Vec<[String; 2]>,
}

#[derive(Clone)]
pub(crate) enum Table {
    Devts(StoreHandle<OnDisk<Sqlite>>),
    Hiqlite(hiqlite::Client),
}

impl Table {
    pub(crate) async fn start(settings: Settings) -> Result<Table> {
        match settings.side {
            Side::Devts => start_devts(settings).await,
            Side::HiqliteWithFsync | Side::HiqliteByDefault => start_hiqlite(settings).await,
        }
    }

    pub(crate) async fn insert(&self, text: &str) -> Result {
        let inserted = match self {
            Table::Devts(store) => {
                let statements = serde_json::to_string(&[[INSERT, text]])?;
                store.apply(Request::parse(&statements, false).map_err(Error::msg)?).await?[0]["rows_affected"]
                    == 1
            }
            Table::Hiqlite(client) => client.execute(INSERT, vec![Param::from(text)]).await? == 1,
        };
        if inserted { Ok(()) } else { Err(Error::msg("a row was not inserted")) }
    }

    pub(crate) async fn is_leader(&self) -> Result<bool> {
        match self {
            Table::Devts(store) => {
                let mut statuses = devts_store::status(store.node()).await.into_iter();
                Ok(statuses
                    .any(|(id, status)| id == store.node().id() && status.is_ok_and(|ours| ours.leads)))
            }
            Table::Hiqlite(client) => Ok(client.metrics_db().await?.state.is_leader()),
        }
    }
}

async fn start_devts(Settings { directory, index, addresses, .. }: Settings) -> Result<Table> {
    let seeds: Vec<&str> = addresses.iter().map(|[raft, _]| raft.as_str()).collect();
    let process = Process::from_vars([
        ("DEVTS_BIND", seeds[index].to_string()),
        ("DEVTS_SEEDS", seeds.join(",")),
        ("DEVTS_EXPECT", seeds.len().to_string()),
        ("DEVTS_DATA", directory.display().to_string()),
    ])?;
    let store = Store::on(process.disk("raft")?).disk_machine(Sqlite::open(process.path("sqlite")?)?);
    let store = StoreHandle::from(process.join(store).await?);
    store.apply(Request::parse(&json!([CREATE]).to_string(), false).map_err(Error::msg)?).await?;
    Ok(Table::Devts(store))
}

async fn start_hiqlite(Settings { side, directory, index, addresses }: Settings) -> Result<Table> {
    let nodes = addresses.into_iter().zip(1..);
    let mut config = NodeConfig {
        node_id: index as u64 + 1,
        nodes: nodes.map(|([addr_raft, addr_api], id)| hiqlite::Node { id, addr_raft, addr_api }).collect(),
        listen_addr_raft: "127.0.0.1".into(),
        listen_addr_api: "127.0.0.1".into(),
        data_dir: directory.display().to_string().into(),
        secret_raft: "a benchmark on loopback".into(),
        secret_api: "a benchmark on loopback".into(),
        ..NodeConfig::default()
    };
    if side == Side::HiqliteWithFsync {
        config.wal_sync = LogSync::Immediate;
    }
    let client = hiqlite::start_node(config).await?;
    client.wait_until_healthy_db().await;
    client.execute(CREATE, Vec::new()).await?;
    Ok(Table::Hiqlite(client))
}
