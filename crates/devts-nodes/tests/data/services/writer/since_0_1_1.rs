//! The steps of the writer that need 0.1.1 or later.

pub(crate) use crate::extras::Extras;

use crate::Writer;
use crate::common::SECOND;
use crate::extras::Order;
use devts::Result;

/// While this key exists, as it does after an upgrade from 0.1.0, 0.1.1 gives new sessions plain keys.
const PLAIN_IDS: &str = "sessions/plain-ids";

impl Writer {
    pub(crate) async fn write_extras(&mut self, batch: &str) -> Result {
        let Extras { carts, streams, alarms } = &self.web.extras;
        carts.put(batch, "tea").await?;

        let cursor = streams.append_once(batch, "key", String::from("first")).await?;
        self.receipts.cursors.insert(batch.into(), cursor.to_string());
        streams.append(batch, String::from("second")).await?;

        alarms.apply(Order::RingSoon(format!("{batch}/fired"))).await?;
        alarms.apply(Order::RingAtDeadline(format!("{batch}/pending"))).await?;
        alarms.apply(Order::RingAtDeadline(format!("{batch}/cancelled"))).await?;
        alarms.apply(Order::Cancel(format!("{batch}/cancelled"))).await?;

        let queue = self.web.services.queue::<String>(format!("{batch}-bulk"));
        queue.push_all(["first", "second"].map(String::from)).concurrency_key(|_| "tenant".into()).await?;
        queue.push("replaced".into()).replace_key("key").await?;
        queue.push("replacement".into()).replace_key("key").await?;

        self.write_hashed_sessions(batch).await
    }

    async fn write_hashed_sessions(&mut self, batch: &str) -> Result {
        self.web.services.kv().delete(PLAIN_IDS).await?;
        self.write_sessions(&format!("{batch}/hashed")).await?;
        let user = format!("{batch}/everywhere/logged-out");
        self.log_in(&user).await?;
        self.web.services.sessions().end_all("user", user).await?;
        Ok(self.web.services.kv().put(PLAIN_IDS, "3600").ttl(3600 * SECOND).await?)
    }

    pub(crate) async fn checkpoint_extras(&self) -> Result {
        self.checkpoint_store(self.web.extras.streams.store(), "streams").await?;
        self.checkpoint_store(&self.web.extras.alarms, "alarms").await
    }

    pub(crate) async fn take_backup(&self) -> Result<Vec<u8>> {
        Ok(self.web.services.backups().take().await?.into_bytes().into())
    }
}
