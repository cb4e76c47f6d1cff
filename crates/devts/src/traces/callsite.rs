//! A `tracing` callsite whose name and fields are given at run time. The macros of `tracing` need literals.

use std::sync::{Once, OnceLock};
use tracing::callsite::{self, Callsite, Identifier};
use tracing::field::FieldSet;
use tracing::metadata::Kind;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata};

pub(super) struct RuntimeCallsite {
    metadata: OnceLock<Metadata<'static>>,
    registered: Once,
}

impl RuntimeCallsite {
    pub(super) const fn new() -> RuntimeCallsite {
        RuntimeCallsite { metadata: OnceLock::new(), registered: Once::new() }
    }

    /// Returns the metadata of the callsite's spans. The first call registers it with the subscribers.
    pub(super) fn metadata_for(
        &'static self,
        target: &'static str,
        name: &'static str,
        fields: &'static [&'static str],
    ) -> &'static Metadata<'static> {
        let metadata = self.metadata.get_or_init(|| {
            let fields = FieldSet::new(fields, Identifier(self));
            Metadata::new(name, target, Level::INFO, None, None, None, fields, Kind::SPAN)
        });
        self.registered.call_once(|| callsite::register(self));
        metadata
    }
}

impl Callsite for RuntimeCallsite {
    /// The interest is not cached. Each span asks the subscriber.
    fn set_interest(&self, _: Interest) {}

    fn metadata(&self) -> &Metadata<'_> {
        self.metadata.get().expect("the metadata is set before the callsite is registered")
    }
}
