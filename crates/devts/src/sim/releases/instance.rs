//! Runs the processes of one instance, and decides which of their exits fail the run.

use super::hosts::Hosts;
use super::release::{Program, Start};
use super::script::Version;
use crate::api::handle::StopError;
use crate::error::{self, Error, Result};
use crate::node_core::join_error::JoinError;
use crate::process::Process;
use crate::sim::cluster::RESTART_DELAY;
use crate::sim::shared::Shared;
use devts_rt::Runtime;
use devts_sim::{Fault, Machine, MachineId, Tracer, What};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The time between `SIGTERM` and `SIGKILL`, as on Kubernetes.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Instance {
    id: MachineId,
    pub(super) version: Version,
    running: Option<Running>,
    starts: u16,
    /// The earliest time of the next start, or `None` once the instance has been asked to stop.
    start_at: Option<Duration>,
    /// Why the latest process has exited, unless it stopped successfully.
    pub(super) error: Option<String>,
}

struct Running {
    machine: Machine,
    process: Process,
    /// Set once the startup code has returned.
    program: Shared<Option<Arc<dyn Program>>>,
    exit: Shared<Option<Result>>,
    /// The time of `SIGKILL`, on the machine's clock.
    kill_at: Option<Duration>,
    had_full_disk: bool,
}

impl Instance {
    pub(super) fn new(id: MachineId, version: Version) -> Instance {
        Instance { id, version, running: None, starts: 0, start_at: None, error: None }
    }

    /// Keeps the instance running from now on.
    pub(super) fn enable(&mut self, version: Version) {
        self.version = version;
        self.start_at = Some(Duration::ZERO);
    }

    pub(super) fn should_launch(&self, now: Duration) -> bool {
        self.running.is_none() && self.start_at.is_some_and(|at| at <= now)
    }

    /// Runs the equivalent of the program's `main`.
    pub(super) fn launch(&mut self, machine: Machine, process: Process, start: Start, tracer: Tracer) {
        self.starts += 1;
        let stopped = What::Stopped { machine: self.id.0 as u16, boot: self.starts };
        let program = Shared::default();
        let exit = Shared::default();
        self.running = Some(Running {
            machine: machine.clone(),
            process: process.clone(),
            program: program.clone(),
            exit: exit.clone(),
            kill_at: None,
            had_full_disk: false,
        });
        let main = async move {
            program.set(Some(start(process.clone()).await?));
            process.run_until(process.shutdown_signal()).await
        };
        machine.spawn(Box::pin(async move {
            exit.set(Some(main.await));
            tracer.record(stopped);
        }));
    }

    /// Sends `SIGTERM`.
    pub(super) fn terminate(&mut self) {
        self.start_at = None;
        if let Some(running) = &mut self.running {
            running.kill_at = Some(running.machine.now() + KILL_TIMEOUT);
            let process = running.process.clone();
            running.machine.spawn(Box::pin(async move { process.drain() }));
        }
    }

    /// Cleans up after a process that has exited. Returns the reason if it should have kept running.
    pub(super) fn reap(&mut self, hosts: &Hosts<'_>, now: Duration) -> Option<String> {
        let running = self.running.as_mut()?;
        running.had_full_disk |= hosts.is_full(self.id);
        let is_asked = running.kill_at.is_some();
        let (error, is_expected) = match running.exit.with(Option::take) {
            Some(Ok(())) if is_asked => (None, true),
            Some(Ok(())) => (Some("one of its nodes has stopped".into()), false),
            Some(Err(error)) => {
                (Some(error::line(error.as_ref())), running.had_full_disk || needs_restart(&error))
            }
            None if !running.machine.is_up() => (Some("its host crashed".into()), true),
            None if running.kill_at.is_some_and(|at| at <= running.machine.now()) => {
                (Some(format!("it was still running {KILL_TIMEOUT:?} after SIGTERM, and was killed")), true)
            }
            None => return None,
        };
        if running.machine.is_up() {
            hosts.apply(&Fault::kill(self.id)); // no task, socket or file lock outlives its process
        }
        self.running = None;
        self.start_at = (!is_asked).then_some(now + RESTART_DELAY);
        self.error = error;
        self.error.clone().filter(|_| !is_asked && !is_expected)
    }

    pub(super) fn process(&self) -> Option<&Process> {
        self.running.as_ref().map(|running| &running.process)
    }

    /// Returns the program and its machine, once it has started.
    pub(super) fn program(&self) -> Option<(Arc<dyn Program>, &Machine)> {
        let running = self.running.as_ref()?;
        Some((running.program.get()?, &running.machine))
    }

    /// Returns why the instance fails a readiness probe, if it does.
    pub(super) fn objection(&self, hosts: &Hosts<'_>, probe: Probe) -> Option<String> {
        match (self.program().and(self.process()), &self.error) {
            _ if !hosts.is_responsive(self.id) => Some(format!("{self} does not respond")),
            (Some(process), _) => probe(process).err().map(|reason| format!("{self}: {reason}")),
            (None, Some(error)) => Some(format!("{self} has not started since it exited: {error}")),
            (None, None) => Some(format!("{self} is still in `Release::start`")),
        }
    }
}

/// [`Process::can_serve`] or [`Process::ready`].
pub(super) type Probe = fn(&Process) -> std::result::Result<(), crate::process::NotReady>;

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.version)
    }
}

/// Returns whether the error is one that a program leaves to its supervisor.
fn needs_restart(error: &Error) -> bool {
    if let Some(JoinError::Hook(error)) = error.downcast_ref() {
        return needs_restart(error); // the chain leaves it out, because the message quotes it
    }
    error.chain().any(|cause| {
        cause.downcast_ref().is_some_and(JoinError::is_retryable)
            || matches!(cause.downcast_ref(), Some(StopError::Minority { .. } | StopError::ClockSetBack))
    })
}
