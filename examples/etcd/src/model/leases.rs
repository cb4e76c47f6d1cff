//! Leases. Their deadlines use a clock that stands still during an outage, as in the manual's recipe.

use super::read::Read;
use super::{ATTACHED, CLOCK, LEASE, Row, Writer};
use devts::Result;
use devts_store::At;
use etcd_client::proto::PbDeleteRequest;
use prost::Message;
use redb::Table;
use tonic::Status;

pub(super) const NO_LEASE: &str = "etcdserver: requested lease not found";
/// The leader submits `Expire` more often than this while any lease exists, so a longer gap is an outage.
/// Other commands cannot show one, because those that wait for its end carry times from within it.
const OUTAGE_MILLIS: i64 = 2000;
/// Nothing expires for this long after an outage, so that clients have time to reconnect.
const GRACE_MILLIS: i64 = 5000;

#[derive(Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    #[prost(int64, tag = "3")]
    pub deadline_millis: i64,
}

#[derive(Message)]
pub struct Clock {
    #[prost(int64, tag = "1")]
    pub now_millis: i64,
    #[prost(int64, tag = "2")]
    grace_ends_millis: i64,
    #[prost(int64, tag = "3")]
    last_command_millis: i64,
    #[prost(int64, tag = "4")]
    last_tick_millis: i64,
}

pub fn clock(rows: &impl Read) -> Result<Clock> {
    Ok(rows.decoded(CLOCK, &[])?.unwrap_or_default())
}

pub(super) fn advance_clock(rows: &mut Table<Row, &[u8]>, is_tick: bool, at: &At) -> Result<Clock> {
    let mut clock = clock(rows)?;
    let time = at.time().as_millis() as i64;
    let gap = time - std::mem::replace(&mut clock.last_command_millis, time);
    let has_leases = leases(rows)?.next().is_some();
    if time - clock.last_tick_millis <= OUTAGE_MILLIS {
        clock.now_millis += gap;
    } else if has_leases {
        clock.grace_ends_millis = clock.now_millis + GRACE_MILLIS;
    }
    if is_tick || !has_leases {
        clock.last_tick_millis = time;
    }
    rows.insert((CLOCK, &[][..]), &clock.encode_to_vec()[..])?;
    Ok(clock)
}

pub fn lease(rows: &impl Read, id: i64) -> Result<Option<Lease>> {
    rows.decoded(LEASE, &id.to_be_bytes())
}

pub fn leases(rows: &impl Read) -> Result<impl Iterator<Item = Result<Lease>>> {
    Ok(rows.scan(LEASE, &[])?.map(|row| Ok(Lease::decode(row?.1.value())?)))
}

pub fn keys_of(rows: &impl Read, id: i64) -> Result<Vec<Vec<u8>>> {
    let prefix = id.to_be_bytes();
    let key = |name: &[u8]| name.strip_prefix(&prefix).map(Vec::from);
    rows.scan(ATTACHED, &prefix)?
        .map_while(|row| row.map(|(name, _)| key(name.value().1)).transpose())
        .collect()
}

impl Writer<'_, '_> {
    fn renew(&mut self, id: i64, ttl: i64) -> Result<Lease> {
        let deadline_millis = self.clock.now_millis.saturating_add(ttl.saturating_mul(1000));
        let lease = Lease { id, ttl, deadline_millis };
        self.set(LEASE, &id.to_be_bytes(), &lease).map(|()| lease)
    }

    pub fn grant(&mut self, requested_id: i64, ttl: i64) -> Result<Lease> {
        let id = if requested_id == 0 { (self.at.clone().random() >> 1) as i64 } else { requested_id };
        match lease(self.rows, id)? {
            Some(_) => Err(Status::failed_precondition("etcdserver: lease already exists").into()),
            None => self.renew(id, ttl.max(2)),
        }
    }

    /// A TTL of zero tells the client that the lease has expired.
    pub fn keep_alive(&mut self, id: i64) -> Result<Lease> {
        lease(self.rows, id)?.map_or(Ok(Lease::default()), |lease| self.renew(id, lease.ttl))
    }

    pub fn revoke(&mut self, id: i64) -> Result {
        self.rows.remove((LEASE, &id.to_be_bytes()[..]))?.ok_or_else(|| Status::not_found(NO_LEASE))?;
        for key in keys_of(self.rows, id)? {
            self.delete(PbDeleteRequest { key, ..Default::default() })?;
        }
        Ok(())
    }

    /// Revokes up to 1 000 leases. It reads all, so a server for very many needs the recipe's index of
    /// deadlines.
    pub fn expire(&mut self) -> Result {
        let Clock { now_millis, grace_ends_millis, .. } = self.clock;
        let all: Vec<Lease> = leases(self.rows)?.collect::<Result<_>>()?;
        let due = all.iter().filter(|lease| lease.deadline_millis.max(grace_ends_millis) <= now_millis);
        due.take(1000).try_for_each(|lease| self.revoke(lease.id))
    }
}
