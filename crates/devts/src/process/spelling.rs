//! Reports environment variables that are meant for devts, but that it does not read.

use super::env::{
    ADVERTISE, BIND, CERTIFICATE_FILES, CLUSTER, DATA, EXPECT, EnvError, HEALTH, KEY_FILE, KEYS, SEEDS,
    START_ALONE, VOTE, Variables, ZONE,
};
use crate::start::skip::SKIP;

const PREFIX: &str = "DEVTS_";

/// The variables of the simulator and the examples. `DEVTS_SEED` is absent, because outside of a simulation
/// it is usually a misspelling.
const OTHER_USES: [&str; 4] = ["DEVTS_HOST", "DEVTS_RUNTIME", "DEVTS_SIM_RUNS", "DEVTS_SIM_STRICT_DISKS"];

/// Logs a warning for each unknown variable. That is no error, because the program itself may read it.
///
/// A misspelled [`VOTE`] that says `never` is an error, because the instance would take a vote at some later
/// time.
pub(super) fn check_names(variables: &Variables) -> Result<(), EnvError> {
    let is_known = |name: &str| settings().chain(OTHER_USES).any(|known| known == name);
    for name in variables.names().filter(|name| !is_known(name)) {
        let says_never = variables
            .get(name)
            .is_ok_and(|value| value.is_some_and(|value| value.eq_ignore_ascii_case("never")));
        match intended_setting(name) {
            Some(VOTE) if says_never && variables.get(VOTE)?.is_none() => {
                return Err(EnvError::new(name, format!("is not a setting of devts: rename it to {VOTE}")));
            }
            Some(intended) => {
                log::warn!(target: "devts", "ignoring the unknown variable {name:?}: did you mean {intended}?");
            }
            None if name.starts_with(PREFIX) => {
                log::warn!(target: "devts", "ignoring the unknown variable {name:?}");
            }
            None => {}
        }
    }
    Ok(())
}

fn settings() -> impl Iterator<Item = &'static str> {
    [SEEDS, EXPECT, START_ALONE, VOTE, ZONE, HEALTH, SKIP, CLUSTER, BIND, ADVERTISE, DATA]
        .into_iter()
        .chain([KEY_FILE, KEYS])
        .chain(CERTIFICATE_FILES)
}

/// Returns the setting of which `name` is probably a misspelling.
fn intended_setting(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_uppercase();
    // Without the prefix, two edits would match the variables of other programs, such as `DEV_DATA`.
    let most_edits = if name.starts_with(PREFIX) { 2 } else { 1 };
    let (edits, nearest) = settings()
        .map(|setting| (strsim::osa_distance(&name, setting), setting))
        .min_by_key(|near| near.0)?;
    (edits <= most_edits).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_misses_have_an_intended_setting() {
        for (name, intended) in [
            ("DEVTS_SEED", SEEDS),
            ("DEVTS_KEYFILE", KEY_FILE),
            ("DEVTS_EXPECTED", EXPECT),
            ("DEVST_DATA", DATA),
            ("DEVTS_VOTER", VOTE),
        ] {
            assert_eq!(intended_setting(name), Some(intended), "{name}");
        }
        for name in ["DEV_DATA", "DEVTS_BOOTSTRAP", "DEVTS_PORT", "PATH", ""] {
            assert_eq!(intended_setting(name), None, "{name}");
        }
    }
}
