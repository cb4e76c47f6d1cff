//! The settings of a process, and how they become the options of its first node.

use super::data::TemporaryDirectory;
use super::env::{
    ADVERTISE, BIND, CLUSTER, DATA, EXPECT, EnvError, HEALTH, KEY_FILE, SEEDS, START_ALONE, VOTE, Variables,
    ZONE,
};
use super::spelling::check_names;
use crate::config::ConfigError;
use crate::driver::auto_address;
use crate::node_core::join_error::JoinError;
use crate::secure::Protection;
use crate::start::options::{Options, ZONE_FORMAT, is_valid_zone};
use crate::start::skip::{self, SKIP};
use crate::text::address;
use devts_proto::config::MAX_NAME;
use devts_rt::Runtime;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The variables that may hold the name of this machine.
const HOST_NAMES: &[&str] = if cfg!(windows) { &["HOSTNAME", "COMPUTERNAME"] } else { &["HOSTNAME"] };
/// The port of an address that has none.
pub const DEFAULT_PORT: u16 = 2233;

/// Long enough for a load balancer to notice that an instance is no longer ready.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// A process that runs alone has no load balancer to wait for, only its last requests.
const DRAIN_TIMEOUT_ALONE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(super) seeds: Vec<String>,
    pub(super) expect: Option<usize>,
    pub(super) start_alone: Option<bool>,
    pub(super) vote: Option<bool>,
    pub(super) zone: Option<String>,
    pub(super) enforce_health: Option<bool>,
    pub(super) skip: Vec<u64>,
    pub(super) cluster: Option<String>,
    pub(super) bind: Option<String>,
    pub(super) advertise: Option<String>,
    pub(super) hostname: Option<String>,
    pub(super) security: Option<Protection>,
    pub(super) data: Option<PathBuf>,
    /// Whether `data` comes from `DEVTS_DATA`, or is missing, in a process that has a key or certificates.
    pub(super) data_must_exist: bool,
    /// Set if `data` is to be removed afterwards.
    pub(super) temporary: Option<Arc<TemporaryDirectory>>,
    pub(super) runtime: Option<Arc<dyn Runtime>>,
    pub(super) drain_timeout: Duration,
    /// Whether the settings were read from variables, so that errors should name them.
    pub(super) has_variables: bool,
    /// Whether this is the program's own environment, so that signals and systemd concern this process.
    pub(super) is_supervised: bool,
}

impl Settings {
    pub(super) fn new(seeds: Vec<String>) -> Settings {
        let drain_timeout = if seeds.is_empty() { DRAIN_TIMEOUT_ALONE } else { DRAIN_TIMEOUT };
        Settings { seeds, drain_timeout, ..Settings::default() }
    }

    /// Returns the settings of a simulated instance that listens on `address`, which is one of `instances`.
    #[cfg(feature = "sim")]
    pub(crate) fn simulated(instances: Vec<String>, address: String, runtime: Arc<dyn Runtime>) -> Settings {
        Settings {
            expect: Some(instances.len()),
            bind: Some(address),
            data: Some("data".into()),
            runtime: Some(runtime),
            ..Settings::new(instances)
        }
    }

    pub(super) fn read(variables: &Variables) -> Result<Settings, EnvError> {
        check_names(variables)?;
        let seeds = read_seeds(variables)?;
        let expect = variables.get(EXPECT)?.map(|count| parse_expect(&count)).transpose()?;
        if let Some(count @ 2..) = expect.filter(|_| seeds.is_empty()) {
            let problem = format!("is not set, but {EXPECT} is {count}: list the addresses of the instances");
            return Err(EnvError::new(SEEDS, problem));
        }
        let cluster = variables.get(CLUSTER)?;
        if cluster.as_ref().is_some_and(|name| name.len() > MAX_NAME) {
            return Err(EnvError::new(CLUSTER, format!("is longer than {MAX_NAME} bytes")));
        }
        let bind = variables.get(BIND)?.map(|text| parse_address(BIND, &text, DEFAULT_PORT)).transpose()?;
        let port = bind.as_deref().map_or(DEFAULT_PORT, port_of);
        let advertise = variables.get(ADVERTISE)?.map(|text| parse_address(ADVERTISE, &text, port));
        let mut settings = Settings {
            expect,
            start_alone: variables.get(START_ALONE)?.map(|text| parse_start_alone(&text)).transpose()?,
            vote: variables.get(VOTE)?.map(|text| parse_vote(&text)).transpose()?,
            zone: variables.get(ZONE)?.map(parse_zone).transpose()?,
            enforce_health: variables.get(HEALTH)?.map(|text| parse_health(&text)).transpose()?,
            skip: parse_skip(&variables.get(SKIP)?.unwrap_or_default())?,
            cluster,
            bind,
            advertise: advertise.transpose()?,
            hostname: HOST_NAMES.iter().find_map(|name| variables.get(name).ok()?),
            security: variables.security()?,
            data: variables.get(DATA)?.map(PathBuf::from),
            has_variables: true,
            ..Settings::new(seeds)
        };
        settings.data_must_exist = settings.security.is_some();
        // With a forgotten or unrendered seed list, each instance would found its own store and run every
        // job.
        let looks_deployed = settings.advertise.is_some() || settings.security.is_some();
        if settings.runs_alone() && settings.expect.is_none() && looks_deployed {
            let problem = format!(
                "is not set, although a key, certificate or advertised address is: list the addresses of the \
                 instances, or set {EXPECT}=1 to run a single one"
            );
            return Err(EnvError::new(SEEDS, problem));
        }
        Ok(settings)
    }

    pub(super) fn runs_alone(&self) -> bool {
        self.seeds.is_empty()
    }

    /// Fills in the options that apply to guests too, unless the node's builder has set them.
    pub(super) fn apply_access(&self, options: &mut Options) {
        options.has_variables = self.has_variables;
        options.seeds.clone_from(&self.seeds);
        if options.config.engine.cluster.is_empty() {
            options.cluster = options.cluster.take().or_else(|| self.cluster.clone());
        }
        options.security = options.security.take().or_else(|| self.security.clone());
        options.runtime = options.runtime.take().or_else(|| self.runtime.clone());
        skip::add(&mut options.skip, self.commands_to_skip());
    }

    fn commands_to_skip(&self) -> Vec<u64> {
        if self.has_variables {
            return self.skip.clone();
        }
        // A library must not fail because of the environment of the program that uses it.
        skip::from_env().unwrap_or_else(|error| {
            log::warn!(target: "devts", "ignoring an invalid variable: {error}");
            Vec::new()
        })
    }

    /// Fills in the options of the first node that its builder has left unset.
    pub(super) fn apply(&self, options: &mut Options) -> Result<(), JoinError> {
        self.apply_access(options);
        let has_expect = options.config.engine.expect != 0 || options.expect.or(self.expect).is_some();
        if options.config.engine.expect == 0 {
            options.expect = options.expect.or(self.expect).or(self.runs_alone().then_some(1));
        }
        options.start_alone = options.start_alone.or(self.start_alone);
        options.vote = options.vote.or(self.vote);
        options.enforce_health = options.enforce_health.or(self.enforce_health);
        options.zone = options.zone.take().or_else(|| self.zone.clone());
        options.bind = options.bind.take().or_else(|| self.bind.clone());
        options.advertise = options.advertise.take().or_else(|| self.advertise.clone());
        if !self.has_variables {
            return Ok(());
        }
        if self.runs_alone() && self.cluster.is_some() && !has_expect {
            log::warn!(
                target: "devts",
                "{CLUSTER} is set, but {SEEDS} is not: running as a single instance, whose jobs and data no other \
                 instance sees. List the addresses of the instances, or set {EXPECT}=1 to run a single one"
            );
        } else if self.runs_alone() {
            log::info!(target: "devts", "{SEEDS} is not set: running as a single instance");
        }
        if options.bind.is_none() {
            options.bind = self.default_bind(options)?;
        }
        if options.advertise.is_none() {
            options.advertise = self.default_advertise(options)?;
        }
        Ok(())
    }

    /// Returns `None` for a free port on loopback.
    fn default_bind(&self, options: &Options) -> Result<Option<String>, JoinError> {
        let auto_port = options.advertise.as_deref().and_then(auto_address::port);
        if options.security.is_none() {
            // Without security all instances are on this host, so the automatic address is a loopback one.
            let advertise = match auto_port {
                Some(port) => Some(format!("{}:{port}", Ipv4Addr::LOCALHOST)),
                None => options.advertise.clone(),
            };
            // A loopback port could never be reached from there, and the join would only time out.
            let remote = self.seeds.iter().chain(&advertise).find(|address| !address::is_loopback(address));
            if let Some(remote) = remote {
                return Err(key_required(remote));
            }
            if options.advertise.is_none() && options.expect.is_some_and(|count| count > 1) {
                let must = format!("set to this instance's own address among those in {SEEDS}");
                return Err(JoinError::Config(ConfigError { field: BIND.into(), must }));
            }
            return Ok(advertise);
        }
        if let Some(advertised) =
            options.advertise.as_ref().filter(|address| port_of(address) != DEFAULT_PORT)
        {
            log::warn!(
                target: "devts",
                "advertising {advertised} but listening on port {DEFAULT_PORT}: set {BIND} unless that port is forwarded"
            );
        }
        let has_ipv6 = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        Ok(Some(format!("{}:{DEFAULT_PORT}", if has_ipv6 { "[::]" } else { "0.0.0.0" })))
    }

    /// Returns `None` for the bound address.
    fn default_advertise(&self, options: &Options) -> Result<Option<String>, JoinError> {
        let bound = options.bind.as_ref().and_then(|bind| bind.parse::<SocketAddr>().ok());
        let Some(bound) = bound.filter(|bound| bound.ip().is_unspecified()) else { return Ok(None) };
        match &self.hostname {
            Some(hostname) => Ok(Some(format!("{hostname}:{}", bound.port()))),
            None if options.security.is_none() => Err(key_required(bound)),
            None => Err(JoinError::Config(ConfigError {
                field: ADVERTISE.into(),
                must: format!(
                    "set to the address at which the other instances reach this one, such as `10.0.0.7:{}`, \
                     or to `auto`",
                    bound.port()
                ),
            })),
        }
    }

    /// Rewrites an error of the first node, so that it names a variable instead of a builder method.
    pub(super) fn name_variable(&self, error: JoinError) -> JoinError {
        match error {
            error if !self.has_variables => error,
            JoinError::NotLoopback(error) => key_required(error.address),
            JoinError::Address { what: "bind", address, source } if self.bind.as_ref() == Some(&address) => {
                JoinError::Address { what: BIND, address, source }
            }
            JoinError::Address { what: "advertise", address, source } => {
                JoinError::Address { what: ADVERTISE, address, source }
            }
            JoinError::Config(error) if error.field == "advertise" && self.advertise.is_some() => {
                JoinError::Config(ConfigError { field: ADVERTISE.into(), ..error })
            }
            JoinError::Config(error) if error.field == "expect" && self.expect.is_some() => {
                JoinError::Config(ConfigError { field: EXPECT.into(), ..error })
            }
            // The public fields of this error cannot record how the process was configured.
            error @ JoinError::NoMajority { could_serve_alone: true, .. } => {
                let purpose = "to serve from this instance while the others are down";
                log::warn!(target: "devts", "found no majority: {purpose}, set {START_ALONE}=true");
                error
            }
            error => error,
        }
    }
}

fn key_required(address: impl std::fmt::Display) -> JoinError {
    let must = format!(
        "set, because {address} is not a loopback address: create a key with `devts keygen cluster.keys`, and \
         copy it to every instance"
    );
    JoinError::Config(ConfigError { field: KEY_FILE.into(), must })
}

/// Reads `DEVTS_SEEDS` the way [`Process::from_env`](crate::Process::from_env) does, and returns the
/// addresses as `host:port`. The list is empty if the variable is unset.
///
/// # Errors
///
/// Fails if an address is invalid.
pub fn seeds_from_env() -> Result<Vec<String>, EnvError> {
    read_seeds(&Variables::of_process())
}

fn read_seeds(variables: &Variables) -> Result<Vec<String>, EnvError> {
    let list = variables.get(SEEDS)?.unwrap_or_default();
    let parse = |text| {
        let seed = parse_address(SEEDS, text, DEFAULT_PORT)?;
        address::seed(&seed).map_err(|why| EnvError::new(SEEDS, format!("is invalid: {text:?} {why}")))
    };
    address::split(&list).map(parse).collect()
}

fn parse_expect(text: &str) -> Result<usize, EnvError> {
    let problem = || format!("is {text:?}: set it to the number of instances, such as 3");
    text.parse().ok().filter(|count| *count > 0).ok_or_else(|| EnvError::new(EXPECT, problem()))
}

fn parse_vote(text: &str) -> Result<bool, EnvError> {
    match text.to_ascii_lowercase().as_str() {
        "auto" => Ok(true),
        "never" => Ok(false),
        _ => Err(EnvError::new(VOTE, format!("is {text:?}: set it to `auto` or `never`"))),
    }
}

fn parse_zone(zone: String) -> Result<String, EnvError> {
    // An unexpanded variable would put all instances into one zone.
    if is_valid_zone(&zone) && !zone.contains(['$', '{']) {
        return Ok(zone);
    }
    Err(EnvError::new(ZONE, format!("is {zone:?}: set it to {ZONE_FORMAT}, without variables")))
}

fn parse_health(text: &str) -> Result<bool, EnvError> {
    match text.to_ascii_lowercase().as_str() {
        "enforce" => Ok(true),
        "report" => Ok(false),
        _ => Err(EnvError::new(HEALTH, format!("is {text:?}: set it to `enforce` or `report`"))),
    }
}

fn parse_skip(list: &str) -> Result<Vec<u64>, EnvError> {
    skip::parse(list)
        .map_err(|text| EnvError::new(SKIP, format!("contains {text:?}: set it to {}", skip::FORMAT)))
}

fn parse_start_alone(text: &str) -> Result<bool, EnvError> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(EnvError::new(START_ALONE, format!("is {text:?}: set it to `true` or `false`"))),
    }
}

/// Parses `host:port`, or a host that gets `default_port`.
fn parse_address(variable: &str, text: &str, default_port: u16) -> Result<String, EnvError> {
    let parsed = address::parse(text).or_else(|why| {
        let with_port = address::parse(&format!("{text}:{default_port}"));
        // Without a colon only the host can be wrong, and the second error says how.
        with_port.map_err(
            |host_error| if text.contains(':') || text.parse::<u64>().is_ok() { why } else { host_error },
        )
    });
    parsed.map_err(|why| EnvError::new(variable, format!("is invalid: {text:?} {why}")))
}

fn port_of(address: &str) -> u16 {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(DEFAULT_PORT)
}
