//! Slows down, copies and erases the disks of simulated hosts.

use devts::Result;
use devts::rt::{Disk, File, Runtime};
use devts::sim::{self, Fault, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The bytes that the simulated disk charges for an fsync.
pub const SYNC_BYTES: u64 = 4096;

/// Makes each fsync of a host take this many milliseconds.
pub fn set_sync_time(host: &sim::Machine, millis: u64) {
    host.disk().set_speed(Some(SYNC_BYTES * 1000 / millis));
}

/// Lets the next nodes without data start without `devts init`, as the first ones of a world do.
pub fn permit_another_cluster(host: &sim::Machine) {
    host.transport().has_simulated_cluster().unwrap().store(false, Relaxed);
}

pub fn directory(host: &sim::Machine, name: &str) -> Arc<dyn Disk> {
    Runtime::disk(host, name.as_ref()).unwrap()
}

pub fn wipe(host: &sim::Machine, name: &str) {
    let disk = directory(host, name);
    disk.list().unwrap().iter().for_each(|file| disk.remove(file).unwrap());
    disk.sync().unwrap();
}

/// Returns a hook whose first call takes this long in virtual time, in which the disk serves the journal too.
pub fn hang_once(host: &sim::Machine, seconds: u64) -> impl Fn() -> Result + Send + Sync + use<> {
    const SYNCS_PER_SECOND: u64 = 1000;
    host.disk().set_speed(Some(SYNC_BYTES * SYNCS_PER_SECOND));
    let file = host.disk().open("busy").unwrap();
    let has_hung = AtomicBool::new(false);
    move || {
        let syncs = if has_hung.swap(true, Relaxed) { 0 } else { seconds * SYNCS_PER_SECOND };
        Ok((0..syncs).try_for_each(|_| file.sync())?)
    }
}

/// Cuts the power of a host, and boots it without starting a node.
pub fn power_cycle(world: &World, host: &sim::Machine) -> sim::Machine {
    world.apply(&Fault::power_off(host.id())).unwrap();
    host.start()
}

/// The names and contents of all files on a host.
pub type Image = Vec<(String, Vec<u8>)>;

pub fn image_of(host: &sim::Machine) -> Image {
    let disk = host.disk();
    let read = |name: String| {
        let contents = File::read(&disk.open(&name).unwrap()).unwrap();
        (name, contents)
    };
    disk.list().into_iter().map(read).collect()
}

/// Replaces all files on a host, durably.
pub fn put_back(host: &sim::Machine, image: &Image) -> Result {
    let disk = host.disk();
    disk.list().iter().try_for_each(|name| disk.remove(name))?;
    for (name, contents) in image {
        let file = disk.open(name)?;
        file.write_at(0, contents)?;
        file.sync()?;
    }
    Ok(())
}
