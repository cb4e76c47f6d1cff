//! Node startup. After an error, nothing is left running.
//!
//! 1. The [`builder`] collects the [`options`]. A later node of a process completes them with [`inherited`]
//!    settings.
//! 2. [`start`] validates them, chooses the node's [`identity`], opens its data directory ([`recovery`]) and
//!    binds the listener. [`founding`] reads its cluster record.
//! 3. [`launch`] builds the components and spawns their tasks, which [`supervise`] watches.
//! 4. [`joining`] waits until the node is a member and has its state, including the [`confirmed_events`].

pub(crate) mod admission;
pub(crate) mod builder;
pub(crate) mod by_name;
mod confirmed_events;
mod founding;
mod identity;
pub(crate) mod inherited;
mod joining;
mod launch;
mod network_options;
pub(crate) mod options;
pub(crate) mod private_port;
mod recovery;
pub(crate) mod seeds;
pub(crate) mod single;
pub(crate) mod skip;
mod store_options;
mod supervise;
pub(crate) mod unjoined;

use crate::dispatch::any_node::NewNode;
use crate::driver::links::port::{Endpoint, Port};
use crate::driver::listen::{ListenAddresses, listen};
use crate::driver::resolver::Resolver;
use crate::driver::{auto_address, descriptors};
use crate::node_core::Core;
use crate::node_core::join_error::JoinError;
use crate::runtimes;
use crate::start::joining::Joining;
use crate::start::options::Options;
use crate::sync::oneshot::oneshot;
use crate::text::address;
use devts_proto::claim::GUEST;
use std::net::SocketAddr;
use std::sync::Arc;

/// Starts a node, and waits until it has joined.
pub(crate) async fn start(mut options: Options, node: NewNode) -> Result<Arc<Core>, JoinError> {
    options::apply_overrides(&mut options).map_err(JoinError::Config)?;
    options::check(&options, &node.state_hooks)?;
    if options.kind == GUEST {
        options.config.engine.expect = 0; // a guest never founds a cluster
        options.on_minority = None;
    }
    options.seeds = options::seeds(&options)?;
    let bind = options.bind.as_deref().unwrap_or("127.0.0.1:0");
    let is_secured = options.security.is_some();
    let addresses = ListenAddresses::new(bind, options.advertise.as_deref(), &options.seeds, is_secured)?;
    let runtime = match options.runtime.take() {
        Some(runtime) => runtime,
        None => runtimes::choose().map_err(JoinError::NoRuntime)?,
    };
    options.id = identity::node_id(&options, &*runtime)?;
    descriptors::check(&options.config);
    let transport = options.transport.take().unwrap_or_else(|| runtime.transport());
    let id_stored_in = options.data.clone().or(options.id_directory.clone()).filter(|_| options.id.is_none());
    let (data, record) = recovery::open_directory(&runtime, &options).await?.unzip();
    let stored = data.as_ref().map(|(_, stored)| stored);
    let founding = founding::prepare(&runtime, &options, node.directory.clone(), stored.zip(record)).await?;
    let until = runtime.now().saturating_add(options.config.join_timeout); // starts after recovery, which can be slow
    let resolver = Resolver { runtime: &*runtime, transport: &*transport, until };
    let endpoint =
        endpoint(options.port.as_deref(), options.advertise.as_deref(), addresses, resolver).await?;
    let is_missing_state = data.as_ref().map_or(node.state_hooks.restore, |(_, stored)| stored.is_new);
    if single::lists_only_itself(&options, endpoint.address) && !is_missing_state {
        options.skipped_wait = Some(runtime.now()..runtime.now() + single::PEER_WAIT);
    }
    let seeds = options.seeds.clone();
    let must_join = options.must_join;
    let may_wait_for_others = must_join || options.config.engine.expect > 0;
    let must_be_reached = must_join && options.advertise.is_some();
    let unjoined = options.unjoined.clone();
    let joined = oneshot();
    let dialled_back = oneshot();
    let core = launch::launch(
        options,
        node,
        (data, founding),
        runtime.clone(),
        transport,
        endpoint,
        (joined.0, dialled_back.0),
    )?;
    unjoined.add(&core);
    let joining = Joining::new(core.clone(), until);
    let dialled_back = must_be_reached.then_some(dialled_back.1);
    if let Err(error) = joining.wait(joined.1, dialled_back, may_wait_for_others.then_some(seeds)).await {
        return Err(recovery::refuse_copied_directory(runtime, error, id_stored_in).await);
    }
    runtimes::node_joined();
    Ok(core)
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
    let advertised = advertise.filter(|text| auto_address::port(text).is_none());
    let advertised = advertised.and_then(|text| address::parse(text).ok());
    let name = advertised.filter(|name| name.parse::<SocketAddr>().is_err());
    let advertised_name = name.map(|name| (name, listener.address()));
    Ok(Endpoint { listener: listener.into(), address, advertised_name })
}
