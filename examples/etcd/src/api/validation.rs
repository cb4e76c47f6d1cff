//! Refuses the requests that are invalid whatever the state, before they reach the Raft log.

use super::Result;
use crate::model::covers;
use etcd_client::proto::{PbTxnOpRequest as Op, *};
use tonic::Status;

/// etcd's limit, which keeps one command from multiplying its size. A nested transaction gets what is left.
pub(super) const MAX_OPERATIONS: usize = 128;

fn require(holds: bool, refusal: &str) -> Result {
    if holds { Ok(()) } else { Err(Status::invalid_argument(format!("etcdserver: {refusal}"))) }
}

pub(super) fn check_key(key: &[u8]) -> Result {
    require(!key.is_empty(), "key is not provided")
}

pub(super) fn check_txn(txn: &PbTxnRequest, max_operations: usize) -> Result {
    let operations = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    require(operations <= max_operations, "too many operations in txn request")?;
    txn.compare.iter().try_for_each(|compare| check_key(&compare.key))?;
    for branch in [&txn.success, &txn.failure] {
        for op in branch {
            match &op.request {
                Some(Op::RequestRange(range)) => check_key(&range.key)?,
                Some(Op::RequestPut(put)) => check_put(put, branch)?,
                Some(Op::RequestDeleteRange(delete)) => check_key(&delete.key)?,
                Some(Op::RequestTxn(nested)) => check_txn(nested, max_operations - operations)?,
                None => require(false, "key not found")?,
            }
        }
    }
    Ok(())
}

fn check_put(put: &PbPutRequest, branch: &[PbTxnRequestOp]) -> Result {
    let changes_key = |op: &&PbTxnRequestOp| match &op.request {
        Some(Op::RequestPut(other)) => other.key == put.key,
        Some(Op::RequestDeleteRange(delete)) => covers(&delete.key, &delete.range_end, &put.key),
        _ => false,
    };
    check_key(&put.key)?;
    require(!put.ignore_value || put.value.is_empty(), "value is provided")?;
    require(!put.ignore_lease || put.lease == 0, "lease is provided")?;
    require(branch.iter().filter(changes_key).count() == 1, "duplicate key given in txn request")
}
