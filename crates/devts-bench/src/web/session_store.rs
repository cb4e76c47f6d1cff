//! Measures the `tower-sessions` store of devts against a store that uses Redis.

use super::cluster::{self, Cluster};
use super::options::Options;
use super::report::Report;
use super::rounds::{Caller, compare, pick};
use super::server::{Redis, Scratch, connect};
use super::sessions::TTL;
use crate::Result;
use async_trait::async_trait;
use futures_util::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, ExistenceCheck, SetExpiry, SetOptions};
use std::sync::Arc;
use time::OffsetDateTime;
use tower_sessions_core::session::{Id, Record};
use tower_sessions_core::session_store::{self, Error, SessionStore};

/// Bounds the time for the setup, in which every session is created with a confirmed write of its own.
const MAX_SESSIONS: u64 = 200_000;
/// The number of sessions that are created concurrently.
const BATCH: u64 = 500;
/// The field that a request changes.
const VISITS: &str = "visits";

pub(super) async fn measure(options: &Options, scratch: &Scratch, report: &mut Report) -> Result {
    let count = options.sessions.min(MAX_SESSIONS);
    let cluster = Cluster::start(cluster::kv()).await?;
    let redis = Redis::single(scratch)?;
    eprintln!("creating {count} sessions in each session store");
    let devts = devts_nodes::sessions::SessionStore::new(cluster.node.clone().into());
    let devts = Requests::create(devts, count).await?;
    let baseline = Requests::create(RedisStore(connect(&redis.client).await?), count).await?;

    compare(options, report, "session store: load", devts.clone(), ("Redis GET", baseline.clone())).await?;
    let devts = Requests { changes: true, ..devts };
    let baseline = Requests { changes: true, ..baseline };
    compare(options, report, "session store: load and save", devts, ("Redis GET + SET", baseline)).await?;
    report.notes.push(format!(
        "Session store, with {count} sessions: each save stores a change. devts encodes JSON and returns once \
         all three processes have the change. The Redis store encodes MessagePack and issues the commands of \
         tower-sessions-redis-store, to one server without a replica."
    ));
    cluster.stop().await
}

/// Calls a store as the session middleware does during a request.
#[derive(Clone)]
struct Requests<S> {
    store: S,
    ids: Arc<[Id]>,
    /// Whether each request changes its session.
    changes: bool,
}

impl<S: SessionStore> Requests<S> {
    async fn create(store: S, count: u64) -> Result<Requests<S>> {
        let create = async |user: u64| {
            let mut record = new_record(user);
            store.create(&mut record).await.map(|()| record.id)
        };
        let mut ids = Vec::new();
        for first in (0..count).step_by(BATCH as usize) {
            ids.extend(try_join_all((first..count.min(first + BATCH)).map(create)).await?);
        }
        Ok(Requests { store, ids: ids.into(), changes: false })
    }
}

/// Returns a session whose data has about 200 B as JSON.
fn new_record(user: u64) -> Record {
    let data = [
        ("user", user.into()),
        ("email", format!("user-{user}@example.com").into()),
        ("roles", vec!["customer", "newsletter"].into()),
        ("csrf_token", "7".repeat(88).into()),
        (VISITS, 0.into()),
    ];
    let data = data.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    Record { id: Id::default(), data, expiry_date: OffsetDateTime::now_utc() + TTL }
}

impl<S: SessionStore + Clone> Caller for Requests<S> {
    async fn call(&mut self, number: u64) -> Result {
        let id = &self.ids[pick(number, self.ids.len() as u64) as usize];
        let mut record = self.store.load(id).await?.ok_or("a session is missing")?;
        let visits =
            record.data.get(VISITS).and_then(|visits| visits.as_u64()).ok_or("a session is corrupt")?;
        if self.changes {
            record.data.insert(VISITS.into(), (visits + 1).into());
            record.expiry_date = OffsetDateTime::now_utc() + TTL;
            self.store.save(&record).await?;
        }
        Ok(())
    }
}

/// A store with the commands and the encoding of tower-sessions-redis-store, which itself would need a second
/// Redis client library.
#[derive(Clone, Debug)]
struct RedisStore(MultiplexedConnection);

impl RedisStore {
    async fn set(&self, record: &Record, condition: ExistenceCheck) -> session_store::Result<()> {
        let value = rmp_serde::to_vec(record).map_err(|error| Error::Encode(error.to_string()))?;
        let expiry = SetExpiry::EXAT(record.expiry_date.unix_timestamp() as u64);
        let options = SetOptions::default().conditional_set(condition).with_expiration(expiry);
        match self.0.clone().set_options(record.id.to_string(), value, options).await.map_err(backend)? {
            true => Ok(()),
            false => Err(Error::Backend("the condition of a write did not hold".into())),
        }
    }
}

#[async_trait]
impl SessionStore for RedisStore {
    async fn create(&self, record: &mut Record) -> session_store::Result<()> {
        self.set(record, ExistenceCheck::NX).await
    }

    async fn save(&self, record: &Record) -> session_store::Result<()> {
        self.set(record, ExistenceCheck::XX).await
    }

    async fn load(&self, id: &Id) -> session_store::Result<Option<Record>> {
        let value: Option<Vec<u8>> = self.0.clone().get(id.to_string()).await.map_err(backend)?;
        let record = value.map(|value| rmp_serde::from_slice(&value)).transpose();
        record.map_err(|error| Error::Decode(error.to_string()))
    }

    async fn delete(&self, id: &Id) -> session_store::Result<()> {
        self.0.clone().del(id.to_string()).await.map_err(backend)
    }
}

fn backend(error: redis::RedisError) -> Error {
    Error::Backend(error.to_string())
}
