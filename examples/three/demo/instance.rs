//! One supervised child process.

use super::ports::Ports;
use devts_examples::say;
use serde_json::{Value, json};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io};

/// The delay before an instance that has exited by itself is started again.
const RESTART_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Instance {
    ports: Ports,
    index: u16,
    directory: PathBuf,
    page_token: String,
    child: Option<Child>,
    /// Whether the child has opened its HTTP port, so that the page can load it in a frame.
    is_listening: bool,
    /// When to start a new child, once the current one has exited. `None` after a kill.
    start_at: Option<Instant>,
}

impl Instance {
    pub(super) fn new(ports: Ports, index: u16, directory: PathBuf, page_token: String) -> Instance {
        Instance {
            ports,
            index,
            directory,
            page_token,
            child: None,
            is_listening: false,
            start_at: Some(Instant::now()),
        }
    }

    /// Sends SIGKILL, so the process cannot finish its jobs or leave the cluster. It stays down.
    pub(super) fn kill(&mut self) {
        self.stop();
        if let Some(Err(error)) = self.child.as_mut().map(Child::kill) {
            log::warn!("cannot kill instance {}: {error}", self.index + 1);
        }
    }

    /// Stops the process gracefully if it is running, and then starts a new one.
    pub(super) fn restart(&mut self) {
        self.stop();
        self.start_at = Some(Instant::now());
    }

    /// Asks the process to stop, by closing its stdin.
    pub(super) fn stop(&mut self) {
        self.start_at = None;
        if let Some(child) = &mut self.child {
            child.stdin = None;
        }
    }

    pub(super) fn wait(&mut self) -> io::Result<()> {
        self.child.take().map_or(Ok(()), |mut child| child.wait().map(drop))
    }

    /// Notices an exit or a newly opened port, and starts a process when it is due.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        let Some(child) = &mut self.child else {
            return if self.start_at.is_some_and(|at| at <= Instant::now()) { self.start() } else { Ok(()) };
        };
        let Some(status) = child.try_wait()? else {
            self.is_listening = self.is_listening || TcpStream::connect(self.ports.http(self.index)).is_ok();
            return Ok(());
        };
        if child.stdin.is_some() {
            say(format_args!(
                "instance {} exited ({status}), restarting in {RESTART_DELAY:?}",
                self.index + 1
            ));
            self.start_at = Some(Instant::now() + RESTART_DELAY);
        }
        self.child = None;
        Ok(())
    }

    pub(super) fn describe(&self) -> Value {
        let state = match &self.child {
            Some(child) if child.stdin.is_some() && self.is_listening => "running",
            _ if self.start_at.is_none() => "killed",
            Some(child) if child.stdin.is_none() => "stopping",
            _ => "starting",
        };
        let port = self.ports.http(self.index).port();
        json!({ "state": state, "port": port, "pid": self.child.as_ref().map(Child::id) })
    }

    fn start(&mut self) -> io::Result<()> {
        let mut command = Command::new(env::current_exe()?);
        command.args([self.ports.first.to_string(), self.index.to_string()]).arg(&self.directory);
        // Not an argument, which every local user could read.
        command.env("PAGE_TOKEN", &self.page_token);
        self.child = Some(command.stdin(Stdio::piped()).spawn()?);
        self.is_listening = false;
        Ok(())
    }
}
