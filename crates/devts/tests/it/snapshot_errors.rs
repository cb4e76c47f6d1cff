//! Tests that a joiner either receives a member's snapshot or gets an error that explains why not.

use crate::bad_data::path;
use crate::common::ArcRuntime;
use devts::errors::JoinError;
use devts::settings::OnPanic;
use devts::{Builder, Node, NodeHandle};
use serde::{Deserialize, Serialize};
use std::fs;
use std::net::SocketAddr;

on_every_runtime!(a_state_may_be_nested_deeper_than_a_message);

in_virtual_time!(
    join_error_reports_a_state_that_is_nested_too_deeply,
    join_error_reports_a_panic_in_the_only_donors_snapshot,
);

/// Each comment adds two levels of nesting: the struct and its list of replies.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Comment(Vec<Comment>);

#[derive(Default)]
struct Forum {
    thread: Comment,
    panics: bool,
}

#[devts::node("forum")]
impl Node for Forum {
    #[snapshot]
    fn snapshot(&self) -> Comment {
        assert!(!self.panics, "planned");
        self.thread.clone()
    }
    #[restore]
    fn restore(&mut self, thread: Comment) {
        self.thread = thread;
    }
}

impl Forum {
    fn with(replies: usize) -> Forum {
        let thread = (0..replies).fold(Comment::default(), |thread, _| Comment(vec![thread]));
        Forum { thread, panics: false }
    }
}

async fn replies(node: &NodeHandle<Forum>) -> usize {
    let count = node
        .with(|forum, _| std::iter::successors(Some(&forum.thread), |comment| comment.0.first()).count() - 1);
    count.await.unwrap()
}

fn joiner(runtime: &ArcRuntime, seed: SocketAddr) -> Builder<Forum> {
    devts::join(seed, Forum::default()).runtime(runtime.clone()).must_join()
}

/// Covers both state transfer and checkpoints.
async fn a_state_may_be_nested_deeper_than_a_message(runtime: ArcRuntime) {
    let path = path();
    let first = devts::join((), Forum::with(400)).runtime(runtime.clone()).data(&path).await.unwrap();
    let second = joiner(&runtime, first.address()).await.unwrap();
    assert_eq!(replies(&second).await, 400);
    second.stop().await.unwrap();
    first.stop().await.unwrap();
    let again = devts::join((), Forum::default()).runtime(runtime.clone()).data(&path).await.unwrap();
    assert_eq!(replies(&again).await, 400);
    again.stop().await.unwrap();
    _ = fs::remove_dir_all(path);
}

/// Attempts a join that must fail, and returns the reason that the error gives for the only donor.
async fn refusal(runtime: &ArcRuntime, first: &NodeHandle<Forum>) -> String {
    let error = joiner(runtime, first.address()).await.unwrap_err();
    assert!(matches!(error, JoinError::NoState { .. }) && error.is_timeout(), "{error}");
    let text = error.to_string();
    let (_, why) = text.split_once(&format!("node {}: ", first.id())).expect("the error names the donor");
    why.to_owned()
}

async fn join_error_reports_a_state_that_is_nested_too_deeply(runtime: ArcRuntime) {
    let first = devts::join((), Forum::with(600)).runtime(runtime.clone()).await.unwrap();
    let why = refusal(&runtime, &first).await;
    assert!(why.starts_with("cannot take a snapshot: ") && why.contains("values are nested"), "{why}");
    first.with(|forum, _| forum.thread = Comment::default()).await.unwrap();
    let second = joiner(&runtime, first.address()).await.unwrap();
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

async fn join_error_reports_a_panic_in_the_only_donors_snapshot(runtime: ArcRuntime) {
    let forum = Forum { panics: true, ..Forum::default() };
    let first = devts::join((), forum).runtime(runtime.clone()).on_panic(OnPanic::Continue).await.unwrap();
    assert_eq!(refusal(&runtime, &first).await, "cannot take a snapshot: `snapshot` panicked");
    first.stop().await.unwrap();
}
