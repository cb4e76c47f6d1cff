//! A file system in an image file, which can be shut down without a flush, as in xfstests.
//!
//! That loses the page cache and the unwritten journal. It does not lose the cache of a drive, because the
//! loop device keeps every write that has reached it.

use devts::{Error, Result};
use devts_harness::Child;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The image is sparse.
const SIZE: u64 = 2 << 30;
/// The file through which the volume is shut down.
const SWITCH: &str = "power-switch";
/// The errors of a write to a file system that has been shut down.
const EIO: i32 = 5;
const EROFS: i32 = 30;

/// Fails unless volumes can be created on this machine.
pub(super) fn check_requirements() -> Result {
    let commands = [["unshare", "--mount", "true"].as_slice(), &["losetup", "--find"], &["xfs_io", "-V"]];
    commands.iter().try_for_each(|words| run(Command::new(words[0]).args(&words[1..])).map(drop))
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let output = devts_harness::run(command)?;
    if !output.status.success() {
        return Err(Error::msg(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(super) struct Volume {
    image: PathBuf,
    mount_point: PathBuf,
    mount_options: &'static str,
    /// While the volume is mounted: `xfs_io`, which has the [`SWITCH`] open and waits for a command. Starting
    /// it only then would miss a short moment.
    switch: Option<Child>,
}

impl Volume {
    /// Creates the image next to `mount_point`.
    pub(super) fn format(mount_point: PathBuf, file_system: &str) -> Result<Volume> {
        let image = mount_point.with_extension(file_system);
        File::create_new(&image)?.set_len(SIZE)?;
        fs::create_dir(&mount_point)?;
        run(Command::new(format!("mkfs.{file_system}")).arg("-q").arg(&image))?;
        // By default, ext4 commits its journal every 5 s, which could hide a missing fsync.
        let mount_options = if file_system == "ext4" { "loop,commit=600" } else { "loop" };
        Ok(Volume { image, mount_point, mount_options, switch: None })
    }

    pub(super) fn path(&self) -> &Path {
        &self.mount_point
    }

    /// Mounts the volume, which replays its journal.
    pub(super) fn mount(&mut self) -> Result {
        run(Command::new("mount").args(["-o", self.mount_options]).arg(&self.image).arg(&self.mount_point))?;
        let switch = self.mount_point.join(SWITCH);
        // A shutdown hits whichever file system holds the file, so that must be the one in our image. No
        // other program can unmount it afterwards, because the mount namespace is private.
        let query = ["--noheadings", "--output", "NAME", "--associated"];
        let device = run(Command::new("losetup").args(query).arg(&self.image))?;
        if File::create(&switch)?.metadata()?.dev() != fs::metadata(&device)?.rdev() {
            return Err(Error::msg(format!("{} is not on {device}", switch.display())));
        }
        self.switch = Some(Child::start("xfs_io", Command::new("xfs_io").arg("-x").arg(switch))?);
        Ok(())
    }

    /// Starts the shutdown, without waiting for it.
    pub(super) fn press_switch(&self) {
        self.switch.iter().for_each(|switch| switch.send("shutdown"));
    }

    /// Waits until the volume has been shut down.
    pub(super) fn wait_until_off(&mut self) -> Result {
        self.switch.take().map(|mut switch| switch.stop()).transpose()?;
        match fs::write(self.mount_point.join(SWITCH), "on") {
            Err(error) if matches!(error.raw_os_error(), Some(EIO | EROFS)) => Ok(()),
            outcome => Err(Error::msg(format!("{} is not shut down: {outcome:?}", self.image.display()))),
        }
    }

    /// No process may have a file open on the volume.
    pub(super) fn unmount(&self) -> Result {
        run(Command::new("umount").arg(&self.mount_point)).map(drop)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.switch = None;
        _ = self.unmount(); // it may not be mounted
    }
}
