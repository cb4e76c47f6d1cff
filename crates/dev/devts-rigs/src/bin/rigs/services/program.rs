//! One instance of the service.
//!
//! It uses every part of `Services` all the time, and executes one command for each line on stdin until that
//! closes. It also prints these lines:
//!
//! | line | meaning |
//! |---|---|
//! | `accepted JOB`, `ran JOB` | a push has succeeded, or a worker has run a job |
//! | `violated TEXT` | a guarantee was broken |

use crate::child;
use devts::{Error, Process, Result};
use devts_examples::say;
use devts_nodes::{FeedItem, KvInfo, Services, ServicesBuilder};
use futures_util::future::{join5, select};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::env::var;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;

pub(crate) const INSTANCES: usize = 3;
/// How many checks of a key the rate limiter allows. It is less than the number of instances.
pub(crate) const PERMITS: u32 = 2;
/// The pause between two steps of each workload.
pub(crate) const INTERVAL: Duration = Duration::from_millis(250);
const TOPIC: &str = "ticks";
const ROOM: &str = "instances";

/// Runs an instance. `extend` adds the services that only the new version of the program has.
pub(crate) fn run(
    builder: ServicesBuilder,
    extend: impl AsyncFnOnce(&Process, &Services) -> Result,
) -> Result {
    child::run(async |process| {
        let services = builder.start(&process).await?;
        extend(&process, &services).await?;
        // Each instance works on one queue and pushes to all, so that jobs pass between every pair.
        let queue = services.queue::<String>(format!("jobs-{}", var("FLEET_INDEX")?));
        queue.workers(8, async |job| say(format_args!("ran {job}")));
        let name = child::name();
        let service = Service { name, process: process.clone(), services, heard: RefCell::default() };
        process.run_until(service.serve()).await
    })
}

struct Service {
    /// Unique among all processes of a run.
    name: String,
    process: Process,
    services: Services,
    /// The last number that has arrived on the topic from each process.
    heard: RefCell<BTreeMap<String, u64>>,
}

impl Service {
    async fn serve(&self) {
        let workloads = join5(
            self.subscribe(),
            self.publish_and_track(),
            self.repeat(async |number| self.push_job(number).await),
            self.repeat(async |number| self.visit(number).await),
            self.repeat(async |_| Ok(self.services.kv().put(format!("tick/{}", self.name), "").await?)),
        );
        select(pin!(workloads), pin!(child::serve(async |command| self.execute(command).await))).await;
    }

    /// Repeats a step forever. A step may fail, because the machine can be too busy to meet its timeout.
    async fn repeat(&self, step: impl AsyncFn(u64) -> Result) {
        for number in 0..u64::MAX {
            if let Err(error) = step(number).await {
                log::warn!("a step of the workload has failed: {error:?}");
            }
            self.services.kv().node().sleep(INTERVAL).await;
        }
    }

    async fn push_job(&self, number: u64) -> Result {
        let queue = format!("jobs-{}", number % INSTANCES as u64);
        let job = format!("{}/{queue}/{number}", self.name);
        self.services.queue::<String>(queue).push(job.clone()).await?;
        say(format_args!("accepted {job}"));
        Ok(())
    }

    /// Does what one user would, so that sessions and limits are in use while instances stop and start.
    async fn visit(&self, number: u64) -> Result {
        self.is_allowed(&format!("visitor/{number}")).await?;
        let id = self.save(None, "logged in").await?;
        self.save(Some(&id), "changed").await?;
        Ok(self.session(Some(&id))?.flush().await?)
    }

    /// Publishes consecutive numbers, and shows the last one as the metadata of a presence entry.
    async fn publish_and_track(&self) {
        let entry = self.services.presence(ROOM).track(&self.name, &0_u64).await.expect("the hub is running");
        for number in 1..u64::MAX {
            self.services.publish(TOPIC, (self.name.clone(), number)).await.expect("the hub is running");
            entry.update(&number).await.expect("the hub is running");
            self.services.kv().node().sleep(INTERVAL).await;
        }
    }

    /// Checks that the numbers of each process arrive in order, and that `Lagged` precedes every loss.
    async fn subscribe(&self) {
        let mut messages = self.services.subscribe::<(String, u64)>(TOPIC);
        let mut heard_since_lag = BTreeSet::new();
        while let Some(message) = messages.next().await {
            let FeedItem::Item((publisher, number)) = message else {
                heard_since_lag.clear();
                continue;
            };
            let may_skip = heard_since_lag.insert(publisher.clone());
            let last = self.heard.borrow_mut().insert(publisher.clone(), number).unwrap_or(0);
            if number <= last || number > last + 1 && !may_skip {
                say(format_args!("violated message {number} of {publisher} has followed message {last}"));
            }
        }
    }

    async fn execute(&self, command: &[&str]) -> Result<String> {
        Ok(match *command {
            ["ready"] => self.process.ready().map(|()| self.count_ready_hubs())?.to_string(),
            ["login", value] => self.save(None, value).await?,
            ["change", id, value] => self.save(Some(id), value).await?,
            ["load", id] => self.session(Some(id))?.get("value").await?.unwrap_or_default(),
            ["logout", id] => self.session(Some(id))?.flush().await.map(|()| String::new())?,
            ["check", key] => self.is_allowed(key).await?.to_string(),
            ["count", prefix] => self.services.kv().scan(prefix).await?.len().to_string(),
            ["digests"] => list(self.digests_of_peers()?),
            ["heard"] => list(self.heard.borrow().clone()),
            ["present"] => {
                let roster = self.services.presence(ROOM).list::<u64>().await?;
                list(
                    roster.iter().map(|(name, entries)| (name.clone(), entries[0].meta.clone().unwrap_or(0))),
                )
            }
            _ => return Err(Error::msg(format!("unknown command {command:?}"))),
        })
    }

    fn count_ready_hubs(&self) -> usize {
        let view = self.services.hub().node().view();
        view.iter().filter(|member| member.kind == "hub" && member.ready).count()
    }

    /// Returns the digest that each other replica of the map has published, by node id.
    fn digests_of_peers(&self) -> Result<Vec<(String, u64)>> {
        let node = self.services.kv().node();
        let view = node.view();
        let peers = view.iter().filter(|member| member.kind == "kv" && member.id != node.id());
        peers.map(|member| Ok((member.id.to_string(), member.info::<KvInfo>()?.digest))).collect()
    }

    /// Returns the session as a request with this cookie would get it.
    fn session(&self, id: Option<&str>) -> Result<Session> {
        Ok(Session::new(id.map(str::parse).transpose()?, Arc::new(self.services.sessions()), None))
    }

    /// Changes a session, or creates one. Returns its id.
    async fn save(&self, id: Option<&str>, value: &str) -> Result<String> {
        let session = self.session(id)?;
        session.insert("value", value).await?;
        session.save().await?;
        Ok(session.id().ok_or_else(|| Error::msg("the saved session has no id"))?.to_string())
    }

    async fn is_allowed(&self, key: &str) -> Result<bool> {
        let limiter = self.services.rate_limiter("visits", PERMITS, Duration::from_secs(3600));
        Ok(limiter.timeout(Duration::from_secs(10)).check(key).await?.is_allowed())
    }
}

/// Formats a number for each process or node as `NAME=NUMBER ..`.
fn list(numbers: impl IntoIterator<Item = (String, u64)>) -> String {
    numbers.into_iter().map(|(name, number)| format!("{name}={number} ")).collect()
}
