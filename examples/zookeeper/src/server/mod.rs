//! Serves the clients of one instance.

mod connection;
mod handshake;
mod hub;
mod memory;
mod packets;
mod pipeline;
mod reads;
mod session;
mod watches;
mod words;

use crate::tree::sessions::TICK;
use crate::tree::{Command, Tree};
use devts_example_server::connections::Connections;
use devts_store::StoreHandle;
use hub::Hub;
use log::{info, warn};
use memory::Budgets;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

type Store = StoreHandle<Tree>;

/// Serves until the store stops. Dropping the future closes all connections. A limit of 0 means none.
pub async fn serve(
    listener: TcpListener,
    store: Store,
    connections: Connections,
    connections_per_host: usize,
) {
    let hub = Hub::default();
    tokio::select! {
        () = hub.keep_dispatching(&store) => {}
        () = keep_ticking(&store) => {}
        () = keep_accepting(listener, &store, &hub, connections, connections_per_host) => {}
    }
}

/// Every instance runs this. It does no harm if a former leader submits a tick too.
async fn keep_ticking(store: &Store) {
    loop {
        sleep(TICK).await;
        if let Some(leader) = store.leader().filter(|leader| leader.is_local)
            && store.read_local(|tree| tree.sessions.count() > 0).await == Ok(true)
            && let Err(error) = store.apply(Command::Tick { term: leader.term }).await
        {
            warn!("cannot expire sessions: {error}");
        }
    }
}

async fn keep_accepting(
    listener: TcpListener,
    store: &Store,
    hub: &Hub,
    connections: Connections,
    connections_per_host: usize,
) {
    let budgets = Budgets::new();
    let mut tasks = JoinSet::new();
    let mut hosts = Hosts::default();
    loop {
        let (socket, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!("cannot accept a connection: {error}");
                sleep(TICK).await;
                continue;
            }
        };
        while tasks.try_join_next().is_some() {}
        let of_host = hosts.add_connection(peer.ip());
        if connections_per_host != 0 && Arc::strong_count(&of_host) > connections_per_host {
            warn!("refused {peer}: its host has {connections_per_host} connections (MAX_CLIENT_CNXNS)");
            continue;
        }
        let Some(slot) = connections.admit().await else { continue };
        let serving = handshake::serve(socket, slot.clone(), budgets.clone(), store.clone(), hub.clone());
        tasks.spawn(async move {
            let served = tokio::select! {
                served = serving => served,
                reason = slot.closed() => Err(reason.into()),
            };
            if let Err(error) = served {
                info!("closed the connection of {peer}: {error:#}");
            }
            drop(of_host);
        });
    }
}

/// Counts the connections of each host.
#[derive(Default)]
struct Hosts(HashMap<IpAddr, Weak<()>>);

impl Hosts {
    /// Each connection of a host holds a clone of the result.
    fn add_connection(&mut self, host: IpAddr) -> Arc<()> {
        self.0.get(&host).and_then(Weak::upgrade).unwrap_or_else(|| {
            self.0.retain(|_, slot| slot.strong_count() > 0);
            let slot = Arc::new(());
            self.0.insert(host, Arc::downgrade(&slot));
            slot
        })
    }
}
