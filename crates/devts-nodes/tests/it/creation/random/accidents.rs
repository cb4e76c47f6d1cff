//! The episodes in which volumes or seed addresses are wrong. Each leaves a site that must serve again by
//! itself.

use super::run::{OldDisk, Run, Sabotage};
use crate::creation::instance::Instance;
use devts_fixtures::SECOND;

impl Run {
    /// Gives an instance an empty volume. The previous one may return in a later episode.
    pub(super) fn lose_volume(&self, site: usize, instance: usize) {
        let host = &self.sites[site].instances[instance];
        let volume = host.mount(&self.new_name());
        self.note(format!("{} loses the volume {volume}", host.name()));
        let store_epoch = self.store_epochs[site].get();
        self.old_disks[site].borrow_mut().push(OldDisk { instance, volume, store_epoch });
    }

    fn peers_of(&self, site: usize, instance: usize) -> [&Instance; 2] {
        [1, 2].map(|offset| &self.sites[site].instances[(instance + offset) % 3])
    }

    pub(super) async fn replace_volume(&self, site: usize) -> Result<(), String> {
        let instance = self.below(3);
        self.lose_volume(site, instance);
        if self.one_in(3) {
            let peers = self.peers_of(site, instance);
            self.note("power off its peers, and start only them");
            peers.iter().for_each(|peer| peer.power_off());
            self.require_service(site, &peers).await?;
        }
        self.start_all(site).await;
        self.turbulence(site).await;
        Ok(())
    }

    /// Some hosts reboot with an empty mount point, and later with their volumes.
    pub(super) async fn unmount_volumes(&self, site: usize) {
        let hosts = self.some_instances(site);
        let volumes = Vec::from_iter(hosts.iter().map(|host| host.mount(&self.new_name())));
        hosts.iter().for_each(|host| self.note(format!("unmount the volume of {}", host.name())));
        self.start_all(site).await;
        self.turbulence(site).await;
        self.world.sleep(5 * SECOND).await;
        for (host, volume) in hosts.iter().zip(&volumes) {
            self.note(format!("mount the volume of {}", host.name()));
            host.mount(volume);
            host.start();
            self.pause().await;
        }
        self.turbulence(site).await;
    }

    /// One host boots with a disk that it has had earlier. Its peers keep their disks, because a cluster
    /// forgets a kind if all directories that have heard of it are gone.
    pub(super) async fn return_old_disk(&self, site: usize) -> Result<(), String> {
        if self.old_disks[site].borrow().is_empty() {
            self.replace_volume(site).await?;
            self.settle(site).await?;
        }
        let count = self.old_disks[site].borrow().len();
        let disk = self.old_disks[site].borrow_mut().swap_remove(self.below(count));
        let host = &self.sites[site].instances[disk.instance];
        self.note(format!("{} boots with the old volume {}", host.name(), disk.volume));
        let limit = self.oracle.with(|oracle| oracle.next_key());
        self.expected(site, |expected| expected.stale_below = Some(limit));
        let current = host.mount(&disk.volume);
        host.start();
        self.turbulence(site).await;
        // A disk with another id or a replaced store is refused, and its peers must serve without it.
        if disk.store_epoch != self.store_epochs[site].get() {
            host.start();
            self.require_service(site, &self.peers_of(site, disk.instance)).await?;
            self.note(format!("{} gets its current volume back", host.name()));
            host.mount(&current);
        }
        Ok(())
    }

    /// Returns the seed addresses of the other site, alone or mixed with those of this site.
    fn wrong_seeds(&self, site: usize) -> String {
        let [own, other] = [site, 1 - site].map(|site| self.sites[site].instances[0].settings.get().seeds);
        match self.below(3) {
            0 => other,
            1 => format!("{other},{own}"),
            _ => format!("{own},{other}"),
        }
    }

    /// Some instances restart with their volumes, and with seed addresses of the other site.
    pub(super) async fn mistype_seeds(&self, site: usize) {
        let right = self.sites[site].instances[0].settings.get().seeds;
        let wrong = self.wrong_seeds(site);
        let hosts = self.some_instances(site);
        for host in &hosts {
            self.note(format!("restart {} with the seed addresses {wrong}", host.name()));
            host.kill();
            host.settings.with(|settings| settings.seeds = wrong.clone());
            if self.sabotage == Some(Sabotage::TakeOver) {
                permit_take_over(host);
            }
            host.start();
        }
        self.turbulence(if self.one_in(3) { 1 - site } else { site }).await;
        self.world.sleep(5 * SECOND).await;
        self.sites[site].configure(|settings| settings.seeds = right.clone());
        for host in hosts {
            self.note(format!("restart {} with its own seed addresses", host.name()));
            host.restart();
        }
    }

    /// An instance starts with an empty volume and wrong seed addresses. It may join either cluster, but must
    /// not connect them. The operator then corrects the addresses, and empties the volume again.
    pub(super) async fn mistype_seeds_of_empty_instance(&self, site: usize) -> Result<(), String> {
        let instance = self.below(3);
        let host = &self.sites[site].instances[instance];
        let right = host.settings.get();
        let wrong = self.wrong_seeds(site);
        self.lose_volume(site, instance);
        self.note(format!("start {} with the seed addresses {wrong}", host.name()));
        self.expected(site, |expected| expected.stray = Some(host.name()));
        let other_kinds = self.sites[1 - site].kinds();
        host.settings.with(|settings| {
            settings.seeds = wrong;
            // Any other kind would be a release that adds a kind to the other cluster.
            settings.kinds.retain(|kind| other_kinds.contains(kind));
        });
        if !host.settings.get().kinds.is_empty() {
            host.start();
            self.inject_faults(site).await;
            self.world.sleep(5 * SECOND).await;
        }
        self.note(format!("{} gets its own seed addresses and an empty volume", host.name()));
        host.settings.set(right);
        host.mount(&self.new_name());
        self.expected(site, |expected| expected.stray = None);
        Ok(())
    }
}

fn permit_take_over(host: &Instance) {
    let settings = host.settings.get();
    let disk = host.machine.disk();
    for kind in &settings.kinds {
        disk.remove(&format!("{}/{kind}/devts.cluster", settings.volume)).unwrap();
        disk.open(&format!("{}/{kind}/take-over", settings.volume)).unwrap();
    }
}
