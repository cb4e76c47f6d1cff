//! Validation of seed addresses, for command lines and configuration files.

use crate::start::seeds::ToSeeds;
use std::fmt;

/// Checks the syntax of a list of seed addresses as [`join`](crate::join) does, without resolving names.
///
/// # Errors
///
/// Returns the first address that `join` would refuse. An empty list is valid.
///
/// # Examples
///
/// ```
/// use devts::__private::validate_seeds;
///
/// assert!(validate_seeds("db-1:2233,10.0.0.7:2233").is_ok());
/// assert_eq!(validate_seeds("db-1:2233,db-2:0").unwrap_err().address(), "db-2:0");
/// ```
pub fn validate_seeds(seeds: &str) -> Result<(), InvalidSeed> {
    for address in seeds.to_seeds() {
        if let Err(reason) = crate::text::address::seed(&address) {
            return Err(InvalidSeed { address, reason });
        }
    }
    Ok(())
}

/// The error of [`validate_seeds`]. Its `Display` output names the address and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSeed {
    address: String,
    reason: &'static str,
}

impl InvalidSeed {
    /// Returns the invalid address.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl fmt::Display for InvalidSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.address, self.reason)
    }
}

impl std::error::Error for InvalidSeed {}
