//! A member process, as its parent starts, kills and pauses it.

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
    /// Its cluster port, once it has joined.
    pub(crate) address: Option<String>,
    /// When a paused process continues.
    sleeps: Option<Instant>,
}

impl Process {
    /// Runs `program member ID DIARY SEED_ADDRESS...`, where all `others` that have joined are seeds. Its diary and its log are in
    /// this directory.
    pub(crate) fn start(
        id: LifeId,
        mut program: Command,
        directory: &Path,
        others: &[Process],
    ) -> Result<Process> {
        let diary = directory.join(format!("{id}.diary"));
        program.args(["member", &(id.machine + 1).to_string()]).arg(&diary);
        program.args(others.iter().filter_map(|other| other.address.as_ref()));
        program.env("DEVTS_RUNTIME", runtime(id)).stdin(Stdio::piped()).stdout(Stdio::null());
        program.stderr(File::create(directory.join(format!("{id}.log")))?);
        // In a process group of its own, a paused process ends when its parent dies: the kernel sends SIGHUP.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut program, 0);
        Ok(Process { id, child: program.spawn()?, diary, address: None, sleeps: None })
    }

    /// Whether it has joined and is not paused.
    pub(crate) fn is_awake(&self) -> bool {
        self.address.is_some() && self.sleeps.is_none()
    }

    /// Continues it if its pause is over, and records whether it has joined. Fails if it has ended by itself.
    pub(crate) fn look(&mut self) -> Result {
        if let Some(status) = self.child.try_wait()? {
            return Err(Error::msg(format!("{} has ended by itself: {status}", self.id)));
        }
        if self.sleeps.is_some_and(|until| until <= Instant::now()) {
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

    /// Kills it with SIGKILL.
    pub(crate) fn kill(&mut self) -> Result {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Stops it for this time. Returns false if it is paused already.
    pub(crate) fn pause(&mut self, time: Duration) -> Result<bool> {
        if self.sleeps.is_some() {
            return Ok(false);
        }
        self.signal("STOP")?;
        self.sleeps = Some(Instant::now() + time);
        Ok(true)
    }

    pub(crate) fn wake(&mut self) -> Result {
        if self.sleeps.take().is_some() {
            self.signal("CONT")?;
        }
        Ok(())
    }

    /// Asks it to stop emitting.
    pub(crate) fn rest(&mut self) -> Result {
        Ok(self.child.stdin.as_mut().expect("it was given a pipe").write_all(b"rest\n")?)
    }

    /// Lets all processes leave, and waits until they have ended.
    pub(crate) fn end(mut all: Vec<Process>) -> Result {
        all.iter_mut().for_each(|process| drop(process.child.stdin.take()));
        for process in &mut all {
            let status = process.child.wait()?;
            if !status.success() {
                return Err(Error::msg(format!("{} failed while it left: {status}", process.id)));
            }
        }
        Ok(())
    }

    /// The standard library can send only SIGKILL.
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

/// The runtime of a process: smol and tokio in turn.
fn runtime(id: LifeId) -> &'static str {
    if (id.machine + id.boot).is_multiple_of(2) { "smol" } else { "tokio" }
}
