//! Defines `LifeId`, which identifies a process in the checkers.

use std::fmt;

/// Identifies one process on a machine. It is displayed as `n3` for the machine's first process, `n3#2` for
/// the second, and so on.
///
/// ```
/// use devts_sim::check::LifeId;
///
/// assert_eq!(LifeId::new(2, 0).to_string(), "n3");
/// assert_eq!(LifeId::new(2, 1).to_string(), "n3#2");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LifeId {
    /// The index of the machine, as in `MachineId`.
    pub machine: u16,
    /// How many processes ran on the machine before this one.
    pub boot: u16,
}

impl LifeId {
    /// Creates an id from a machine index and a boot number, both starting at 0.
    pub fn new(machine: u16, boot: u16) -> LifeId {
        LifeId { machine, boot }
    }
}

impl fmt::Display for LifeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", u32::from(self.machine) + 1)?;
        match self.boot {
            0 => Ok(()),
            boot => write!(f, "#{}", u32::from(boot) + 1),
        }
    }
}
