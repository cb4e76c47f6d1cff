//! Node startup: validates the options, binds the listener, builds the components, spawns the tasks, and
//! waits until the node has joined. After an error, nothing is left running.

pub(crate) mod admission;
pub(crate) mod app;
pub(crate) mod builder;
mod recovery;
pub(crate) mod seeds;
pub(crate) mod state_slot;

use crate::api::events::{Entry, StateHooks};
use crate::config::{ConfigError, OnMinority};
use crate::data::log::Log;
use crate::data::{Journal, Owner, Recovered};
use crate::diagnostics::remote::HandledEvent;
use crate::dispatch::Dispatch;
use crate::dispatch::any_node::NewNode;
use crate::driver::Driver;
use crate::driver::accept::accept;
use crate::driver::descriptors;
use crate::driver::listen::{ListenAddresses, Resolver, listen};
use crate::driver::port::{Endpoint, Port, Registration};
use crate::joining::seed_fault::SeedFault;
use crate::journal_writer;
use crate::members::info::Published;
use crate::message::definitions;
use crate::node_core::turn;
use crate::node_core::{Cause, Core, Parts};
use crate::secure::Protection;
use crate::start::builder::Options;
use crate::sync::lock;
use crate::sync::oneshot::{Receiver, Sender, oneshot};
use crate::sync::within;
use crate::{JoinError, address, runtimes};
use devts_proto::claim::GUEST;
use devts_proto::engine::{Engine, Me};
use devts_proto::id::{covers, derived_id};
use devts_proto::{Instant, Life, NodeId};
use devts_rt::{Listener, Runtime, Transport};
use futures_util::FutureExt;
use log::Level;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

type Outcome = Result<(), JoinError>;

/// How long `must_join` waits for a member to verify the advertised address by connecting back to it.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for aborted tasks to finish.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn start(mut options: Options, node: NewNode) -> Result<Arc<Core>, JoinError> {
    take_settings(&mut options).map_err(JoinError::Config)?;
    check(&options, &node.state_hooks)?;
    if options.kind == GUEST {
        (options.config.engine.expect, options.on_minority) = (0, OnMinority::Continue); // a guest never founds a cluster
    }
    options.seeds = seeds(&options)?;
    let bind = options.bind.as_deref().unwrap_or("127.0.0.1:0");
    let addresses = ListenAddresses::new(bind, options.advertise.as_deref(), options.security.is_some())?;
    let runtime = match options.runtime.take() {
        Some(runtime) => runtime,
        None => runtimes::choose().map_err(JoinError::NoRuntime)?,
    };
    options.id = node_id(&options, &*runtime)?;
    descriptors::check(&options.config);
    let transport = options.transport.take().unwrap_or_else(|| runtime.transport());
    let id_stored_in = options.data.as_ref().filter(|_| options.id.is_none());
    let id_stored_in = id_stored_in.map(|path| runtime.disk_location(path));
    let data = match options.data.take() {
        Some(path) => {
            Some(recovery::open(&runtime, &path, owner(&options), options.config.join_timeout).await?)
        }
        None => None,
    };
    let until = runtime.now().saturating_add(options.config.join_timeout); // starts after recovery, which can be slow
    let resolver = Resolver { runtime: &*runtime, transport: &*transport, until };
    let endpoint =
        endpoint(options.port.as_deref(), options.advertise.as_deref(), addresses, resolver).await?;
    let seeds = options.seeds.clone();
    let must_join = options.must_join;
    let may_wait_for_others = must_join || options.config.engine.expect > 0;
    let must_be_reached = must_join && options.advertise.is_some();
    let joined = oneshot();
    let dialled_back = oneshot();
    let core = launch(options, node, data, runtime, transport, endpoint, (joined.0, dialled_back.0))?;
    let joining = Joining { core: Some(core.clone()), until };
    joining
        .wait(joined.1, must_be_reached.then_some(dialled_back.1), may_wait_for_others.then_some(seeds))
        .await
        .map_err(|error| recovery::blame_copy(error, id_stored_in))?;
    runtimes::node_joined();
    Ok(core)
}

/// Copies the builder options that override settings into the `Config`, and validates the result.
///
/// An error names the builder method if the user set the value that way, and the `Config` field otherwise.
fn take_settings(options: &mut Options) -> Result<(), ConfigError> {
    let config = &mut options.config;
    let mut overrides = Vec::new();
    if let Some(name) = options.cluster.take() {
        config.engine.cluster = name;
        overrides.push(("engine.cluster", "cluster", "at most 255 bytes long".into()));
    }
    if let Some(nodes) = options.expect {
        config.engine.expect = nodes;
        overrides.push(("engine.expect", "expect", format!("at most {}", config.engine.max_members)));
    }
    if let Some(silence) = options.remove_after {
        config.engine.silent_after = silence;
        let must =
            format!("longer than {:?} (`engine.redial_after`), at most 1 h", config.engine.redial_after);
        overrides.push(("engine.silent_after", "remove_after", must));
    }
    if let Some(timeout) = options.timeout {
        config.join_timeout = timeout;
        overrides.push(("join_timeout", "timeout", "above zero".into()));
    }
    config.validate().map_err(|error| {
        let typed = overrides.into_iter().find(|(field, ..)| *field == error.field);
        typed.map_or(error, |(_, option, must)| ConfigError { field: option.into(), must })
    })
}

/// Validates the options that can be checked without I/O.
fn check(options: &Options, hooks: &StateHooks) -> Result<(), JoinError> {
    if !(1..=255).contains(&options.kind.len()) {
        return Err(JoinError::Kind { kind: options.kind.clone() });
    }
    if options.on_minority == OnMinority::Stop && options.config.engine.expect == 0 {
        let field = "expect".into();
        let must = "the number of nodes, for `OnMinority::Stop`".into();
        return Err(JoinError::Config(ConfigError { field, must }));
    }
    if let Err(error) = &options.info {
        return Err(JoinError::Info(error.clone()));
    }
    if options.data.as_ref().is_some_and(|path| path.as_os_str().is_empty()) {
        let field = "data".into();
        let must = "the path of a directory, and it is empty".into();
        return Err(JoinError::Config(ConfigError { field, must }));
    }
    if options.data.is_some() && !(hooks.snapshot && hooks.restore) {
        let field = "data".into();
        let must = "given to a node with `#[snapshot]` and `#[restore]`".into();
        return Err(JoinError::Config(ConfigError { field, must }));
    }
    Ok(())
}

/// Returns the owner that the data directory must match.
fn owner(options: &Options) -> Owner {
    Owner { cluster: options.config.engine.cluster.clone(), kind: options.kind.clone(), node: options.id }
}

/// Returns the configured node id, or one that the node's certificate is bound to.
fn node_id(options: &Options, runtime: &dyn Runtime) -> Result<Option<NodeId>, JoinError> {
    let allowed = options.security.as_ref().map(Protection::nodes).unwrap_or_default();
    match (options.id, allowed.as_slice()) {
        (id, []) => Ok(id),
        // The certificate's own node may be running. Its process uses the lower half of the slots.
        (None, [bound, ..]) if options.kind == GUEST => {
            Ok(Some(derived_id(*bound, random(runtime)? as u16 | 0x8000)))
        }
        (None, [bound]) => Ok(Some(*bound)),
        (Some(id), allowed) if allowed.iter().any(|bound| covers(*bound, id)) => Ok(Some(id)),
        _ => {
            let must = format!("a node id of the certificate, which is for {allowed:?}");
            Err(JoinError::Config(ConfigError { field: "node_id".into(), must }))
        }
    }
}

/// Normalises the seed addresses to `host:port`. With `must_join`, there must be at least one.
fn seeds(options: &Options) -> Result<Vec<String>, JoinError> {
    let fault = |address: &str| JoinError::Address { what: "seeds", address: address.into(), source: None };
    if options.must_join && options.seeds.is_empty() {
        return Err(fault(""));
    }
    options.seeds.iter().map(|seed| address::seed(seed).map_err(|_| fault(seed))).collect()
}

/// Opens the node's port, unless an earlier node of its process has done so.
async fn endpoint(
    port: Option<&Port>,
    advertise: Option<&str>,
    addresses: ListenAddresses,
    resolver: Resolver<'_>,
) -> Result<Endpoint, JoinError> {
    if let Some(shared) = port.and_then(Port::endpoint) {
        return Ok(shared);
    }
    let (listener, address) = listen(addresses, resolver).await?;
    let advertised = advertise.and_then(|text| address::parse(text).ok());
    let name = advertised.filter(|name| name.parse::<SocketAddr>().is_err());
    let advertised_name = name.map(|name| (name, listener.address()));
    Ok(Endpoint { listener: listener.into(), address, advertised_name })
}

/// Generates the boot number: the start time in milliseconds, followed by three random digits.
///
/// A later process gets a higher number. The random digits distinguish two processes that start with the same
/// id in the same millisecond.
fn boot(runtime: &dyn Runtime) -> Result<u64, JoinError> {
    let started = u64::try_from(runtime.wall().as_millis()).unwrap_or(0);
    Ok((started * 1000 + random(runtime)? % 1000).max(1))
}

/// Creates the incarnation of this process. Its boot number exceeds all those in the journal, even if the
/// clock was set back.
fn new_life(
    runtime: &dyn Runtime,
    id: Option<NodeId>,
    data: Option<&(Journal, Recovered)>,
) -> Result<Life, JoinError> {
    let id = id.or(data.map(|(journal, _)| journal.identity().node));
    let node = id.map_or_else(|| random_id(runtime), Ok)?;
    let last = data.map_or(0, |(_, stored)| stored.last_boot(node) + 1);
    Ok(Life { node, boot: boot(runtime)?.max(last) })
}

fn launch(
    options: Options,
    node: NewNode,
    data: Option<(Journal, Recovered)>,
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport>,
    Endpoint { listener, address, advertised_name }: Endpoint,
    (join, dialled_back): (Sender<Outcome>, Sender<Outcome>),
) -> Result<Arc<Core>, JoinError> {
    let NewNode { entries, state_hooks, fault, host } = node;
    fault.map_or(Ok(()), |fault| Err(JoinError::Events(fault)))?;
    let seed = random(&*runtime)?;
    let life = new_life(&*runtime, options.id, data.as_ref())?;
    let Published { info, schema } = options.info.map_err(JoinError::Info)?;
    let me = Me { life, address, kind: options.kind.clone(), info };
    let mut config = options.config;
    config.engine.checksum = crc32c::crc32c_append;
    config.engine.encrypted = options.security.as_ref().is_some_and(Protection::encrypts);
    let mut engine = Engine::new(Instant::from_origin(runtime.now()), config.engine.clone(), me, seed);
    describe(&mut engine, &schema, &state_hooks);
    let (journal, mut stored) = data.unzip();
    let log = stored.as_mut().map(|stored| {
        recovery::restore(&mut engine, stored);
        let log = Log::after(stored);
        log.set_ended(engine.ended().collect());
        Arc::new(log)
    });
    if let Some(rule) = options.rule {
        engine.admit_by(move |claim, names| rule.judge(claim, names));
    }
    let parts = Parts {
        node: life.node,
        address,
        advertised: advertised_name,
        kind: options.kind,
        config,
        on_panic: options.on_panic,
        on_minority: options.on_minority,
        may_bootstrap: options.bootstrap.unwrap_or(true),
        runtime,
        transport,
        join,
        dialled_back,
        monitor: options.monitor,
        log: log.clone(),
        handled: entries.iter().map(|entry| HandledEvent::new(&entry.name, entry.typed.as_ref())).collect(),
    };
    let core = Arc::new(Core::new(parts));
    declare_handled(&core, &entries);
    core.log_line(Level::Info, "devts", format_args!("cluster port {address}"));
    let hosted = host(core.clone(), seed ^ 1);
    let dispatch = Dispatch::new(core.clone(), hosted, (entries, state_hooks), stored);
    if let Some((journal, log)) = journal.zip(log) {
        core.tasks.spawn(journal_writer::run(core.clone(), log, journal));
    }
    let task_core = core.clone();
    let dispatch = core.tasks.spawn(async move {
        reported(&task_core, "dispatch", task_core.driver.hold(dispatch.run())).await;
    });
    let port = start_accepting(&core, options.port, listener, &mut engine);
    let secure = options.security.and_then(|protection| protection.secure(&core));
    let driver = Driver::new(core.clone(), engine, options.seeds, options.must_join, secure, port, dispatch);
    let running = Running { core: core.clone(), driver: Some(driver), left: false };
    core.runtime.spawn(Box::pin(drive(running)));
    Ok(core)
}

/// Accepts connections on the node's own port, or registers the node with the port of its process.
fn start_accepting(
    core: &Arc<Core>,
    port: Option<Arc<Port>>,
    listener: Arc<dyn Listener>,
    engine: &mut Engine,
) -> Option<Registration> {
    let Some(port) = port else {
        core.tasks.spawn(accept(core.clone(), listener));
        return None;
    };
    let registration = port.register(core, listener);
    if core.shared_port.get().is_some() {
        // A dial-back from this node would reach the first node locally, and hide a wrong advertised address.
        engine.decline_dial_backs();
    }
    Some(registration)
}

/// Passes the schemas of the node's info and state to the engine, and whether the node can restore snapshots.
fn describe(engine: &mut Engine, info_shape: &str, hooks: &StateHooks) {
    if !info_shape.is_empty() {
        engine.set_shape("info", info_shape);
    }
    if let Some(schema) = hooks.taken.as_ref().filter(|_| hooks.snapshot) {
        engine.set_shape("state", schema);
    }
    if hooks.restore {
        engine.take_states();
    }
}

/// Registers the event types that the node handles. They must be the first entries in its type table.
fn declare_handled(core: &Core, entries: &[Entry]) {
    let mut declared = core.outbox();
    for ty in entries.iter().filter_map(|entry| entry.ty) {
        declared.types.add(ty.id, definitions::entries(&ty), None);
    }
    if core.log.is_some() {
        declared.types.end_handled();
    }
    let own_types = declared.types.fresh().to_vec();
    drop(declared);
    core.add_own_types(own_types);
}

fn random_id(runtime: &dyn Runtime) -> Result<NodeId, JoinError> {
    Ok(NodeId::new(random(runtime)?.max(1)).expect("the value is nonzero"))
}

fn random(runtime: &dyn Runtime) -> Result<u64, JoinError> {
    let mut bytes = [0; 8];
    runtime.fill_random(&mut bytes).map_err(JoinError::Random)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Owns the driver. If the task is dropped early, `Drop` still completes all pending calls with an error.
struct Running {
    core: Arc<Core>,
    driver: Option<Driver>,
    left: bool,
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.left {
            return;
        }
        self.core.abandoned();
        self.driver = None;
        self.core.tasks.abort();
        self.core.log_last_repeated();
        self.core.stopped();
    }
}

/// Runs the driver to completion, then aborts all other tasks of the node and marks it as stopped.
async fn drive(mut running: Running) {
    let core = running.core.clone();
    let driver = running.driver.as_mut().expect("the driver is only removed below");
    reported(&core, "the driver", driver).await;
    running.driver = None;
    core.tasks.abort();
    let ended = within(&*core.runtime, ABORT_TIMEOUT, Box::pin(core.tasks.ended())).await;
    if ended.is_none() {
        core.log_line(
            Level::Warn,
            "devts",
            "a task did not exit after it was aborted: a handler blocks its thread",
        );
        core.blame(Cause::Overdue);
    }
    core.log_last_repeated();
    core.flush_log().await;
    running.left = true;
    core.monitor.stopped();
    core.stopped();
}

/// Runs the driver or the dispatch task. If it panics, the node stops with an internal error.
async fn reported(core: &Core, what: &str, task: impl Future<Output = ()>) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        let text = turn::text(&*panic);
        core.log_line(Level::Error, "devts", format_args!("{what} panicked, please report it: {text}"));
        core.stop(Cause::Internal(text.clone()));
        core.blame(Cause::Internal(text));
    }
}

/// A join in progress. Dropping it before completion stops the node.
struct Joining {
    core: Option<Arc<Core>>,
    /// The join deadline, on the runtime's monotonic clock.
    until: Duration,
}

impl Joining {
    async fn wait(
        mut self,
        mut joined: Receiver<Outcome>,
        dialled_back: Option<Receiver<Outcome>>,
        seeds: Option<Vec<String>>,
    ) -> Result<(), JoinError> {
        let core = self.core.clone().expect("`core` is only taken below");
        let after = core.config.join_timeout;
        // The deadline is extended whenever a snapshot transfer makes progress.
        let until =
            || self.until.max(core.awaited.moved().map_or(self.until, |moved| moved.saturating_add(after)));
        let left = || until().saturating_sub(core.runtime.now());
        let mut result = None;
        while result.is_none() && !left().is_zero() {
            result = within(&*core.runtime, left(), &mut joined).await;
        }
        let result = match result {
            Some(Some(Ok(()))) => match dialled_back {
                // If the dial-back has no result in time, assume that the node is reachable.
                Some(result) => within(&*core.runtime, left().min(DIAL_BACK_TIMEOUT), result)
                    .await
                    .flatten()
                    .unwrap_or(Ok(())),
                None => Ok(()),
            },
            Some(result) => result.unwrap_or(Err(JoinError::Stopped)),
            None => Err(timeout_error(&core, seeds)),
        };
        core.has_joined.store(result.is_ok(), Relaxed);
        if result.is_err() {
            core.stop(Cause::Requested);
            core.wait_for_end().await;
        }
        self.core = None;
        result
    }
}

impl Drop for Joining {
    fn drop(&mut self) {
        if let Some(core) = &self.core {
            core.stop(Cause::Requested);
        }
    }
}

/// Returns the most specific error for a join that has timed out.
fn timeout_error(core: &Core, seeds: Option<Vec<String>>) -> JoinError {
    let after = core.config.join_timeout;
    if let Some(address) = *lock(&core.duplicate) {
        return JoinError::IdInUse { id: core.node, address, after };
    }
    let expected = core.config.engine.expect;
    match seeds.filter(|_| core.views.view().is_empty()) {
        Some(seeds) if expected > 0 => {
            let seeds = core.seeds_with_faults(seeds.iter().map(String::as_str), |_| true);
            JoinError::NoMajority { expected, met: lock(&core.joiners).clone(), seeds, after }
        }
        Some(seeds) => {
            let seeds = core.seeds_with_faults(seeds.iter().map(String::as_str), |why| {
                !matches!(why, SeedFault::Refused | SeedFault::NoConnection)
            });
            JoinError::NobodyAnswered { seeds, after }
        }
        None => match (core.awaited.refusals(), core.awaited.get()) {
            (why, _) if !why.is_empty() => JoinError::NoState { why, after },
            (_, Some(arriving)) => JoinError::Snapshot { arriving, after },
            (_, None) => JoinError::Timeout { after },
        },
    }
}

#[cfg(test)]
mod tests {
    use devts_proto::checksum::crc32c;

    #[test]
    fn accelerated_crc32c_matches_engine_implementation() {
        let bytes: Vec<u8> = (0..3000u32).map(|number| ((number * 31) >> 3) as u8).collect();
        for cut in [0, 1, 7, 1500, 3000] {
            let (head, tail) = bytes.split_at(cut);
            let fast = ::crc32c::crc32c_append(::crc32c::crc32c_append(0, head), tail);
            assert_eq!(fast, crc32c(crc32c(0, head), tail));
        }
    }
}
