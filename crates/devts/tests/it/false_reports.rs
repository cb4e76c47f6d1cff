//! Tests a peer that completes the handshake and then sends false membership reports.

use crate::common::{ArcRuntime, ledger};
use devts::errors::StopError;
use devts_fixtures::local_node::{encoded, handshake_frames};
use devts_fixtures::with_world;
use devts_proto::checksum::crc32c;
use devts_proto::claim::Claim;
use devts_proto::wire::{Decoder, Frame};
use futures_util::{AsyncReadExt, AsyncWriteExt};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn node_stops_when_its_incarnation_counter_is_exhausted() {
    let outcome = with_world(1, async |world| {
        let [runtime, liar] = ["n1", "liar"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
        let node = ledger(&runtime, ()).await.unwrap();
        let mut stream = liar.transport().connect(node.address()).await.unwrap();
        stream.write_all(&handshake_frames(99).iter().flat_map(encoded).collect::<Vec<u8>>()).await.unwrap();
        let mut decoder = Decoder::new(crc32c);
        decoder.greeted();
        // Find the node's claim about itself, to send it back with the maximum incarnation counter.
        let itself = loop {
            let mut bytes = vec![0; 4096];
            let count = stream.read(&mut bytes).await.unwrap();
            bytes.truncate(count);
            decoder.push(bytes.into());
            let mut claims = std::iter::from_fn(|| decoder.next().unwrap()).filter_map(|frame| match frame {
                Frame::Members(claims) => claims.into_iter().find(|claim| claim.life.node == node.id()),
                _ => None,
            });
            if let Some(claim) = claims.next() {
                break claim;
            }
        };
        let lie = Claim { incarnation: u32::MAX, ..itself };
        stream.write_all(&encoded(&Frame::Members(vec![lie]))).await.unwrap();
        runtime.sleep(Duration::from_secs(1)).await;
        node.stopped().await
    });
    assert_eq!(outcome, Err(StopError::Exhausted));
}
