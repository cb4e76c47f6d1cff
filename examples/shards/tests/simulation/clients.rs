//! Clients behind a load balancer. They follow redirects, and record each read and write.

use crate::fleet::{Fleet, HOSTS, Instance};
use devts::rt::Runtime;
use devts::sim::Shared;
use devts::sim::host::Rng;
use devts::sim::host::check::register::History;
use devts_fixtures::MILLISECOND;
use devts_shards::shard::Shard;
use devts_shards::shards::Route;
use futures_channel::oneshot;
use futures_util::future::join_all;
use std::sync::Arc;

const CLIENTS: u64 = 3;
pub(crate) const KEYS: u64 = 12;
const MAX_REDIRECTS: usize = 3;

pub(crate) struct Clients {
    fleet: Arc<Fleet>,
    history: History,
    pub(crate) writes: Shared<u64>,
    pub(crate) failures: Shared<Vec<String>>,
}

impl Clients {
    pub(crate) fn new(fleet: &Arc<Fleet>) -> Clients {
        let history = History::new();
        Clients { fleet: fleet.clone(), history, writes: Shared::default(), failures: Shared::default() }
    }

    /// Reads and writes while `work` runs.
    pub(crate) async fn run_beside(&self, mut rng: Rng, work: impl Future<Output = ()>) {
        let is_done = Shared::new(false);
        let run = async |(client, mut rng): (u64, Rng)| {
            while !is_done.get() {
                let key = rng.below(KEYS);
                let called = match self.balance(&mut rng) {
                    None => Err("no instance is ready".into()),
                    Some(host) if rng.percent(50) => self.write(client, host, key, rng.next_u64()).await,
                    Some(host) => self.read(client, host, key).await.map(drop),
                };
                if let Err(why) = called {
                    self.failures
                        .with(|failures| failures.push(format!("{:?}: {why}", self.fleet.world.now())));
                }
                self.fleet.world.sleep(rng.below(300) as u32 * MILLISECOND).await;
            }
        };
        let clients = join_all((0..CLIENTS).map(|client| (client, rng.fork())).map(run));
        let work = async {
            work.await;
            is_done.set(true);
        };
        futures_util::future::join(clients, work).await;
    }

    /// Reads every key through every instance, and checks the whole history.
    pub(crate) async fn check(&self) {
        for host in (0..HOSTS).filter(|host| self.fleet.instance(*host).is_some()) {
            for key in 0..KEYS {
                self.read(CLIENTS, host, key).await.unwrap();
            }
        }
        let verdict = self.history.check();
        assert!(verdict.is_linearizable(), "{verdict}");
    }

    pub(crate) async fn write(&self, client: u64, host: usize, key: u64, value: u64) -> Result<(), String> {
        let (instance, shard) = self.find(host, key)?;
        let writing = self.history.write(client, key, value, self.fleet.world.now());
        let write = async move { shard.set(key.to_string(), Some(value.to_string())).await };
        instance.serve(write).await?;
        writing.returned(self.fleet.world.now());
        self.writes.with(|writes| *writes += 1);
        Ok(())
    }

    pub(crate) async fn read(&self, client: u64, host: usize, key: u64) -> Result<Option<String>, String> {
        let (instance, shard) = self.find(host, key)?;
        let reading = self.history.read(client, key, self.fleet.world.now());
        let value = instance.serve(async move { shard.get(key.to_string()).await }).await?;
        match &value {
            Some(value) => reading.read(self.fleet.world.now(), value),
            None => reading.read_nothing(self.fleet.world.now()),
        }
        Ok(value)
    }

    fn balance(&self, rng: &mut Rng) -> Option<usize> {
        let is_ready =
            |instance: Instance| instance.shards.get().is_some() && instance.process.can_serve().is_ok();
        let ready =
            Vec::from_iter((0..HOSTS).filter(|host| self.fleet.instance(*host).is_some_and(is_ready)));
        (!ready.is_empty()).then(|| ready[rng.below(ready.len() as u64) as usize])
    }

    fn find(&self, mut host: usize, key: u64) -> Result<(Instance, Shard), String> {
        for _ in 0..=MAX_REDIRECTS {
            let instance = self.fleet.instance(host).ok_or(format!("n{host} is down"))?;
            let shards = instance.shards.get().ok_or(format!("n{host} is starting"))?;
            match shards.route(&key.to_string()) {
                Route::Local(shard) => return Ok((instance, shard.clone())),
                Route::Remote(url) => host = url.parse().unwrap(),
                Route::Unavailable(name) => return Err(format!("{name} is unavailable")),
            }
        }
        Err("too many redirects".into())
    }
}

impl Instance {
    /// Runs a request on the instance's machine, so that a crash ends it.
    pub(crate) async fn serve<T: Send + 'static, E: ToString>(
        &self,
        request: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, String> {
        let (respond, response) = oneshot::channel();
        self.machine.spawn(Box::pin(async move {
            _ = respond.send(request.await.map_err(|error| error.to_string()));
        }));
        response.await.unwrap_or_else(|_| Err("the connection was reset".into()))
    }
}
