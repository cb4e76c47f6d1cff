//! Tests how a `RemoteStore` determines whether a failed write may have been applied.

use devts::NodeId;
use devts::errors::RequestError;
use devts::rt::Runtime;
use devts::sim::World;
use devts_store::{InvalidKind, RemoteStore, Store, StoreError};
use std::path::Path;

fn may_have_happened(text: &str) -> bool {
    let to = NodeId::new(1).unwrap();
    RemoteStore::may_have_happened(&StoreError::Request(Box::new(RequestError::Remote {
        to,
        text: text.into(),
    })))
}

#[test]
fn error_code_takes_precedence_over_the_wording() {
    assert!(!may_have_happened("any wording [code: not-applied]"));
    assert!(may_have_happened("maybe nothing has happened [code: indeterminate]"));
}

#[test]
fn error_without_a_code_is_indeterminate() {
    assert!(may_have_happened("nothing has happened"));
}

#[test]
fn refused_write_has_the_error_of_a_local_one() {
    let world = World::new(1);
    let machine = world.machine("n1");
    let error = world.block_on(async {
        let store = Store::on(Runtime::disk(&machine, Path::new("store")).unwrap());
        let node = devts::join((), store).expect(1).runtime(machine).await.unwrap();
        RemoteStore::new(&node, node.id()).write("k".repeat(2000), None, None).await.unwrap_err()
    });
    let error = error.unwrap();
    assert!(!RemoteStore::may_have_happened(&error));
    assert_eq!(error.invalid_kind(), Some(InvalidKind::TooLarge), "{error}");
}
