//! The parent's handle to a member process, used to start, pause and kill it.

use crate::diary::{self, Line};
use devts::{Error, Result};
use devts_sim::check::LifeId;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

pub(crate) struct Process {
    pub(crate) id: LifeId,
    child: Child,
    diary: PathBuf,
    /// The address that the node listens on, once it has joined.
    pub(crate) address: Option<String>,
    /// The time at which to resume the process, if it is paused.
    paused_until: Option<Instant>,
}

impl Process {
    /// Runs `program member ID DIARY SEED_ADDRESS...`, with all `others` that have joined as seeds. The diary
    /// and the log are written to `directory`.
    pub(crate) fn start(
        id: LifeId,
        mut program: Command,
        directory: &Path,
        others: &[Process],
    ) -> Result<Process> {
        let diary = directory.join(format!("{id}.diary"));
        program.args(["member", &(id.machine + 1).to_string()]).arg(&diary);
        program.args(others.iter().filter_map(|other| other.address.as_ref()));
        if program.get_envs().all(|(name, _)| name != "DEVTS_RUNTIME") {
            program.env("DEVTS_RUNTIME", runtime(id));
        }
        program.stdin(Stdio::piped()).stdout(Stdio::null());
        program.stderr(File::create(directory.join(format!("{id}.log")))?);
        // With its own process group, a paused process gets SIGHUP from the kernel when its parent dies,
        // instead of staying around forever.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut program, 0);
        Ok(Process { id, child: program.spawn()?, diary, address: None, paused_until: None })
    }

    /// Returns whether the process has joined and is not paused.
    pub(crate) fn is_awake(&self) -> bool {
        self.address.is_some() && self.paused_until.is_none()
    }

    /// Resumes the process if its pause is over, and records its address once it has joined. Fails if the
    /// process has exited unexpectedly.
    pub(crate) fn look(&mut self) -> Result {
        if let Some(status) = self.child.try_wait()? {
            return Err(Error::msg(format!("{} exited unexpectedly: {status}", self.id)));
        }
        if self.paused_until.is_some_and(|until| until <= Instant::now()) {
            self.wake()?;
        }
        if self.address.is_none() && self.diary.exists() {
            self.address = match diary::read(&self.diary)?.into_iter().next() {
                Some(Line::Life(_, address)) => Some(address),
                _ => None,
            };
        }
        Ok(())
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) -> Result {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Suspends the process for `time` with SIGSTOP. Returns `false` if it is already paused.
    pub(crate) fn pause(&mut self, time: Duration) -> Result<bool> {
        if self.paused_until.is_some() {
            return Ok(false);
        }
        self.signal("STOP")?;
        self.paused_until = Some(Instant::now() + time);
        Ok(true)
    }

    pub(crate) fn wake(&mut self) -> Result {
        if self.paused_until.take().is_some() {
            self.signal("CONT")?;
        }
        Ok(())
    }

    /// Asks the process to stop emitting.
    pub(crate) fn rest(&mut self) -> Result {
        Ok(self.child.stdin.as_mut().expect("stdin is piped").write_all(b"rest\n")?)
    }

    /// Shuts all processes down gracefully by closing their stdin, and waits for them to exit.
    pub(crate) fn end(mut all: Vec<Process>) -> Result {
        all.iter_mut().for_each(|process| drop(process.child.stdin.take()));
        for process in &mut all {
            let status = process.child.wait()?;
            if !status.success() {
                return Err(Error::msg(format!("{} failed during shutdown: {status}", process.id)));
            }
        }
        Ok(())
    }

    /// Sends a signal with the `kill` command, because the standard library can only send SIGKILL.
    fn signal(&self, name: &str) -> Result {
        let arguments = [format!("-{name}"), self.child.id().to_string()];
        let status = Command::new("kill").args(arguments).status()?;
        if status.success() { Ok(()) } else { Err(Error::msg(format!("kill -{name}: {status}"))) }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Chooses the default runtime of a process, alternating between smol and tokio.
fn runtime(id: LifeId) -> &'static str {
    if (id.machine + id.boot).is_multiple_of(2) { "smol" } else { "tokio" }
}
