//! The gRPC server, and what its services share.

mod clients;
mod kv;
mod leases;
mod memory;
mod status;
mod validation;
mod watch;

use crate::machine::{Command, Engine, Reply};
use crate::model::{Rows, read::Read};
use devts::toolkit::unblock_disk;
use devts_example_server::budget::SMALL_BYTES;
use devts_store::{InvalidKind, OnDisk, StoreError, StoreHandle};
use etcd_client::proto::*;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Response, Status};

/// A client that does not respond to a ping within 20 s is disconnected.
const PING_INTERVAL: Duration = Duration::from_secs(10);

type Result<T = ()> = std::result::Result<T, Status>;
type Answer<T> = Result<Response<T>>;
type Stream<T> = ReceiverStream<Result<T>>;

#[derive(Clone)]
struct Etcd {
    store: StoreHandle<OnDisk<Engine>>,
    engine: Engine,
    cluster_id: u64,
    member_id: u64,
    stopping: CancellationToken,
}

pub async fn serve(
    address: SocketAddr,
    store: StoreHandle<OnDisk<Engine>>,
    engine: Engine,
    shutdown: impl Future<Output = ()>,
) -> devts::Result {
    // The files of a replaced instance are empty until then, and serializable reads would show that.
    while let Err(error) = store.barrier().await {
        log::info!("not serving yet: {error}");
        tokio::time::sleep(leases::TICK).await;
    }
    let cluster_id = store.id().await?;
    let member_id = store.disk_id().await?;
    let etcd = Etcd { store, engine, cluster_id, member_id, stopping: CancellationToken::new() };
    let listener = TcpListener::bind(address).await?;
    log::info!("serving etcd's API at {}", listener.local_addr()?);
    let routes = memory::within_budgets(Routes::new(PbKvServer::new(etcd.clone())))
        .add_service(PbWatchServer::new(etcd.clone()).max_decoding_message_size(SMALL_BYTES))
        .add_service(PbLeaseServer::new(etcd.clone()).max_decoding_message_size(SMALL_BYTES))
        .add_service(PbMaintenanceServer::new(etcd.clone()).max_decoding_message_size(SMALL_BYTES));
    let server = Server::builder()
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .add_routes(routes)
        .serve_with_incoming_shutdown(clients::accept(listener)?, async {
            shutdown.await;
            etcd.stopping.cancel();
        });
    tokio::select! {
        served = server => Ok(served?),
        failure = etcd.expire_leases() => failure,
    }
}

fn failed(error: devts::Error) -> Status {
    error.downcast_ref().cloned().unwrap_or_else(|| Status::unavailable(error.to_string()))
}

/// Clients recognize etcd's errors by their texts.
fn refused(error: StoreError) -> Status {
    match error {
        StoreError::NoMajority => Status::unavailable("etcdserver: no leader"),
        StoreError::Unknown => Status::unavailable("etcdserver: request timed out"),
        StoreError::Busy => Status::resource_exhausted("etcdserver: too many requests"),
        StoreError::StorageFull => Status::resource_exhausted("etcdserver: mvcc: database space exceeded"),
        _ if error.invalid_kind() == Some(InvalidKind::TooLarge) => {
            Status::invalid_argument("etcdserver: request is too large")
        }
        _ => Status::unavailable(error.to_string()),
    }
}

impl Etcd {
    fn header(&self, revision: i64) -> Option<PbResponseHeader> {
        let raft_term = self.store.leader().map_or(0, |leader| leader.term);
        Some(PbResponseHeader { cluster_id: self.cluster_id, member_id: self.member_id, revision, raft_term })
    }

    async fn apply(&self, command: Command) -> Result<Reply> {
        self.store.apply(command).await.map_err(refused)?
    }

    /// Returns the revision of the local replica.
    fn revision(&self) -> Result<i64> {
        self.engine.read().and_then(|rows| rows.revision()).map_err(failed)
    }

    /// Returns the result of `read`, and the header for it.
    async fn read<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        read: impl FnOnce(&Rows) -> devts::Result<T> + Send + 'static,
    ) -> Result<(T, Option<PbResponseHeader>)> {
        if is_linearizable {
            self.store.barrier().await.map_err(refused)?;
        }
        let rows = self.engine.read().map_err(failed)?;
        let header = self.header(rows.revision().map_err(failed)?);
        Ok((unblock_disk(self.store.node(), move || read(&rows)).await.map_err(failed)?, header))
    }

    /// Runs the task of a stream until its client leaves, or until the server stops and would wait for it.
    fn stream<T: Send + 'static, F>(
        &self,
        serve: impl FnOnce(Etcd, Sender<Result<T>>) -> F,
    ) -> Answer<Stream<T>>
    where
        F: Future<Output = Result> + Send + 'static,
    {
        let (out, responses) = channel(4);
        let serving = self.stopping.clone().run_until_cancelled_owned(serve(self.clone(), out.clone()));
        tokio::spawn(async move {
            let outcome = tokio::select! {
                outcome = serving => outcome.unwrap_or(Err(refused(StoreError::Stopped))),
                () = out.closed() => Ok(()),
            };
            if let Err(status) = outcome {
                _ = out.send(Err(status)).await;
            }
        });
        Ok(Response::new(responses.into()))
    }
}
