//! A `tower-sessions` store that uses Redis.

use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, ExistenceCheck, SetExpiry, SetOptions};
use tower_sessions::session::{Id, Record};
use tower_sessions::session_store::{self, Error, SessionStore};

/// A store with the commands and the encoding of tower-sessions-redis-store, which itself would need a second
/// Redis client library.
#[derive(Clone, Debug)]
pub(super) struct RedisStore(pub(super) MultiplexedConnection);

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
