//! Without a runtime feature, devts still compiles, and its errors name the features to enable.

use futures_util::FutureExt;
use std::pin::pin;

struct Empty;

#[devts::node("empty")]
impl devts::Node for Empty {}

/// Asserts that the error or one of its sources mentions both runtime features.
fn assert_names_runtime_features(error: impl Into<devts::Error>) {
    let error = error.into();
    let text: Vec<String> = error.chain().map(ToString::to_string).collect();
    let text = text.join(": ");
    assert!(text.contains("`tokio`") && text.contains("`smol`"), "{text}");
}

fn block_on_without_a_runtime_names_the_features() {
    assert_names_runtime_features(devts::block_on(async { Ok(()) }).expect_err("there is no runtime"));
}

fn join_without_a_runtime_fails_at_once_and_names_the_features() {
    let joining = devts::join("127.0.0.1:9", Empty).into_future();
    let result = pin!(joining).now_or_never().expect("join fails on the first poll");
    assert_names_runtime_features(result.expect_err("there is no runtime"));
}

fn main() {
    block_on_without_a_runtime_names_the_features();
    join_without_a_runtime_fails_at_once_and_names_the_features();
}
