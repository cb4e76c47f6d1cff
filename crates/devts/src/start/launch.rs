//! Builds the engine, the driver, dispatch and the journal writer of a node, and spawns their tasks.

use crate::api::events::Entry;
use crate::api::state_hooks::StateHooks;
use crate::config::Config;
use crate::data::{Journal, Recovered, writer};
use crate::diagnostics::remote::HandledEvent;
use crate::dispatch::Dispatch;
use crate::dispatch::any_node::NewNode;
use crate::driver::Driver;
use crate::driver::earlier_events::needs_events_of;
use crate::driver::links::accept::accept;
use crate::driver::links::port::{Endpoint, Port, Registration};
use crate::members::announcement::Announcement;
use crate::members::info::Published;
use crate::message::definitions;
use crate::message::record::Holding;
use crate::node_core::addresses::Addresses;
use crate::node_core::founding::Founding;
use crate::node_core::join_error::JoinError;
use crate::node_core::joining::JoinState;
use crate::node_core::{Core, Parts};
use crate::queues::outbox::Gate;
use crate::secure::Protection;
use crate::start::admission::Admission;
use crate::start::identity::{new_life, random};
use crate::start::joining::Outcome;
use crate::start::options::Options;
use crate::start::private_port::Pass;
use crate::start::recovery;
use crate::start::supervise::{report_panic, spawn_driver};
use crate::sync::oneshot::Sender;
use devts_proto::Instant;
use devts_proto::claim::{GUEST, TypeEntry};
use devts_proto::engine::{Engine, Me};
use devts_rt::{Listener, Runtime, Transport};
use futures_util::future::AbortHandle;
use log::Level;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a node that may start alone first looks for a member or a majority.
const START_ALONE_AFTER: Duration = Duration::from_secs(5);

/// Builds the components of a node and spawns its tasks.
pub(super) fn launch(
    options: Options,
    node: NewNode,
    (data, founding): (Option<(Journal, Recovered)>, Founding),
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport>,
    Endpoint { listener, address, advertised_name }: Endpoint,
    (join, dialled_back): (Sender<Outcome>, Sender<Outcome>),
) -> Result<Arc<Core>, JoinError> {
    let NewNode { entries, state_hooks, fault, host, .. } = node;
    fault.map_or(Ok(()), |fault| Err(JoinError::Events(fault)))?;
    let seed = random(&*runtime)?;
    let life = new_life(&*runtime, options.id, data.as_ref())?;
    options.monitor.starting(life.node);
    let pass = Pass::issue(&options, life, address, &*transport);
    let origins = options.origins();
    let may_start_alone = options.may_start_alone();
    let minority_rule = options.minority_rule(&state_hooks);
    let is_id_stored = data.is_some() && options.id.is_none();
    let joining =
        JoinState::new(options.process_settings(), may_start_alone, is_id_stored, join, dialled_back);
    let Published { info, schema } = options.info.map_err(JoinError::Info)?;
    let me = Me { life, address, kind: options.kind.clone(), info };
    let config = complete_config(options.config, options.security.as_ref());
    let mut engine = Engine::new(Instant::from_origin(runtime.now()), config.engine.clone(), me, seed);
    announce_schemas(&mut engine, &schema, &state_hooks);
    super::founding::restore(&mut engine, &founding);
    if !options.must_join {
        allow_early_founding(&mut engine, &joining, runtime.now(), config.join_timeout);
    }
    let roster = data.as_ref().map(|(journal, stored)| (journal.roster_file(), stored.roster.clone()));
    let (journal, stored) = data.unzip();
    let mut stored = stored.filter(|_| options.data.is_some());
    let log = stored.as_mut().map(|stored| recovery::resume(&mut engine, &origins, stored));
    restrict_admission(&mut engine, pass, options.rule, options.has_variables);
    let parts = Parts {
        node: life.node,
        addresses: Addresses::new(address, advertised_name),
        joining,
        founding,
        kind: options.kind,
        origins,
        config,
        on_panic: options.on_panic,
        minority_rule,
        accepts_snapshots: state_hooks.restore || state_hooks.merge,
        runtime,
        transport,
        monitor: options.monitor,
        log,
        handled: entries.iter().map(|entry| HandledEvent::new(&entry.name, entry.typed.as_ref())).collect(),
    };
    let core = Arc::new(Core::new(parts));
    core.set_gate(Gate::Blank, core.founding.holding() == Holding::Blank);
    let own_types = declare_handled(&core, &entries);
    let prefers_events = |stored| recovery::prefers_events(stored, life.node, &own_types, &state_hooks);
    if stored.as_ref().is_some_and(prefers_events) {
        engine.prefer_missed_events();
    }
    declare_needs(&mut engine, core.clone(), stored.as_ref());
    core.add_own_types(own_types);
    log_start(&core, address, options.port.as_deref(), options.has_logged_health_mode);
    let hosted = host(core.clone(), seed ^ 1);
    let dispatch = Dispatch::new(core.clone(), hosted, (entries, state_hooks));
    journal.into_iter().for_each(|journal| spawn_journal(&core, journal));
    let dispatch = spawn_dispatch(&core, dispatch, stored);
    let port = start_accepting(&core, options.port, listener, options.id.is_some(), &mut engine);
    let secure = options.security.and_then(|protection| protection.secure(&core));
    let driver = Driver::new(core.clone(), engine, options.seeds, options.must_join, secure, port, dispatch);
    spawn_driver(&core, driver.with_roster(roster));
    Ok(core)
}

/// Fills in the settings of the engine that users do not choose.
fn complete_config(mut config: Config, security: Option<&Protection>) -> Config {
    config.engine.checksum = crc32c::crc32c_append;
    config.engine.encrypted = security.is_some_and(Protection::encrypts);
    config
}

/// Applies the rule of a private port, and then that of the user.
fn restrict_admission(engine: &mut Engine, pass: Option<Pass>, rule: Option<Admission>, has_variables: bool) {
    if pass.is_none() && rule.is_none() {
        return;
    }
    let rules = [pass.as_ref().and_then(|pass| pass.rule(has_variables)), rule];
    engine.admit_by(move |claim, names| {
        let _valid_while_the_engine_exists = &pass;
        rules.iter().flatten().try_for_each(|rule| rule.evaluate(claim, names))
    });
}

/// Lets the engine found a cluster without a majority, or without a wait, if the settings allow that.
fn allow_early_founding(engine: &mut Engine, joining: &JoinState, now: Duration, join_timeout: Duration) {
    if joining.may_start_alone {
        engine.found_alone_at(Instant::from_origin(now) + START_ALONE_AFTER.min(join_timeout / 2));
    }
    if joining.settings.skipped_wait.is_some() {
        engine.found_at_once();
    }
}

/// A journal that only keeps the id is never written. Its task holds the directory's lock until the node
/// stops.
fn spawn_journal(core: &Arc<Core>, mut journal: Journal) {
    journal.keep_record(core.founding.file.clone());
    match core.log.clone() {
        Some(log) => core.tasks.spawn(writer::run(core.clone(), log, journal)),
        None => core.tasks.spawn(async move {
            let _locked = journal;
            std::future::pending().await
        }),
    };
}

fn spawn_dispatch(core: &Arc<Core>, dispatch: Dispatch, stored: Option<Recovered>) -> AbortHandle {
    let task_core = core.clone();
    core.tasks.spawn(async move {
        report_panic(&task_core, "dispatch", task_core.driver.hold(dispatch.run(stored))).await;
    })
}

/// Accepts connections on the node's own port, or registers the node with the port of its process.
fn start_accepting(
    core: &Arc<Core>,
    port: Option<Arc<Port>>,
    listener: Arc<dyn Listener>,
    has_configured_id: bool,
    engine: &mut Engine,
) -> Option<Registration> {
    let Some(port) = port else {
        core.tasks.spawn(accept(core.clone(), listener));
        return None;
    };
    let registration = port.register(core, listener, has_configured_id);
    if core.addresses.shared_port.get().is_some() {
        // A dial-back from this node would reach the first node locally, and hide a wrong advertised address.
        engine.decline_dial_backs();
    }
    Some(registration)
}

/// Passes the schemas of the node's info and state to the engine, and whether the node can restore snapshots.
fn announce_schemas(engine: &mut Engine, info_schema: &str, hooks: &StateHooks) {
    if !info_schema.is_empty() {
        engine.set_shape("info", info_schema);
    }
    if let Some(schema) = hooks.versions.announced_schema().filter(|_| hooks.snapshot) {
        Announcement::StateSchema(schema).send(engine);
    }
    if hooks.restore {
        engine.take_states();
    }
}

/// Registers the node's kind and the event types that it handles. They must be the first entries in its type
/// table, which is returned.
fn declare_handled(core: &Core, entries: &[Entry]) -> Vec<TypeEntry> {
    let mut declared = core.outbox();
    declared.types.start_with_kind(core.origins.own().to_entry());
    for ty in entries.iter().filter_map(|entry| entry.ty) {
        declared.types.add(ty.id, definitions::entries(&ty), None);
    }
    if core.log.is_some() {
        declared.types.end_handled();
    }
    declared.types.fresh().to_vec()
}

/// Logs the lines that a process needs only once, unless an earlier node of the process has logged them.
fn log_start(core: &Core, address: SocketAddr, port: Option<&Port>, has_logged_health_mode: bool) {
    if port.is_none_or(|port| port.endpoint().is_none()) {
        core.log_line(Level::Info, "devts", format_args!("cluster port {address}"));
    }
    if !has_logged_health_mode {
        warn_if_health_is_only_reported(core);
    }
}

/// The setting is a remedy for a false alarm, and is easily forgotten afterwards.
fn warn_if_health_is_only_reported(core: &Core) {
    if !core.joining.settings.enforces_health && core.kind != GUEST {
        let text = "health is only reported (`DEVTS_HEALTH=report` or `enforce_health(false)`): a node \
                    that is slow or hangs keeps its duties, and its instance stays in the load balancer";
        core.log_line(Level::Warn, "devts::node", text);
    }
}

/// Lets the engine decide whether this node has missed the events of an emitter that has expired.
fn declare_needs(engine: &mut Engine, core: Arc<Core>, stored: Option<&Recovered>) {
    let me = engine.me().life;
    let first_boot = stored.and_then(|stored| stored.first_boot(me.node)).unwrap_or(me.boot);
    engine.set_needs(first_boot, move |emitter| needs_events_of(&core, emitter));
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
