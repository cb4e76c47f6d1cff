//! A load balancer that learns which instances can serve only from their readiness probes. It does not retry
//! requests, because that would hide failures.

use crate::Result;
use crate::web::client;
use devts_harness::http::{Connection, Response};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait until the probes of running instances have succeeded.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The epoch of an instance whose last probe has failed.
const OUT_OF_SERVICE: u64 = 0;

/// An instance, as the load balancer sees it.
#[derive(Debug)]
pub(super) struct Backend {
    port: u16,
    /// Changes each time that the instance returns to service, which makes the older connections stale.
    epoch: AtomicU64,
}

impl Backend {
    /// Starts to probe a running instance, until the result is dropped.
    pub(super) fn watch(port: u16) -> Result<Arc<Backend>> {
        let backend = Arc::new(Backend { port, epoch: AtomicU64::new(OUT_OF_SERVICE) });
        let watched = Arc::downgrade(&backend);
        std::thread::spawn(move || keep_probing(&watched));
        let start = Instant::now();
        while backend.epoch.load(Relaxed) == OUT_OF_SERVICE {
            if start.elapsed() > START_TIMEOUT {
                return Err(format!("the instance on port {port} does not pass its probe").into());
            }
            std::thread::sleep(PROBE_INTERVAL);
        }
        Ok(backend)
    }
}

fn keep_probing(backend: &Weak<Backend>) {
    let mut epoch = OUT_OF_SERVICE + 1;
    while let Some(backend) = backend.upgrade() {
        if client::probe(backend.port, "/ready").is_ok() {
            backend.epoch.store(epoch, Relaxed);
        } else {
            backend.epoch.store(OUT_OF_SERVICE, Relaxed);
            epoch += 1;
        }
        std::thread::sleep(PROBE_INTERVAL);
    }
}

/// Sends the requests of one user to the instances in service, round-robin.
#[derive(Debug)]
pub(super) struct Balancer {
    backends: Vec<(Arc<Backend>, Option<IdleConnection>)>,
}

/// A connection, and the epoch in which it was opened.
type IdleConnection = (u64, Connection);

impl Balancer {
    pub(super) fn new(backends: &[Arc<Backend>]) -> Balancer {
        Balancer { backends: backends.iter().map(|backend| (backend.clone(), None)).collect() }
    }

    pub(super) fn get(&mut self, path: &str, cookie: Option<&str>) -> Result<Response> {
        for _ in 0..self.backends.len() {
            self.backends.rotate_left(1);
            let (backend, idle) = &mut self.backends[0];
            let epoch = backend.epoch.load(Relaxed);
            let connection = idle.take().filter(|(opened, _)| *opened == epoch);
            if epoch == OUT_OF_SERVICE {
                continue;
            }
            let mut connection = match connection {
                Some((_, connection)) => connection,
                None => client::connect(backend.port)?,
            };
            let response = client::get(&mut connection, path, cookie)
                .map_err(|error| format!("port {}: {error}", backend.port))?;
            *idle = Some((epoch, connection));
            return Ok(response);
        }
        Err("no instance passes its readiness probe".into())
    }
}
