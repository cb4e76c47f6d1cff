//! A cluster is created once, and remembers its identity and the kinds that have persistent data.

mod backups;
mod guest;
mod hints;
mod init;
mod instance;
mod kinds;
mod nested;
mod random;
mod replica;
mod restores;
mod site;
mod two_clusters;
mod volumes;
mod without_id;

use devts::sim::{Fault, Machine, World};

fn power_off<'a>(world: &World, machines: impl IntoIterator<Item = &'a Machine>) {
    for machine in machines {
        world.apply(&Fault::power_off(machine.id())).unwrap();
    }
}
