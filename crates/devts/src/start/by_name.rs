//! A handler that gets the encoded events of a name, whatever their type. `devts watch` prints them.

use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::events::{Entry, Runner};
use crate::api::node::Answer;
use crate::api::turn::BoxTurn;
use crate::start::builder::Builder;
use devts_codec::encode::Codec;
use devts_proto::NodeId;

/// Makes the node pass `handler` the sender, the codec and the bytes of each event called `name`, unless it
/// has a typed handler for that version.
pub fn handle_by_name<N: Send + 'static>(
    builder: &mut Builder<N>,
    name: String,
    handler: impl Fn(NodeId, Codec, &[u8]) + Send + Sync + 'static,
) {
    builder.events.add(Entry { name: name.into(), typed: None, ty: None }, Box::new(ByName(handler)));
}

struct ByName<F>(F);

impl<N: Send + 'static, F: Fn(NodeId, Codec, &[u8]) + Send + Sync> Runner<N> for ByName<F> {
    fn run<'a>(&'a self, _: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a> {
        Box::pin(async move {
            while let Some(body) = cx.next(EventReader::shared) {
                cx.core().turn_counter.beat();
                (self.0)(cx.from(), cx.turn.codec, &body);
                _ = cx.settle(Ok(Answer::Now(()))); // an empty reply always encodes
                if cx.must_yield() {
                    return;
                }
            }
        })
    }
}
