//! Old public names. Our own code and docs use the new names.

use crate::api::lease_builder::LeaseBuilder;
use crate::machine::Machine;
use std::time::Duration;

impl<M: Machine> LeaseBuilder<M> {
    #[doc(hidden)]
    #[deprecated = "`duration` has the same effect"]
    #[must_use]
    pub fn term(self, duration: Duration) -> LeaseBuilder<M> {
        self.duration(duration)
    }
}
