//! The data directory of a process, in which each node has a directory of its own.

use super::env::{self, EnvError};
use super::{Process, Settings};
use crate::api::setting::Setting;
use crate::error::Error;
use crate::sync::lock;
use devts_rt::Disk;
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

    /// Sets the data directory, in place of `DEVTS_DATA`.
    #[must_use]
    pub fn with_data(self, directory: impl Into<PathBuf>) -> Process {
        lock(&self.0.state).settings.data = Some(directory.into());
        self
    }

    /// Returns the path of a node's directory inside the data directory.
    ///
    /// Pass it to [`Builder::data`](crate::Builder::data), or to a node that keeps its own files. Use a
    /// different name for each node, and never change it: a new path is an empty disk.
    ///
    /// # Errors
    ///
    /// Fails if the process has seed addresses but no data directory, because a relative default would lose
    /// the data of a container or service. Also fails if `name` is empty or leaves the data directory.
    pub fn path(&self, name: impl AsRef<Path>) -> Result<PathBuf, EnvError> {
        let name = name.as_ref();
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
    /// Fails if the process has seed addresses but no data directory.
    pub fn data_dir(&self) -> Result<PathBuf, EnvError> {
        let mut state = lock(&self.0.state);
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
        let path = self.path(name)?;
        let configured = lock(&self.0.state).settings.runtime.clone();
        let runtime = configured.or_else(|| Some(self.nodes().first()?.runtime.clone()));
        let opened = runtime.map_or_else(|| devts_rt::directory(&path), |runtime| runtime.disk(&path));
        opened.map_err(|error| Error::msg(format!("cannot keep data in {}: {error}", path.display())))
    }
}
