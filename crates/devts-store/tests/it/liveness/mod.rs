//! A store of any shape works again once its faults have ended.

mod every_step;
pub(crate) mod random;

use devts::Builder;
use devts::errors::JoinError;
use devts::sim::{Place, SimCluster};
use devts_fixtures::store::trail::Trail;
use devts_store::Store;

/// The nodes of a store. The voters come first, then the spares, and then the non-voters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    voters: usize,
    spares: usize,
    non_voters: usize,
    /// The only node that may bootstrap, if the others may not.
    bootstrapper: Option<usize>,
}

impl Shape {
    const fn voters(voters: usize) -> Shape {
        Shape { voters, spares: 0, non_voters: 0, bootstrapper: None }
    }

    pub(crate) fn nodes(self) -> usize {
        self.voters + self.spares + self.non_voters
    }

    pub(crate) fn join(
        self,
        place: &Place,
        configure: impl FnOnce(Store<Trail>) -> Store<Trail>,
    ) -> Builder<Store<Trail>> {
        let store = Store::on(place.runtime().disk("store".as_ref()).unwrap()).machine::<Trail>();
        devts::join(place.seeds(), configure(store))
            .expect(self.voters)
            .vote(place.node() < self.voters + self.spares)
            .bootstrap(self.bootstrapper.is_none_or(|node| node == place.node()))
    }
}

/// Restarts a node whose stop has failed because of a fault, that could not reach its cluster, or that has
/// started with a clock that was set back. Any other error fails the test.
pub(crate) fn supervise(cluster: &SimCluster<Store<Trail>>) {
    cluster.restart_if(|_, error| {
        let is_expected = error.downcast_ref().is_some_and(JoinError::is_retryable)
            || format!("{error:?}").contains("Restart this instance with its directory")
            || format!("{error:?}").contains("if the clock was set back, start it again");
        assert!(is_expected, "{error:?}");
        true
    });
}
