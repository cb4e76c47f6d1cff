//! Runs the operations of a disk machine on a blocking thread, one at a time.

use super::Worker;
use super::founding::measured_or_empty;
use super::waiting::OwnedWaiters;
use crate::disk_machine::engine::{Engine, Files, Outcome};
use crate::machine::format::guard;
use crate::server::Server;
use crate::server::common::Directory;
use crate::server::context::{Callback, Cx};
use crate::server::life_cycle::epoch::Turn;
use crate::server::life_cycle::loading::{LOADING, WAITING_FOR_LOCK, watch_loading};
use crate::server::life_cycle::marks::Mark;
use crate::server::life_cycle::phase::Fault;
use crate::server::persistence::polled::Polled;
use crate::storage::activity::Activity;
use crate::storage::progress::Remembered;
use crate::storage::temporary::Purpose;
use crate::support::logging::{log_line, with_store_name};
use crate::support::sync::lock;
use devts::__private::name_turn;
use devts::data::DataError;
use devts::errors::JoinError;
use devts::toolkit::{extension, unblock_disk};
use log::Level;
use std::collections::VecDeque;
use std::fmt;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The file in the store's directory that the machine keeps locked.
const LOCK: &str = ".machine-lock";
/// How long a stopping node waits for the machine to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs on the blocking thread, and returns the turn that handles its result.
type Job = Box<dyn FnOnce(&mut Engine) -> Outcome<Callback<()>> + Send>;

#[derive(Default)]
pub(super) struct Jobs {
    /// `None` once the machine has failed or was closed. Turns never lock it.
    engine: Arc<Mutex<Option<Engine>>>,
    /// Only transfers and backups wait here. Any other job starts when the machine is idle.
    waiting: VecDeque<Job>,
    running: Polled<Outcome<(Callback<()>, Files)>>,
    /// Stays set after a failure or a close, so that no further job starts.
    is_busy: bool,
}

impl Jobs {
    pub(super) fn new(engine: Engine) -> Jobs {
        Jobs { engine: Arc::new(Mutex::new(Some(engine))), ..Jobs::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_busy && self.waiting.is_empty()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Runs `work` after the earlier jobs. `then` gets its result before the next job starts, in whichever
    /// phase the server is by then.
    pub(super) fn run<T: Send + 'static>(
        &mut self,
        cx: &Cx,
        work: impl FnOnce(&mut Engine) -> Outcome<T> + Send + 'static,
        then: impl Turn<T>,
    ) {
        self.waiting.push_back(Box::new(|engine| {
            let output = work(engine)?;
            Ok(Box::new(|server, cx| then(server, cx, output)))
        }));
        self.start_next(cx);
    }

    fn start_next(&mut self, cx: &Cx) {
        if !self.is_busy
            && let Some(job) = self.waiting.pop_front()
        {
            self.is_busy = true;
            let engine = self.engine.clone();
            let outcome = unblock_disk(cx, move || operate(&engine, job));
            self.running = Polled::start(cx, outcome, Server::poll_job);
        }
    }
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").field("is_busy", &self.is_busy).finish_non_exhaustive()
    }
}

/// Runs an operation, and drops the machine if that fails or panics.
fn operate<T>(
    slot: &Mutex<Option<Engine>>,
    work: impl FnOnce(&mut Engine) -> Outcome<T>,
) -> Outcome<(T, Files)> {
    let mut slot = lock(slot);
    guard(|| {
        let mut engine = slot.take().ok_or("it is closed")?;
        let output = work(&mut engine)?;
        Ok((output, slot.insert(engine).files()))
    })
}

fn failed_sync_marker(directory: &Directory, cx: &Cx) -> impl Fn(&str) + Send + use<> {
    let disk = directory.disk.clone();
    let node = cx.handle();
    move |why| {
        if let Err(error) = Mark::FailedSync.set(&*disk, why) {
            let text = format!(
                "cannot record that `sync` has failed: {error}. Move the files of the state machine away or \
                 reboot the host before you restart this node, because the page cache can hide their damage"
            );
            log_line(&node, Level::Error, text);
        }
    }
}

impl Worker {
    /// Locks the machine, and reads the position of its files. Measures them if they contain no command.
    pub(in crate::server) async fn open(
        &mut self,
        directory: &Directory,
        activity: &Activity,
        cx: &mut Cx,
    ) -> devts::Result {
        self.waiters = OwnedWaiters(extension(cx));
        let engine = self.jobs.engine.clone();
        let disk = directory.disk.clone();
        let take_lock = move || {
            disk.lock(LOCK).map_err(|source| match source.kind() {
                ErrorKind::WouldBlock => DataError::InUse,
                _ => DataError::Io { file: LOCK.into(), source },
            })
        };
        name_turn(cx, WAITING_FOR_LOCK);
        let locked = cx.open_when_unlocked(directory.path.clone(), take_lock).await;
        name_turn(cx, LOADING);
        let lock = locked.map_err(|source| JoinError::Data { directory: directory.path.clone(), source })?;
        let temporary = directory.temporary.clone();
        let progress = activity.clone();
        let disk = directory.disk.clone();
        // The test kit fails a `sync` only with a power loss, which leaves nothing in the page cache.
        let marker = (!self.is_under_test).then(|| failed_sync_marker(directory, cx));
        let resume = move |engine: &mut Engine| {
            if let Some(marker) = marker {
                engine.on_failed_sync(marker);
            }
            temporary.sweep(&[Purpose::Image]); // the machine may need the space
            engine.resume(lock)?;
            (engine.files().applied.index == 0)
                .then(|| engine.measure(Remembered::exists(&*disk), &progress))
                .transpose()
        };
        let opened = unblock_disk(cx, move || operate(&engine, resume));
        let (measured, files) = watch_loading(cx, directory, activity, opened).await?.map_err(|why| {
            devts::Error::msg(with_store_name(cx, format_args!("cannot resume the state machine: {why}")))
        })?;
        self.files = files;
        self.initial_files = measured.map(|measured| measured_or_empty(measured, cx));
        Ok(())
    }

    /// Syncs the machine and drops it, so that its files can be opened again once the node has stopped.
    pub(in crate::server) async fn close(&mut self, cx: &mut Cx) -> Result<(), Fault> {
        self.jobs.is_busy = true;
        self.waiters.close();
        self.transfer.upgrade().inspect(|transfer| transfer.cancel());
        self.sampler.close(cx).await;
        let engine = self.jobs.engine.clone();
        let close = move || guard(|| lock(&engine).take().map_or(Ok(()), |mut engine| engine.sync()));
        let Ok(closed) = cx.with_timeout(CLOSE_TIMEOUT, unblock_disk(cx, close)).await else {
            let text = "stopping while the state machine is busy. It resumes from the Raft log";
            log_line(cx, Level::Warn, text);
            return Ok(());
        };
        closed.map_err(|why| Fault::Halt(format!("cannot close the state machine: {why}")))
    }
}

impl Server {
    fn poll_job(&mut self, cx: &mut Cx) {
        let worker = self.common.host.worker();
        let Some(outcome) = worker.jobs.running.take_output() else { return };
        let (then, files) = match outcome {
            Ok(finished) => finished,
            Err(why) => {
                let index = worker.files.applied.index;
                let advice = "If only this node fails, fix the cause and restart it";
                let text = format!(
                    "the state machine has stopped: {why}. {advice}. Its files end with command {index}"
                );
                return self.on_fault(Fault::Halt(text), cx);
            }
        };
        worker.files = files;
        then(self, cx);
        let jobs = &mut self.common.host.worker().jobs;
        jobs.is_busy = false;
        jobs.start_next(cx);
        self.advance(cx);
    }
}
