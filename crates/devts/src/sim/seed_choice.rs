//! Reads from the environment which random seeds a simulation runs.

use std::env;

/// Selects a single random seed.
pub(super) const SEED: &str = "DEVTS_SEED";
/// Overrides the number of random seeds.
const COUNT: &str = "DEVTS_SIM_RUNS";
/// The seed addresses of a `Process`. A plain number in it is also accepted in place of [`COUNT`].
const ADDRESSES: &str = "DEVTS_SEEDS";
/// The variables that accompany seed addresses, and show that a number in [`ADDRESSES`] is a port.
const CLUSTER_VARIABLES: [&str; 7] = [
    "DEVTS_ADVERTISE",
    "DEVTS_BIND",
    "DEVTS_CERT_FILE",
    "DEVTS_DATA",
    "DEVTS_EXPECT",
    "DEVTS_KEYS",
    "DEVTS_KEY_FILE",
];
/// The default port of a `Process`, which needs none of the [`CLUSTER_VARIABLES`].
const DEFAULT_PORT: u64 = 2233;

/// The random seeds to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeedChoice {
    /// The seeds `0..count`.
    Count(u64),
    /// A single seed.
    One(u64),
}

/// Returns the seeds that the environment selects, falling back to the test's own `count`.
pub(crate) fn from_env(count: u64) -> Result<SeedChoice, String> {
    choose(count, |name| env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
}

fn choose(default: u64, read: impl Fn(&str) -> Option<String>) -> Result<SeedChoice, String> {
    let read = |name: &str| read(name).filter(|value| !value.trim().is_empty());
    if let Some(seed) = read(SEED) {
        return number(SEED, "77 runs seed 77 and no other", &seed).map(SeedChoice::One);
    }
    let (name, count) = match (read(COUNT), count_in_addresses(read)) {
        (Some(count), _) => (COUNT, number(COUNT, "1000 runs the seeds 0 to 999", &count)?),
        (None, Some(count)) => (ADDRESSES, count),
        (None, None) => return Ok(SeedChoice::Count(default)),
    };
    match count {
        0 => Err(format!("{name} is 0, so nothing would be tested: set it to at least 1")),
        count => Ok(SeedChoice::Count(count)),
    }
}

/// Returns the number in [`ADDRESSES`], unless it could be the port of a seed address.
fn count_in_addresses(read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    let count: u64 = read(ADDRESSES)?.trim().parse().ok()?;
    let describes_cluster = CLUSTER_VARIABLES.iter().any(|name| read(name).is_some());
    let is_port = count == DEFAULT_PORT || (describes_cluster && u16::try_from(count).is_ok());
    if is_port {
        eprintln!(
            "{ADDRESSES}={count} is taken for a seed address: set {COUNT} to run that many simulations"
        );
    }
    (!is_port).then_some(count)
}

fn number(name: &str, example: &str, value: &str) -> Result<u64, String> {
    value.trim().parse().map_err(|_| format!("{name} is {value:?}, which is not a number: {name}={example}"))
}

#[cfg(test)]
mod tests {
    use super::SeedChoice::{self, Count, One};

    /// Returns the choice of a test that asks for 50 seeds.
    fn choose(variables: &[(&str, &str)]) -> Result<SeedChoice, String> {
        let read = |wanted: &str| variables.iter().find(|(name, _)| *name == wanted);
        super::choose(50, |name| read(name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn the_environment_selects_the_seeds() {
        assert_eq!(choose(&[]), Ok(Count(50)));
        assert_eq!(choose(&[("DEVTS_SEED", ""), ("DEVTS_SIM_RUNS", "")]), Ok(Count(50)));
        assert_eq!(choose(&[("DEVTS_SIM_RUNS", "2233")]), Ok(Count(2233)));
        assert_eq!(choose(&[("DEVTS_SEED", " 77"), ("DEVTS_SIM_RUNS", "x")]), Ok(One(77)));
    }

    #[test]
    fn seed_addresses_do_not_change_the_number_of_runs() {
        for addresses in ["2233", "2231,2232", "a:2233", "shop.internal", "10.0.0.7"] {
            assert_eq!(choose(&[("DEVTS_SEEDS", addresses)]), Ok(Count(50)), "{addresses}");
        }
        assert_eq!(choose(&[("DEVTS_SEEDS", "7000"), ("DEVTS_BIND", "7001")]), Ok(Count(50)));
    }

    #[test]
    fn number_in_devts_seeds_counts_runs_unless_it_could_be_a_port() {
        assert_eq!(choose(&[("DEVTS_SEEDS", "10000")]), Ok(Count(10_000)));
        assert_eq!(choose(&[("DEVTS_SEEDS", "100000"), ("DEVTS_BIND", "7001")]), Ok(Count(100_000)));
        assert_eq!(choose(&[("DEVTS_SEEDS", "10000"), ("DEVTS_SIM_RUNS", "7")]), Ok(Count(7)));
    }

    #[test]
    fn invalid_numbers_are_reported() {
        let error = |name, value| choose(&[(name, value)]).unwrap_err();
        assert_eq!(
            error("DEVTS_SEED", "7x"),
            "DEVTS_SEED is \"7x\", which is not a number: DEVTS_SEED=77 runs seed 77 and no other"
        );
        assert!(error("DEVTS_SIM_RUNS", "-1").starts_with("DEVTS_SIM_RUNS is \"-1\", which is not a number"));
        assert!(error("DEVTS_SIM_RUNS", "0").contains("nothing would be tested"));
        assert!(error("DEVTS_SEEDS", "0").contains("nothing would be tested"));
    }
}
