//! Pairs of releases of a set of tags. In each pair, the second release adds the author of a tag.

use devts::codecs::Cbor;
use devts::{Event, Node};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) trait Release: Node + Default {
    fn event(tag: &str) -> impl Event;
    /// Returns the tags, each followed by its author if it has one.
    fn show(&self) -> String;
    /// Sets the author of every tag, without an event.
    fn sign_all(&mut self);
}

const AUTHOR: &str = "!";

#[derive(Serialize, Deserialize, Event)]
#[event("tags.add")]
struct AddV1(String);

#[derive(Serialize, Deserialize, Event)]
#[event("tags.add", version = 2, from(1 = AddV1))]
struct AddV2(String, String);

impl From<AddV1> for AddV2 {
    fn from(AddV1(tag): AddV1) -> AddV2 {
        AddV2(tag, String::new())
    }
}

#[derive(Serialize, Deserialize, Event)]
#[event("tags.insert")]
struct Insert(String);

/// A changed event whose author has forgotten the new version.
#[derive(Serialize, Deserialize, Event)]
#[event("tags.add")]
struct AddChanged(String, String);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("tags.add", codec = "cbor")]
struct Tag {
    tag: String,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("tags.add", codec = "cbor")]
struct SignedTag {
    tag: String,
    #[serde(default)]
    by: String,
}

type Authors = BTreeMap<String, String>;

/// An event or a state, as the tags that it contains.
trait Tags {
    fn pack(tags: Authors) -> Self;
    fn unpack(self) -> Authors;
}

macro_rules! tags {
    ($($event:ty: |$tag:pat_param, $by:pat_param| $pack:expr, |$value:ident| $unpack:expr;)*) => {$(
        impl Tags for $event {
            fn pack(mut tags: Authors) -> Self {
                let ($tag, $by) = tags.pop_first().unwrap();
                $pack
            }
            fn unpack(self) -> Authors {
                let $value = self;
                [$unpack].into()
            }
        }
    )*};
}

tags! {
    String: |tag, _| tag, |tag| (tag, String::new());
    (String, String): |tag, by| (tag, by), |pair| pair;
    AddV1: |tag, _| AddV1(tag), |add| (add.0, String::new());
    Insert: |tag, _| Insert(tag), |add| (add.0, String::new());
    AddV2: |tag, by| AddV2(tag, by), |add| (add.0, add.1);
    AddChanged: |tag, by| AddChanged(tag, by), |add| (add.0, add.1);
    Tag: |tag, _| Tag { tag }, |add| (add.tag, String::new());
    SignedTag: |tag, by| SignedTag { tag, by }, |add| (add.tag, add.by);
}

impl<T: Tags> Tags for Vec<T> {
    fn pack(tags: Authors) -> Self {
        tags.into_iter().map(|pair| T::pack([pair].into())).collect()
    }
    fn unpack(self) -> Authors {
        self.into_iter().flat_map(T::unpack).collect()
    }
}

impl<T: Tags> Tags for Cbor<T> {
    fn pack(tags: Authors) -> Self {
        Cbor(T::pack(tags))
    }
    fn unpack(self) -> Authors {
        self.0.unpack()
    }
}

fn convert<A: Tags, B: Tags>(state: A) -> B {
    B::pack(state.unpack())
}

macro_rules! release {
    ($name:ident, $event:ty, $state:ty, #[$($restore:tt)*] $(, $merge:ident)?) => {
        #[derive(Default)]
        pub(super) struct $name(Authors);

        #[devts::node("tags")]
        impl Node for $name {
            #[on]
            fn add(&mut self, add: $event, cx: &mut devts::Context<Self>) {
                cx.handle().increment_counter("adds_total", "runs of the handler", 1);
                for (tag, by) in add.unpack() {
                    assert_eq!(self.0.insert(tag, by), None, "an event was applied twice");
                }
            }
            #[snapshot]
            fn snapshot(&self) -> $state {
                Tags::pack(self.0.clone())
            }
            #[$($restore)*]
            fn restore(&mut self, state: $state) {
                self.0 = state.unpack();
            }
            $(#[merge]
            fn merge(&mut self, state: $state) {
                $merge(&mut self.0, state.unpack());
            })?
        }

        impl Release for $name {
            fn event(tag: &str) -> impl Event {
                <$event>::pack([(tag.into(), AUTHOR.into())].into())
            }
            fn sign_all(&mut self) {
                self.0.values_mut().for_each(|by| *by = AUTHOR.into());
            }
            fn show(&self) -> String {
                Vec::from_iter(self.0.iter().map(|(tag, by)| format!("{tag}{by}"))).join(" ")
            }
        }
    };
}

// Each tag is added once, so both of these merges are correct within one release.

fn theirs_wins(ours: &mut Authors, theirs: Authors) {
    ours.extend(theirs);
}

fn ours_wins(ours: &mut Authors, theirs: Authors) {
    theirs.into_iter().for_each(|(tag, by)| _ = ours.entry(tag).or_insert(by));
}

type V1 = Vec<String>;
type V2 = Vec<(String, String)>;

release!(First, AddV1, V1, #[restore], ours_wins);
release!(Second, AddV2, V2, #[restore(version = 2, from(1 = V1 => convert), into(1 = V1 => convert))], ours_wins);

release!(FirstUnmerged, AddV1, V1, #[restore]);
release!(SecondUnmerged, AddV2, V2, #[restore(version = 2, from(1 = V1 => convert), into(1 = V1 => convert))]);

release!(FirstCbor, Tag, Cbor<Vec<Tag>>, #[restore], theirs_wins);
release!(SecondCbor, SignedTag, Cbor<Vec<SignedTag>>, #[restore], theirs_wins);

release!(FirstRejecting, AddV1, Cbor<Vec<Tag>>, #[restore], theirs_wins);
release!(SecondRejecting, AddChanged, Cbor<Vec<SignedTag>>, #[restore], theirs_wins);

release!(Renamed, Insert, V1, #[restore]);

release!(WithoutVersion, AddV2, V2, #[restore]);
release!(WithoutFrom, AddV2, V2, #[restore(version = 2)]);
release!(WithoutInto, AddV2, V2, #[restore(version = 2, from(1 = V1 => convert))]);
release!(Panicking, AddV2, V2, #[restore(version = 2, from(1 = V1 => |_| panic!("planned")))]);
