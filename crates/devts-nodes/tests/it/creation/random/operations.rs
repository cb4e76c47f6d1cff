//! The episodes that an operator or a release starts. Each leaves a site that must serve again by itself.

use super::run::{Run, Sabotage};
use crate::creation::guest::Guest;
use crate::creation::replica::{BASE_KINDS, STORE};
use devts_fixtures::{SECOND, error_chain};
use devts_nodes::__private::creation::Initialized;
use devts_nodes::backup::Backup;
use futures_util::future::join;

/// Fails unless all kinds have data afterwards, as the exit code of the command does.
async fn init(guest: &Guest, kinds: &[&str]) -> Result<Initialized, String> {
    let initialized = guest.init(kinds).await.map_err(|error| error.to_string())?;
    if initialized.waiting.is_empty() { Ok(initialized) } else { Err(format!("{initialized:x?}")) }
}

impl Run {
    pub(super) async fn first_start(&self, site: usize) -> Result<(), String> {
        let hosts = &self.sites[site];
        if self.one_in(3) {
            self.note("start with bootstrap(true)");
            self.expected(site, |expected| expected.may_be_created = true);
            hosts.configure(|settings| settings.bootstrap = Some(true));
            join(self.start_all(site), self.inject_faults(site)).await;
            self.require_service(site, &Vec::from_iter(&hosts.instances)).await?;
        } else {
            self.start_all(site).await;
            self.pause().await;
            self.expected(site, |expected| expected.may_be_created = true);
            let rival = async {
                if self.one_in(2) {
                    self.interruptible(site, "concurrent init", async |guest| init(guest, &[]).await).await;
                }
            };
            join(self.insist(site, "init", async |guest, _| init(guest, &[]).await), rival).await.0?;
        }
        let bootstrap = (self.sabotage == Some(Sabotage::AlwaysBootstrap)).then_some(true);
        hosts.configure(|settings| settings.bootstrap = bootstrap);
        Ok(())
    }

    /// Restarts the instances with their new program, at once or one after the other.
    async fn deploy(&self, site: usize) {
        let is_rolling = self.one_in(2);
        for instance in &self.sites[site].instances {
            self.note(format!("restart {}", instance.name()));
            instance.restart();
            if is_rolling {
                self.pause().await;
            }
        }
    }

    pub(super) async fn add_kind(&self, site: usize) {
        let kind = format!("{}#{}", BASE_KINDS[self.below(3)], self.new_name());
        // A node that joins first has an empty directory, and so it knows nothing of its cluster.
        let position = if self.one_in(3) { 0 } else { self.sites[site].kinds().len() };
        self.note(format!("add `{kind}` at position {position}"));
        self.sites[site].configure(|settings| settings.kinds.insert(position, kind.clone()));
        join(self.deploy(site), self.turbulence(site)).await;
    }

    pub(super) async fn retire_kind(&self, site: usize) -> Result<(), String> {
        let mut kinds = self.sites[site].kinds();
        if kinds.len() == 2 {
            self.add_kind(site).await;
            return Ok(());
        }
        let kind = kinds.remove(self.below(kinds.len()));
        self.note(format!("remove `{kind}`"));
        self.sites[site].configure(|settings| settings.kinds = kinds.clone());
        self.deploy(site).await;
        self.turbulence(site).await;
        self.expected(site, |expected| {
            expected.settled.remove(&kind);
            if self.sabotage != Some(Sabotage::SecretRetirement) {
                expected.acknowledged.remove(&kind);
            }
        });
        let retire = async |guest: &Guest, _| guest.backups().retire(&kind).await.map_err(error_chain);
        self.insist(site, "retire", retire).await
    }

    /// All directories of one kind are lost. The operator gives the data up, or restores it.
    pub(super) async fn lose_kind(&self, site: usize) -> Result<(), String> {
        let backup = self.require_backup(site).await?;
        let kinds = self.sites[site].kinds();
        let kind = &kinds[self.below(kinds.len())];
        self.note(format!("delete `{kind}` everywhere"));
        self.sites[site].instances.iter().for_each(|instance| instance.delete_directory(kind));
        self.start_all(site).await;
        self.turbulence(site).await;
        self.repair(site).await?;
        self.world.sleep(3 * SECOND).await;

        self.store_epochs[site].update(|epoch| epoch + u32::from(kind.starts_with(STORE)));
        self.expected(site, |expected| expected.generations.remove(kind));
        if self.one_in(2) {
            return self.restore(site, &backup, Some(kind), false).await;
        }
        self.expected(site, |expected| expected.settled.remove(kind));
        self.insist(site, "init --kind", async |guest, _| init(guest, &[kind]).await).await
    }

    pub(super) async fn restore_on_empty_instances(&self, site: usize) -> Result<(), String> {
        let backup = self.require_backup(site).await?;
        let limit = self.oracle.with(|oracle| oracle.next_key());
        self.pause().await;
        (0..3).for_each(|instance| self.lose_volume(site, instance));
        self.store_epochs[site].update(|epoch| epoch + 1);
        self.start_all(site).await;
        self.turbulence(site).await;
        self.repair(site).await?;

        self.expected(site, |expected| {
            expected.ancestors.insert(expected.id.take().unwrap(), limit);
            expected.generations.clear();
            expected.may_be_created = true;
        });
        self.restore(site, &backup, None, false).await
    }

    pub(super) async fn replace(&self, site: usize) -> Result<(), String> {
        let backup = self.require_backup(site).await?;
        self.pause().await;
        self.store_epochs[site].update(|epoch| epoch + 1);
        self.restore(site, &backup, None, true).await
    }

    /// A restore that has failed is repeated with `replace`, as its error says.
    async fn restore(
        &self,
        site: usize,
        backup: &Backup,
        only: Option<&str>,
        replaces: bool,
    ) -> Result<(), String> {
        let restore = async |guest: &Guest, is_repeated: bool| {
            let backups = only.into_iter().fold(guest.backups(), |backups, kind| backups.only(kind));
            let restored = match replaces || is_repeated {
                true => backups.replace(backup).await,
                false => backups.restore(backup).await,
            };
            restored.map(|restored| restored.kinds).map_err(error_chain)
        };
        self.insist(site, if replaces { "replace" } else { "restore" }, restore).await
    }
}
