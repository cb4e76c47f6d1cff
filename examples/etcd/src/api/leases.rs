//! The service `Lease`, and the task that lets leases expire.

use super::{Answer, Etcd, Stream};
use crate::machine::{Command, Reply};
use crate::model::Rows;
use crate::model::leases::{clock, keys_of, lease, leases};
use etcd_client::proto::*;
use futures_util::{TryFutureExt, TryStreamExt};
use std::pin::pin;
use std::time::Duration;
use tonic::{Request, Response, Streaming};

pub(super) const TICK: Duration = Duration::from_millis(500);

impl Etcd {
    /// Every instance runs this. It does no harm if a former leader submits the command too.
    pub(super) async fn expire_leases(&self) -> devts::Result {
        loop {
            tokio::time::sleep(TICK).await;
            let has_leases = leases(&self.engine.read()?)?.next().is_some();
            if has_leases && self.store.leader().is_some_and(|leader| leader.is_local) {
                _ = self.store.apply(Command::Expire).await; // the next tick is the retry
            }
        }
    }
}

#[tonic::async_trait]
impl PbLeaseService for Etcd {
    type LeaseKeepAliveStream = Stream<PbLeaseKeepAliveResponse>;

    async fn lease_grant(&self, request: Request<PbLeaseGrantRequest>) -> Answer<PbLeaseGrantResponse> {
        let PbLeaseGrantRequest { id, ttl } = request.into_inner();
        let Reply { revision, lease, .. } = self.apply(Command::Grant { id, ttl }).await?;
        let header = self.header(revision);
        Ok(Response::new(PbLeaseGrantResponse { header, id: lease.id, ttl: lease.ttl, error: String::new() }))
    }

    async fn lease_revoke(&self, request: Request<PbLeaseRevokeRequest>) -> Answer<PbLeaseRevokeResponse> {
        let reply = self.apply(Command::Revoke(request.get_ref().id)).await?;
        Ok(Response::new(PbLeaseRevokeResponse { header: self.header(reply.revision) }))
    }

    async fn lease_keep_alive(
        &self,
        requests: Request<Streaming<PbLeaseKeepAliveRequest>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        self.stream(|etcd, out| async move {
            // A client renews all its leases on one stream, so the commands overlap.
            let renew = |PbLeaseKeepAliveRequest { id }| {
                etcd.apply(Command::KeepAlive(id)).map_ok(move |reply| (id, reply))
            };
            let mut replies = pin!(requests.into_inner().map_ok(renew).try_buffered(1024));
            while let Some((id, Reply { revision, lease, .. })) = replies.try_next().await? {
                let header = etcd.header(revision);
                _ = out.send(Ok(PbLeaseKeepAliveResponse { header, id, ttl: lease.ttl })).await;
            }
            Ok(())
        })
    }

    async fn lease_time_to_live(
        &self,
        request: Request<PbLeaseTimeToLiveRequest>,
    ) -> Answer<PbLeaseTimeToLiveResponse> {
        let PbLeaseTimeToLiveRequest { id, keys: lists_keys } = request.into_inner();
        let describe = move |rows: &Rows| {
            let mut response = PbLeaseTimeToLiveResponse { id, ttl: -1, ..Default::default() };
            if let Some(lease) = lease(rows, id)? {
                response.ttl = lease.deadline_millis.saturating_sub(clock(rows)?.now_millis).max(0) / 1000;
                response.granted_ttl = lease.ttl;
                response.keys = if lists_keys { keys_of(rows, id)? } else { Vec::new() };
            }
            Ok(response)
        };
        let (response, header) = self.read(true, describe).await?;
        Ok(Response::new(PbLeaseTimeToLiveResponse { header, ..response }))
    }

    async fn lease_leases(&self, _: Request<PbLeaseLeasesRequest>) -> Answer<PbLeaseLeasesResponse> {
        let list = |rows: &Rows| leases(rows)?.map(|lease| Ok(PbLeaseStatus { id: lease?.id })).collect();
        let (leases, header) = self.read(true, list).await?;
        Ok(Response::new(PbLeaseLeasesResponse { header, leases }))
    }
}
