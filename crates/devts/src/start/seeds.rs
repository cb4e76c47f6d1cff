//! Conversion of ports, `host:port` strings and lists into the seed addresses for `join`.

use crate::text::address::{parse, split};
use std::net::SocketAddr;

/// A value that can be used as the seed addresses of [`Process::new`](crate::Process::new) and
/// [`join`](crate::join).
///
/// Seed addresses are the addresses of existing members, through which a node finds its cluster. The first
/// node of a cluster needs none.
///
/// | value | meaning |
/// |---|---|
/// | `2233`, `"2233"` | `127.0.0.1:2233` |
/// | `"host:port"`, `"tcp://host:port"` | all addresses of the host, resolved again on every connection attempt |
/// | `"[::1]:2233"` | an IPv6 address |
/// | `"a:2233,b:2233"` | a list, separated by commas, semicolons or whitespace |
/// | a `SocketAddr` | that address |
/// | an array, slice, `Vec` or `Option` of these | all of their addresses |
/// | `()`, `None`, `""` | no seed address |
///
/// Any other string makes `join` fail.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a seed address",
    note = "a port (`2233`), `\"host:port\"`, a `SocketAddr`, a list of these, or `()`"
)]
pub trait ToSeeds {
    /// Returns the addresses in the form `host:port`.
    fn to_seeds(&self) -> Vec<String>;
}

impl ToSeeds for u16 {
    fn to_seeds(&self) -> Vec<String> {
        vec![format!("127.0.0.1:{self}")]
    }
}

impl ToSeeds for str {
    /// Invalid items are passed through unchanged, so that `join` can report them.
    fn to_seeds(&self) -> Vec<String> {
        split(self).map(|part| parse(part).unwrap_or_else(|_| part.to_string())).collect()
    }
}

impl ToSeeds for String {
    fn to_seeds(&self) -> Vec<String> {
        self.as_str().to_seeds()
    }
}

impl ToSeeds for SocketAddr {
    fn to_seeds(&self) -> Vec<String> {
        vec![self.to_string()]
    }
}

impl ToSeeds for () {
    fn to_seeds(&self) -> Vec<String> {
        Vec::new()
    }
}

impl<T: ToSeeds> ToSeeds for [T] {
    fn to_seeds(&self) -> Vec<String> {
        self.iter().flat_map(ToSeeds::to_seeds).collect()
    }
}

impl<T: ToSeeds, const N: usize> ToSeeds for [T; N] {
    fn to_seeds(&self) -> Vec<String> {
        self.as_slice().to_seeds()
    }
}

impl<T: ToSeeds> ToSeeds for Vec<T> {
    fn to_seeds(&self) -> Vec<String> {
        self.as_slice().to_seeds()
    }
}

impl<T: ToSeeds> ToSeeds for Option<T> {
    fn to_seeds(&self) -> Vec<String> {
        self.as_ref().map(ToSeeds::to_seeds).unwrap_or_default()
    }
}

impl<T: ToSeeds + ?Sized> ToSeeds for &T {
    fn to_seeds(&self) -> Vec<String> {
        (**self).to_seeds()
    }
}

#[cfg(test)]
mod tests {
    use super::ToSeeds;

    #[test]
    fn to_seeds_converts_ports_strings_and_lists() {
        let none: [&str; 0] = [];
        assert_eq!(2233.to_seeds(), ["127.0.0.1:2233"]);
        assert_eq!("2233".to_seeds(), ["127.0.0.1:2233"]);
        assert_eq!(vec!["a:1", "b:2"].to_seeds(), ["a:1", "b:2"]);
        assert_eq!(["a:1"][..].to_seeds(), ["a:1"]);
        assert_eq!((().to_seeds(), none.to_seeds(), None::<u16>.to_seeds()), (vec![], vec![], vec![]));
        assert_eq!(("".to_seeds(), " \n".to_seeds()), (vec![], vec![]), "an empty string means no seeds");
        assert_eq!(" a:1, tcp://b:2\n".to_seeds(), ["a:1", "b:2"]);
        assert_eq!(["", "a"].to_seeds(), ["a"], "invalid items are left for `join` to report");
    }
}
