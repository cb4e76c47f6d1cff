//! The data directory of a process, in which each node has a directory of its own.

use super::env::{self, EnvError};
use super::{Process, Settings};
use crate::api::setting::Setting;
use crate::error::Error;
use crate::sync::lock;
use crate::text::shell::quote;
use devts_rt::{Disk, Runtime};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The data directory of a process that runs alone, relative to the working directory.
const LOCAL_DATA: &str = "devts-data";
/// Where a service usually keeps its data on this system.
const EXAMPLE_DATA: &str = if cfg!(windows) {
    r"C:\ProgramData\my-service"
} else if cfg!(target_os = "macos") {
    "/usr/local/var/my-service"
} else {
    "/var/lib/my-service"
};

/// A directory that is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct TemporaryDirectory(pub(super) PathBuf);

impl TemporaryDirectory {
    pub(super) fn create() -> io::Result<TemporaryDirectory> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix has modes"))]
        let mut builder = std::fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        loop {
            let name = format!("devts-{}-{}", std::process::id(), NEXT.fetch_add(1, Relaxed));
            let path = std::env::temp_dir().join(name);
            match builder.create(&path) {
                // A killed process with the same id has left it behind.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|()| TemporaryDirectory(path)),
            }
        }
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            log::warn!(target: "devts", "cannot remove the temporary directory {}: {error}", self.0.display());
        }
    }
}

impl Settings {
    fn data_error(&self, problem: String) -> EnvError {
        EnvError::new(env::DATA, problem).naming(Setting::Data.name(self.has_variables))
    }
}

/// Returns `DEVTS_DATA` of a process with a key or certificates, if that directory exists.
///
/// A misspelled path cannot be told from that of a new instance. If devts created it, the instance would work
/// until its container is replaced, and then lose its data.
fn existing_directory(data: Option<PathBuf>, runtime: Option<&dyn Runtime>) -> Result<PathBuf, EnvError> {
    let Some(directory) = data else {
        let problem = format!(
            "is not set: a process with a key or certificates needs a directory that survives restarts. \
             First check the spelling of the variable, and that the volume is mounted. If this instance is \
             new, create a directory, as with `{}`, and set the variable to its path",
            mkdir_command(EXAMPLE_DATA)
        );
        return Err(EnvError::new(env::DATA, problem));
    };
    if runtime.map_or_else(|| directory.is_dir(), |runtime| runtime.has_directory(&directory)) {
        return Ok(directory);
    }
    let problem = match std::fs::metadata(&directory) {
        Ok(metadata) if !metadata.is_dir() => "which is not a directory: check the spelling".into(),
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            format!("which cannot be used: {error}. Check the spelling, the mount and the permissions")
        }
        _ => {
            // The operator's shell may have another working directory than this process.
            let absolute = std::path::absolute(&directory).unwrap_or_else(|_| directory.clone());
            format!(
                "which does not exist: first check the spelling, and that the volume is mounted. If this \
                 instance is new, run `{}` as the user of this process",
                mkdir_command(&absolute.to_string_lossy())
            )
        }
    };
    Err(EnvError::new(env::DATA, format!("is {directory:?}, {problem}")))
}

/// Returns the shell command that creates the absolute `path` and its parents.
fn mkdir_command(path: &str) -> String {
    if cfg!(windows) {
        format!("mkdir \"{path}\"") // `cmd.exe` would take `-p` for another directory
    } else {
        format!("mkdir -p {}", quote(path))
    }
}

/// # The data directory
impl Process {
    /// Creates a process for a test: it runs alone on loopback, and keeps its data in a temporary directory.
    ///
    /// The directory is removed once the nodes have stopped and the last clone of the process is dropped.
    ///
    /// ```
    /// # struct Shop;
    /// # #[devts::node("shop")] impl devts::Node for Shop {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::temporary()?;
    /// let shop = process.join(Shop).await?;
    /// assert_eq!(shop.view().len(), 1);
    /// process.stop().await
    /// # }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn temporary() -> io::Result<Process> {
        let directory = TemporaryDirectory::create()?;
        Ok(Process::with_settings(Settings {
            data: Some(directory.0.clone()),
            temporary: Some(Arc::new(directory)),
            ..Settings::new(Vec::new())
        }))
    }

    /// Sets the data directory, in place of `DEVTS_DATA`. It need not exist, even if the process has a key.
    #[must_use]
    pub fn with_data(self, directory: impl Into<PathBuf>) -> Process {
        let mut state = lock(&self.0.state);
        state.settings.data = Some(directory.into());
        state.settings.data_must_exist = false;
        drop(state);
        self
    }

    /// Returns the path of a node's directory inside the data directory, and makes that directory private.
    ///
    /// Pass it to [`Builder::data`](crate::Builder::data), or to a node that keeps its own files. Use a
    /// different name for each node, and never change it: a new path is an empty disk.
    ///
    /// A missing directory is created, on Unix with the mode 0700, and an existing one that is open to all
    /// users is restricted to its owner. A file of that name is left alone. To name a new file, join its name
    /// to the returned path. In a simulation, call [`Process::with_runtime`] first, so that the directory is
    /// created on the simulated disk.
    ///
    /// # Errors
    ///
    /// Fails as [`Process::data_dir`] does, or if `name` is empty or leaves the data directory. A failure to
    /// create or restrict the directory is ignored.
    pub fn path(&self, name: impl AsRef<Path>) -> Result<PathBuf, EnvError> {
        let path = self.locate(name.as_ref())?;
        // Storage engines create files that all users can read, so only their directory protects them. If it
        // cannot be created, the code that opens it reports that.
        _ = self.open(&path).and_then(|disk| disk.make_private("."));
        Ok(path)
    }

    /// Returns the path of a node's directory, without creating it.
    fn locate(&self, name: &Path) -> Result<PathBuf, EnvError> {
        let is_inside = name.components().all(|part| matches!(part, Component::Normal(_)));
        if name.as_os_str().is_empty() || !is_inside {
            let problem =
                format!("cannot hold {name:?}: give `Process::path` a plain name such as \"store\"");
            return Err(lock(&self.0.state).settings.data_error(problem));
        }
        Ok(self.data_dir()?.join(name))
    }

    /// Returns the data directory that [`Process::path`] uses.
    ///
    /// # Errors
    ///
    /// Fails if the process has seed addresses but no data directory, because a relative default would lose
    /// the data of a container or service.
    ///
    /// If its variables name a key or certificates, this also fails unless `DEVTS_DATA` names a directory
    /// that exists, so that a typing error cannot put the data beside its volume.
    pub fn data_dir(&self) -> Result<PathBuf, EnvError> {
        let mut state = lock(&self.0.state);
        if state.settings.data_must_exist {
            let data = state.settings.data.clone();
            drop(state);
            return existing_directory(data, self.known_runtime().as_deref());
        }
        if let Some(directory) = &state.settings.data {
            return Ok(directory.clone());
        }
        if !state.settings.runs_alone() {
            let mut problem = format!(
                "is not set: a process with seed addresses needs a directory that survives restarts, such as \
                 {EXAMPLE_DATA}"
            );
            if state.settings.has_variables {
                problem += &format!(". To run a single instance instead, unset {}", env::SEEDS);
            }
            return Err(state.settings.data_error(problem));
        }
        let directory = state.settings.data.insert(LOCAL_DATA.into()).clone();
        let setting = Setting::Data.name(state.settings.has_variables);
        drop(state);
        let absolute = std::path::absolute(&directory).unwrap_or_else(|_| directory.clone());
        log::info!(target: "devts", "{setting} is not set: keeping data in {}", absolute.display());
        Ok(directory)
    }

    /// Opens the directory [`path(name)`](Process::path) as a [`Disk`], and creates it if necessary.
    ///
    /// Unlike a path into the file system, this also works in a simulation, where it returns a simulated
    /// disk.
    ///
    /// # Errors
    ///
    /// Fails as [`Process::path`] does, or if the directory cannot be created.
    pub fn disk(&self, name: impl AsRef<Path>) -> crate::error::Result<Arc<dyn Disk>> {
        let path = self.locate(name.as_ref())?;
        self.open(&path)
            .map_err(|error| Error::msg(format!("cannot keep data in {}: {error}", path.display())))
    }

    /// Opens a directory on the disk of the runtime, and creates it if necessary.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        self.known_runtime().map_or_else(|| devts_rt::directory(path), |runtime| runtime.disk(path))
    }

    /// Returns `None` if the first node has yet to choose the runtime. The real file system applies then.
    fn known_runtime(&self) -> Option<Arc<dyn Runtime>> {
        let configured = lock(&self.0.state).settings.runtime.clone();
        configured.or_else(|| Some(self.nodes().first()?.runtime.clone()))
    }
}
