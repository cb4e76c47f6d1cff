//! The client of the store. It runs in the driver, so its record of acknowledged writes survives every kill.

use crate::instances::{Instance, Instances};
use crate::progress::Progress;
use crate::store::{Command, List};
use devts::toolkit::{from_cbor_seed, to_cbor};
use devts::{Cluster, Node, NodeHandle, Process, Result};
use devts_store::{Machine, RemoteStore, Store};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The delay between the writes of one writer, which keeps the demonstration from occupying a core.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A guest can call the members of a cluster, but has no replica and no vote.
struct Guest;

#[devts::node("driver")]
impl Node for Guest {}

/// The methods retry until they succeed, so their callers set the timeouts.
pub(crate) struct Client {
    guest: NodeHandle<Guest>,
    store: RemoteStore,
    last_id: Cell<u64>,
    /// The text of each acknowledged write by its id, until the write is trimmed.
    acknowledged: RefCell<BTreeMap<u64, String>>,
    /// When the most recently acknowledged attempt was sent.
    last_success: watch::Sender<Option<Instant>>,
}

impl Client {
    pub(crate) async fn connect(instances: &Instances) -> Result<Client> {
        let guest = Process::from_vars(instances.cluster_variables.clone())?
            .with_runtime(instances.runtime.clone())
            .join_as_guest(Guest)
            .await?;
        Ok(Client {
            store: RemoteStore::of_kind(&guest, <Store<List>>::kind()),
            guest,
            last_id: Cell::default(),
            acknowledged: RefCell::default(),
            last_success: watch::Sender::default(),
        })
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.guest
    }

    pub(crate) fn acknowledged(&self) -> BTreeMap<u64, String> {
        self.acknowledged.borrow().clone()
    }

    /// Runs several writers, so that a kill is likely to hit a write in flight.
    pub(crate) async fn write_continuously(&self, progress: &Progress) -> Result {
        tokio::try_join!(self.write(1, progress), self.write(2, progress), self.write(3, progress)).map(drop)
    }

    async fn write(&self, client: u8, progress: &Progress) -> Result {
        loop {
            let id = self.last_id.get() + 1;
            self.last_id.set(id);
            // The text is random, so a replica can only have it if it has kept the write.
            let text = format!("{:016x}", RandomState::new().hash_one(id));
            let was_unknown = self.apply(&Command::Append { client, id, text: text.clone() }).await?;
            self.acknowledged.borrow_mut().insert(id, text);
            progress.update(|report| {
                report.acknowledged += 1;
                report.retried += u64::from(was_unknown);
            });
            self.guest.sleep(WRITE_INTERVAL).await;
        }
    }

    /// Deletes the writes with an id up to `through`, from the store and from the client's record.
    pub(crate) async fn trim(&self, through: u64) -> Result {
        self.apply(&Command::Trim { through }).await?;
        self.acknowledged.borrow_mut().retain(|id, _| *id > through);
        Ok(())
    }

    /// Sends a command until it is acknowledged, which is safe because all commands are idempotent. Returns
    /// whether an attempt had an unknown outcome.
    async fn apply(&self, command: &Command) -> Result<bool> {
        let command = to_cbor(command)?;
        let mut was_unknown = false;
        loop {
            let sent = Instant::now();
            match self.store.apply(List::NAME, command.clone().into()).await {
                Ok(_) => {
                    self.last_success.send_replace(Some(sent));
                    return Ok(was_unknown);
                }
                Err(error) => was_unknown |= RemoteStore::may_have_happened(&error),
            }
            self.guest.sleep(RETRY_DELAY).await;
        }
    }

    /// Waits until the store acknowledges an attempt that was sent after `time`.
    pub(crate) async fn wait_for_write_after(&self, time: Instant) -> Result {
        self.last_success.subscribe().wait_for(|sent| *sent > Some(time)).await?;
        Ok(())
    }

    /// Returns the address and the term of the leader.
    pub(crate) async fn leader(&self) -> (SocketAddr, u64) {
        loop {
            let statuses = devts_store::status(&self.guest).await;
            let view = self.guest.view();
            let leaders = statuses.into_iter().filter_map(|(id, status)| {
                let status = status.ok().filter(|status| status.leads)?;
                Some((view.iter().find(|member| member.id == id)?.address, status.term))
            });
            // A deposed leader may still claim to lead.
            if let Some(leader) = leaders.max_by_key(|(_, term)| *term) {
                return leader;
            }
            self.guest.sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the entries in this instance's own replica. The read is linearizable.
    pub(crate) async fn read(&self, instance: &Instance) -> Result<Vec<(u64, String)>> {
        loop {
            let view = self.guest.view();
            for member in view.iter().filter(|member| member.address == instance.address) {
                let replica = RemoteStore::new(&self.guest, member.id);
                if let Ok(entries) = replica.query(List::NAME, "entries".into()).await {
                    return Ok(from_cbor_seed(&entries, PhantomData)?);
                }
            }
            self.guest.sleep(RETRY_DELAY).await;
        }
    }
}
