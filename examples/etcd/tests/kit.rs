//! Runs the state machine through the test kit of devts-store.

use devts::Result;
use devts::sim::host::Rng;
use devts_etcd::machine::{Command, Engine};
use devts_store::{DiskMachine, kit};
use etcd_client::proto::*;
use prost::Message;

fn transaction(op: PbTxnOpRequest) -> Command {
    let txn = PbTxnRequest { success: vec![PbTxnRequestOp { request: Some(op) }], ..Default::default() };
    Command::Txn(txn.encode_to_vec().into())
}

fn command(rng: &mut Rng) -> Command {
    let key = vec![b'a' + rng.below(6) as u8];
    let id = 1 + rng.below(3) as i64;
    match rng.below(12) {
        0 => Command::Compact(rng.below(200) as i64),
        1 => Command::Grant { id, ttl: 2 },
        2 => Command::KeepAlive(id),
        3 => Command::Revoke(id),
        4 => Command::Expire,
        5 => {
            let delete = PbDeleteRequest { key, range_end: b"d".into(), prev_kv: true };
            transaction(PbTxnOpRequest::RequestDeleteRange(delete))
        }
        _ => {
            transaction(PbTxnOpRequest::RequestPut(PbPutRequest { key, lease: id - 1, ..Default::default() }))
        }
    }
}

#[test]
fn engine_follows_the_rules() -> Result {
    let state = |engine: &mut Engine| engine.snapshot()?.collect::<Result<Vec<_>>>();
    kit::check_in_directories(2, Engine::open, command, state)?;
    Ok(())
}
