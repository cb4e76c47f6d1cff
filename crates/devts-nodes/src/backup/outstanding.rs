//! Reports what is left to do if a restore stops after its first change.

use super::client::Backups;

/// The parts of a restore that has begun to change the cluster. The report is made on drop, so that it covers
/// a cancelled restore as well as a failed one.
pub(super) struct Outstanding<'a> {
    client: &'a Backups,
    /// In the order in which they are restored.
    kinds: Vec<String>,
    completed: usize,
    overwrites: bool,
}

impl Outstanding<'_> {
    pub(super) fn new(client: &Backups, kinds: Vec<String>, overwrites: bool) -> Outstanding<'_> {
        Outstanding { client, kinds, completed: 0, overwrites }
    }

    pub(super) fn complete_next(&mut self) {
        self.completed += 1;
    }
}

impl Drop for Outstanding<'_> {
    fn drop(&mut self) {
        let (restored, left) = self.kinds.split_at(self.completed);
        let Some((current, unchanged)) = left.split_first() else { return };
        let cost = match self.overwrites {
            true => "",
            false => {
                ". That also overwrites the data that this run has kept, unless `--via` selects one part at a time"
            }
        };
        self.client.warn(&format!(
            "the restore is incomplete. Restored: {}. Possibly restored in part: `{current}`. Unchanged: {}. To \
             complete it, repeat it with `--replace`, which is `Backups::replace` in code{cost}",
            list(restored),
            list(unchanged)
        ));
    }
}

fn list(kinds: &[String]) -> String {
    if kinds.is_empty() { "nothing".into() } else { format!("`{}`", kinds.join("`, `")) }
}
