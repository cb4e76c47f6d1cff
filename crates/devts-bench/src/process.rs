//! Manages a child process: reads its output line by line, and kills it on drop.

use crate::Result;
use crate::child::{self, Role};
use crate::host::Host;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// The timeout for the next line of output, which is generous even for slow machines.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A child process.
#[derive(Debug)]
pub(crate) struct Process {
    what: String,
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    /// Starts a benchmark process in the given role.
    ///
    /// glibc's use of `rep movsb` is disabled. On some AMD processors it is up to 20 times slower for certain
    /// distances between source and destination, which would make results depend on memory layout.
    pub(crate) fn start(host: Host, role: Role) -> Result<Process> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(child::arguments(host, role))
            .env("GLIBC_TUNABLES", "glibc.cpu.x86_rep_movsb_threshold=100000000");
        Process::spawn(command)
    }

    /// Starts a process with this command.
    pub(crate) fn spawn(mut command: Command) -> Result<Process> {
        let what = format!("{command:?}");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let out = child.stdout.take().ok_or("the child's stdout is not piped")?;
        let (line, lines) = channel();
        thread::spawn(move || {
            for text in BufReader::new(out).lines().map_while(std::io::Result::ok) {
                // This only fails after the `Process` has been dropped.
                let _ = line.send(text);
            }
        });
        Ok(Process { what, child, lines })
    }

    /// Waits for the next line of output.
    pub(crate) fn line(&mut self) -> Result<String> {
        self.lines.recv_timeout(TIMEOUT).map_err(|error| match error {
            RecvTimeoutError::Timeout => format!("`{}` printed nothing for {TIMEOUT:?}", self.what).into(),
            RecvTimeoutError::Disconnected => {
                format!("`{}` exited early: {:?}", self.what, self.child.wait()).into()
            }
        })
    }

    /// Writes an empty line to the process's stdin and returns its next line of output.
    pub(crate) fn ask(&mut self) -> Result<String> {
        self.query("")
    }

    /// Writes a line to the process's stdin and returns its next line of output.
    pub(crate) fn query(&mut self, line: &str) -> Result<String> {
        writeln!(self.child.stdin.as_mut().ok_or("the child's stdin is not piped")?, "{line}")?;
        self.line()
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Asks the process to stop gracefully, with SIGTERM.
    #[cfg(all(feature = "redis", unix))]
    pub(crate) fn terminate(&self) -> Result {
        use rustix::process::{Pid, Signal, kill_process};
        Ok(kill_process(Pid::from_child(&self.child), Signal::TERM)?)
    }

    #[cfg(all(feature = "redis", not(unix)))]
    pub(crate) fn terminate(&self) -> Result {
        Err(format!("cannot stop `{}` gracefully: this benchmark needs Unix signals", self.what).into())
    }

    /// Returns whether the process has exited, or an error if it has exited with a failure.
    #[cfg(feature = "redis")]
    pub(crate) fn has_exited(&mut self) -> Result<bool> {
        match self.child.try_wait()? {
            Some(status) if !status.success() => {
                Err(format!("process {} has failed: {status}", self.id()).into())
            }
            status => Ok(status.is_some()),
        }
    }

    /// Reads the next line of output as a port number.
    pub(crate) fn port(&mut self) -> Result<u16> {
        Ok(self.line()?.parse()?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors are ignored, because the process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns three free TCP ports, as strings.
pub(crate) fn free_ports() -> Result<[String; 3]> {
    let listeners = [0; 3].map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
    let mut ports = [const { String::new() }; 3];
    for (port, listener) in ports.iter_mut().zip(listeners) {
        *port = listener?.local_addr()?.port().to_string();
    }
    Ok(ports)
}
