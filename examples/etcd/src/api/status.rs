//! The service `Maintenance`, of which only `Status` is implemented.

use super::{Answer, Etcd, Stream, refused};
use etcd_client::proto::*;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl PbMaintenanceService for Etcd {
    type SnapshotStream = Stream<PbSnapshotResponse>;

    async fn status(&self, _: Request<PbStatusRequest>) -> Answer<PbStatusResponse> {
        let status = self.store.local_status().await.map_err(refused)?;
        Ok(Response::new(PbStatusResponse {
            header: self.header(self.revision()?),
            version: "3.5.13".into(), // from which Kubernetes relies on progress requests
            db_size: self.engine.file.metadata()?.len() as i64,
            leader: self.store.leader().map_or(0, |leader| leader.disk),
            raft_index: status.applied,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors: Vec::from_iter(status.replica.and_then(|replica| replica.problem)),
            is_learner: !status.votes,
            ..Default::default()
        }))
    }

    async fn alarm(&self, _: Request<PbAlarmRequest>) -> Answer<PbAlarmResponse> {
        Err(Status::unimplemented("Alarm"))
    }

    async fn defragment(&self, _: Request<PbDefragmentRequest>) -> Answer<PbDefragmentResponse> {
        Err(Status::unimplemented("Defragment"))
    }

    async fn hash(&self, _: Request<PbHashRequest>) -> Answer<PbHashResponse> {
        Err(Status::unimplemented("Hash"))
    }

    async fn hash_kv(&self, _: Request<PbHashKvRequest>) -> Answer<PbHashKvResponse> {
        Err(Status::unimplemented("HashKV"))
    }

    async fn snapshot(&self, _: Request<PbSnapshotRequest>) -> Answer<Self::SnapshotStream> {
        Err(Status::unimplemented("Snapshot: use `devts backup`"))
    }

    async fn move_leader(&self, _: Request<PbMoveLeaderRequest>) -> Answer<PbMoveLeaderResponse> {
        Err(Status::unimplemented("MoveLeader: use `devts store lead`"))
    }

    async fn downgrade(&self, _: Request<PbDowngradeRequest>) -> Answer<PbDowngradeResponse> {
        Err(Status::unimplemented("Downgrade"))
    }
}
