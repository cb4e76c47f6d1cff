//! The service `KV`.

use super::validation::{MAX_OPERATIONS, check_key, check_txn};
use super::{Answer, Etcd, Result, Stream};
use crate::machine::Command;
use crate::model::read::Read;
use etcd_client::proto::{PbTxnOpRequest as Op, PbTxnOpResponse as Done, *};
use prost::Message;
use tonic::{Request, Response, Status};

impl Etcd {
    async fn transact(&self, txn: PbTxnRequest) -> Result<PbTxnResponse> {
        check_txn(&txn, MAX_OPERATIONS)?;
        let reply = self.apply(Command::Txn(txn.encode_to_vec().into())).await?;
        Ok(PbTxnResponse { header: self.header(reply.revision), ..reply.txn })
    }

    async fn perform(&self, op: Op) -> Result<(Option<Done>, Option<PbResponseHeader>)> {
        let success = vec![PbTxnRequestOp { request: Some(op) }];
        let mut txn = self.transact(PbTxnRequest { success, ..Default::default() }).await?;
        Ok((txn.responses.remove(0).response, txn.header))
    }
}

#[tonic::async_trait]
impl PbKvService for Etcd {
    type RangeStreamStream = Stream<PbRangeStreamResponse>;

    async fn range(&self, request: Request<PbRangeRequest>) -> Answer<PbRangeResponse> {
        let range = request.into_inner();
        check_key(&range.key)?;
        let (response, header) = self.read(!range.serializable, move |rows| rows.query(&range)).await?;
        Ok(Response::new(PbRangeResponse { header, ..response }))
    }

    async fn range_stream(&self, _: Request<PbRangeRequest>) -> Answer<Self::RangeStreamStream> {
        Err(Status::unimplemented("RangeStream"))
    }

    async fn put(&self, request: Request<PbPutRequest>) -> Answer<PbPutResponse> {
        let (done, header) = self.perform(Op::RequestPut(request.into_inner())).await?;
        let Some(Done::ResponsePut(put)) = done else { unreachable!("a response matches its request") };
        Ok(Response::new(PbPutResponse { header, ..put }))
    }

    async fn delete_range(&self, request: Request<PbDeleteRequest>) -> Answer<PbDeleteResponse> {
        let (done, header) = self.perform(Op::RequestDeleteRange(request.into_inner())).await?;
        let Some(Done::ResponseDeleteRange(delete)) = done else { unreachable!("as for `put`") };
        Ok(Response::new(PbDeleteResponse { header, ..delete }))
    }

    async fn txn(&self, request: Request<PbTxnRequest>) -> Answer<PbTxnResponse> {
        self.transact(request.into_inner()).await.map(Response::new)
    }

    async fn compact(&self, request: Request<PbCompactionRequest>) -> Answer<PbCompactionResponse> {
        let reply = self.apply(Command::Compact(request.get_ref().revision)).await?;
        Ok(Response::new(PbCompactionResponse { header: self.header(reply.revision) }))
    }
}
