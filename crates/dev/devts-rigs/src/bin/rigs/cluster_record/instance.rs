//! One instance. It keeps writing to each of its kinds, prints `wrote ID` for each acknowledged write, and
//! executes commands until stdin closes.

use crate::child::{self, keep_writing};
use devts::{Error, Event, Node, Process, Result};
use devts_nodes::Services;
use devts_nodes::store::{Store, StoreHandle};
use futures_util::future::{join, select};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

/// The pause between two writes of each kind.
const INTERVAL: Duration = Duration::from_millis(200);
const STORE: &str = "raft-store";
const KV: &str = "kv";
const QUEUES: &str = "raft-store/queues";
const IDS: &str = "ids";

/// What an instance runs.
#[derive(Clone, Copy)]
pub(super) enum Program {
    Store,
    Services,
    /// A node with `.data(..)`.
    Node,
}

impl Program {
    pub(super) const ALL: [Program; 3] = [Program::Store, Program::Services, Program::Node];

    pub(super) fn name(self) -> &'static str {
        match self {
            Program::Store => "store",
            Program::Services => "services",
            Program::Node => "node",
        }
    }

    /// Returns the kinds that have data. The id of each write starts with its kind.
    pub(super) fn kinds(self) -> &'static [&'static str] {
        match self {
            Program::Store => &[STORE],
            Program::Services => &[KV, QUEUES],
            Program::Node => &[IDS],
        }
    }

    /// Returns the subdirectories of those kinds.
    pub(super) fn directories(self) -> &'static [&'static str] {
        match self {
            Program::Store => &["store"],
            Program::Services => &["kv", "queues"],
            Program::Node => &[IDS],
        }
    }
}

pub(super) fn run(name: &str) -> Result {
    let program = Program::ALL.into_iter().find(|program| program.name() == name);
    match program.ok_or_else(|| Error::msg(format!("there is no program named {name:?}")))? {
        Program::Store => child::run(run_store),
        Program::Services => child::run(run_services),
        Program::Node => child::run(run_node),
    }
}

async fn run_store(process: Process) -> Result {
    let store = StoreHandle::from(process.join(Store::on(process.disk("store")?)).await?);
    let writes = keep_writing(store.node(), INTERVAL, STORE, async |id| Ok(store.put(id, "").await?));
    serve(&process, writes, async || Ok(store.scan("").await?.into_iter().map(|(key, _)| key).collect()))
        .await
}

async fn run_services(process: Process) -> Result {
    let services = Services::start(&process).await?;
    let kv = services.kv();
    let store = services.store();
    let writes = join(
        keep_writing(kv.node(), INTERVAL, KV, async |id| Ok(kv.put(id, "").await?)),
        keep_writing(kv.node(), INTERVAL, QUEUES, async |id| Ok(store.put(id, "").await?)),
    );
    let list = async || {
        let mut ids = Vec::from_iter(kv.scan(KV).await?.into_iter().map(|(key, _)| key));
        ids.extend(store.scan(QUEUES).await?.into_iter().map(|(key, _)| key));
        Ok(ids)
    };
    serve(&process, writes, list).await
}

async fn run_node(process: Process) -> Result {
    let node = process.join(Ids::default()).data(process.path(IDS)?).await?;
    let write = async |id| Ok(node.emit(Add(id)).include_self().everywhere().await?);
    let list = async || Ok(node.with(|ids, _| Vec::from_iter(ids.0.clone())).await?);
    serve(&process, keep_writing(&node, INTERVAL, IDS, write), list).await
}

async fn serve(
    process: &Process,
    writes: impl Future,
    list: impl AsyncFn() -> Result<Vec<String>>,
) -> Result {
    let commands = child::serve(async |command| match command {
        ["probe"] => Ok(process.can_serve().map(|()| String::new())?),
        ["ready"] => Ok(process.ready().map(|()| String::new())?),
        ["list"] => Ok(list().await?.join(" ")),
        _ => Err(Error::msg("unknown command")),
    });
    let server = async {
        select(pin!(writes), pin!(commands)).await;
    };
    process.run_until(server).await
}

#[derive(Serialize, Deserialize, Event)]
#[event("ids.add")]
struct Add(String);

#[derive(Default)]
struct Ids(BTreeSet<String>);

#[devts::node("ids")]
impl Node for Ids {
    #[on]
    fn on_add(&mut self, Add(id): Add) {
        self.0.insert(id);
    }

    #[snapshot]
    fn snapshot(&self) -> BTreeSet<String> {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, ids: BTreeSet<String>) {
        self.0 = ids;
    }

    #[merge]
    fn merge(&mut self, ids: BTreeSet<String>) {
        self.0.extend(ids);
    }
}
