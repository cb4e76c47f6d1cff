//! Transactions and compaction.

use super::leases::{Clock, NO_LEASE, advance_clock, lease};
use super::read::{COMPACTED, Read};
use super::{ATTACHED, Changed, HISTORY, KEY, NUMBER, Row};
use devts::Result;
use devts_store::At;
use etcd_client::EventType;
use etcd_client::proto::{PbTxnOpRequest as Op, PbTxnOpResponse as Done, *};
use prost::Message;
use redb::{ReadableTable, Table};
use tonic::Status;

/// The branch of a transaction that its comparisons have chosen.
struct Plan {
    succeeded: bool,
    steps: Vec<Step>,
}

enum Step {
    Range(PbRangeRequest),
    Put(PbPutRequest),
    Delete(PbDeleteRequest),
    Nested(Plan),
}

/// Applies one command. All its changes share a revision.
pub struct Writer<'a, 't> {
    pub rows: &'a mut Table<'t, Row, &'static [u8]>,
    pub(super) at: &'a At,
    pub(super) clock: Clock,
    revision: i64,
    changes: u32,
}

impl<'a, 't> Writer<'a, 't> {
    pub fn new(rows: &'a mut Table<'t, Row, &'static [u8]>, is_tick: bool, at: &'a At) -> Result<Self> {
        let clock = advance_clock(rows, is_tick, at)?;
        Ok(Writer { revision: rows.revision()? + 1, rows, at, clock, changes: 0 })
    }

    pub(super) fn set(&mut self, kind: u8, name: &[u8], value: &impl Message) -> Result {
        self.rows.insert((kind, name), &value.encode_to_vec()[..])?;
        Ok(())
    }

    pub fn transact(&mut self, request: &[u8]) -> Result<PbTxnResponse> {
        let malformed = |_| Status::invalid_argument("cannot decode the transaction");
        let plan = self.plan(PbTxnRequest::decode(request).map_err(malformed)?)?;
        self.run(plan)
    }

    /// Evaluates all comparisons and checks all operations, before anything changes.
    fn plan(&self, txn: PbTxnRequest) -> Result<Plan> {
        let results: Vec<_> = txn.compare.iter().map(|test| self.rows.holds(test)).collect::<Result<_>>()?;
        let succeeded = !results.contains(&false);
        let branch = if succeeded { txn.success } else { txn.failure };
        let steps = branch.into_iter().filter_map(|op| op.request).map(|op| match op {
            Op::RequestRange(range) => self.rows.check_revision(range.revision).map(|()| Step::Range(range)),
            Op::RequestPut(put) => self.check_put(&put).map(|()| Step::Put(put)),
            Op::RequestDeleteRange(delete) => Ok(Step::Delete(delete)),
            Op::RequestTxn(nested) => self.plan(nested).map(Step::Nested),
        });
        Ok(Plan { succeeded, steps: steps.collect::<Result<_>>()? })
    }

    fn check_put(&self, put: &PbPutRequest) -> Result {
        if put.lease != 0 && lease(self.rows, put.lease)?.is_none() {
            Err(Status::not_found(NO_LEASE).into())
        } else if (put.ignore_value || put.ignore_lease) && self.rows.get((KEY, &put.key[..]))?.is_none() {
            Err(Status::invalid_argument("etcdserver: key not found").into())
        } else {
            Ok(())
        }
    }

    fn run(&mut self, Plan { succeeded, steps }: Plan) -> Result<PbTxnResponse> {
        let mut responses = Vec::new();
        for step in steps {
            let response = match step {
                Step::Range(range) => Done::ResponseRange(self.rows.query(&range)?),
                Step::Put(put) => Done::ResponsePut(self.put(put)?),
                Step::Delete(delete) => Done::ResponseDeleteRange(self.delete(delete)?),
                Step::Nested(plan) => Done::ResponseTxn(self.run(plan)?),
            };
            responses.push(PbResponseOp { response: Some(response) });
        }
        Ok(PbTxnResponse { header: self.rows.header()?, succeeded, responses })
    }

    fn put(&mut self, put: PbPutRequest) -> Result<PbPutResponse> {
        let old: Option<PbKeyValue> = self.rows.decoded(KEY, &put.key)?;
        let new = PbKeyValue {
            create_revision: old.as_ref().map_or(self.revision, |old| old.create_revision),
            mod_revision: self.revision,
            version: old.as_ref().map_or(1, |old| old.version + 1),
            value: old.as_ref().filter(|_| put.ignore_value).map_or(put.value, |old| old.value.clone()),
            lease: old.as_ref().filter(|_| put.ignore_lease).map_or(put.lease, |old| old.lease),
            key: put.key,
        };
        self.set(KEY, &new.key, &new)?;
        let prev_kv = old.as_ref().filter(|_| put.prev_kv).cloned();
        self.record(EventType::Put, new, old)?;
        Ok(PbPutResponse { header: self.rows.header()?, prev_kv })
    }

    pub(super) fn delete(&mut self, delete: PbDeleteRequest) -> Result<PbDeleteResponse> {
        let (found, deleted) = self.rows.keys(&delete.key, &delete.range_end, 0, usize::MAX)?;
        for old in &found {
            self.rows.remove((KEY, &old.key[..]))?;
            let tombstone =
                PbKeyValue { key: old.key.clone(), mod_revision: self.revision, ..Default::default() };
            self.record(EventType::Delete, tombstone, Some(old.clone()))?;
        }
        let prev_kvs = if delete.prev_kv { found } else { Vec::new() };
        Ok(PbDeleteResponse { header: self.rows.header()?, deleted, prev_kvs })
    }

    /// Moves a changed key to its lease, adds the change to the history, and announces it.
    fn record(&mut self, kind: EventType, new: PbKeyValue, old: Option<PbKeyValue>) -> Result {
        let key = new.key.clone();
        let attachment = |lease: i64| [&lease.to_be_bytes()[..], &key].concat();
        if let Some(old) = old.as_ref().filter(|old| old.lease != 0) {
            self.rows.remove((ATTACHED, &attachment(old.lease)[..]))?;
        }
        if new.lease != 0 {
            self.set(ATTACHED, &attachment(new.lease), &())?;
        }
        let event = PbEvent { r#type: kind.into(), kv: Some(new), prev_kv: old };
        self.set(HISTORY, &[&self.revision.to_be_bytes()[..], &self.changes.to_be_bytes()].concat(), &event)?;
        self.at.announce(&key, || Changed(event.encode_to_vec().into()));
        self.changes += 1;
        self.set(NUMBER, b"revision", &self.revision.clone())
    }

    pub fn compact(&mut self, revision: i64) -> Result {
        self.rows.check_revision(revision)?;
        if revision <= self.rows.number("compacted")? {
            return Err(Status::out_of_range(COMPACTED).into());
        }
        self.rows.retain_in((HISTORY, &[][..])..(HISTORY, &revision.to_be_bytes()[..]), |_, _| false)?;
        self.set(NUMBER, b"compacted", &revision)
    }
}
