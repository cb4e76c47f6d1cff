//! Tests that handlers, snapshot hooks and `main` can return the error types of other crates.

use crate::common::{ArcRuntime, stop};
use anyhow::Context as _;
use devts::errors::RequestError;
use devts::handlers::Deferred;
use devts::{Context, Event, Node};
use serde::{Deserialize, Serialize};
use std::error::Error;

on_every_runtime!(handlers_return_the_errors_of_other_crates, main_returns_the_errors_of_other_crates);

#[derive(Serialize, Deserialize, Event)]
#[event("test.parse", reply = i64)]
struct Parse(String);

#[derive(Serialize, Deserialize, Event)]
#[event("test.parse-later", reply = i64)]
struct ParseLater(String);

#[derive(Serialize, Deserialize, Event)]
#[event("test.parse-boxed", reply = i64)]
struct ParseBoxed(String);

#[derive(Serialize, Deserialize, Event)]
#[event("test.parse-own", reply = i64)]
struct ParseOwn(String);

/// A request whose reply type is itself a `Result`.
#[derive(Serialize, Deserialize, Event)]
#[event("test.try", reply = Result<i64, String>)]
struct Try(String);

/// An error type that does not implement `std::error::Error`.
struct CustomError;

impl From<CustomError> for devts::Error {
    fn from(_: CustomError) -> devts::Error {
        devts::Error::msg("a custom error")
    }
}

struct Parser(i64);

#[devts::node("parser")]
impl Node for Parser {
    #[on]
    fn parse(&mut self, Parse(text): Parse) -> anyhow::Result<i64> {
        self.0 += 1;
        text.parse().context("not a number")
    }

    #[on]
    async fn later(&mut self, event: ParseLater, cx: &mut Context<Self>) -> anyhow::Result<Deferred<i64>> {
        let number = event.0.parse()?;
        let (reply, later) = cx.defer();
        reply.send(number);
        Ok(later)
    }

    #[on]
    fn boxed(&mut self, ParseBoxed(text): ParseBoxed) -> Result<i64, Box<dyn Error + Send + Sync>> {
        Ok(text.parse()?)
    }

    #[on]
    fn custom(&mut self, ParseOwn(text): ParseOwn) -> Result<i64, CustomError> {
        text.parse().map_err(|_| CustomError)
    }

    #[on]
    fn attempt(&mut self, Try(text): Try) -> Result<i64, String> {
        text.parse().map_err(|_| text)
    }

    #[snapshot]
    fn snapshot(&self) -> anyhow::Result<i64> {
        Ok(self.0)
    }

    #[restore]
    fn restore(&mut self, parsed: i64) -> anyhow::Result<()> {
        anyhow::ensure!(parsed >= 0, "below zero");
        self.0 = parsed;
        Ok(())
    }
}

async fn handlers_return_the_errors_of_other_crates(runtime: ArcRuntime) {
    let node = devts::join((), Parser(0)).runtime(runtime.clone()).await.unwrap();
    let to = node.id();
    let failed = |text: &str| Err(RequestError::Remote { to, text: text.into() });
    assert_eq!(node.request(to, Parse("7".into())).await, Ok(7));
    let invalid = "invalid digit found in string";
    assert_eq!(node.request(to, Parse("x".into())).await, failed(&format!("not a number: {invalid}")));
    assert_eq!(node.request(to, ParseLater("7".into())).await, Ok(7));
    assert_eq!(node.request(to, ParseLater("x".into())).await, failed(invalid));
    assert_eq!(node.request(to, ParseBoxed("x".into())).await, failed(invalid));
    assert_eq!(node.request(to, ParseOwn("x".into())).await, failed("a custom error"));
    assert_eq!(node.request(to, Try("x".into())).await, Ok(Err("x".into())));
    let other = devts::join(node.address(), Parser(0)).runtime(runtime.clone()).must_join().await.unwrap();
    assert_eq!(other.with(|parser, _| parser.0).await, Ok(2));
    stop([node, other]).await;
}

async fn main_returns_the_errors_of_other_crates(runtime: ArcRuntime) {
    async fn boxed(runtime: ArcRuntime) -> Result<(), Box<dyn Error>> {
        let process = devts::Process::new(()).with_runtime(runtime);
        process.join(Parser(0)).await?;
        process.run_until(std::future::ready(())).await?;
        Ok(())
    }
    async fn with_anyhow(runtime: ArcRuntime) -> anyhow::Result<()> {
        let process = devts::Process::new(()).with_runtime(runtime);
        process.join(Parser(0)).await?;
        process.run_until(std::future::ready(())).await
    }
    boxed(runtime.clone()).await.unwrap();
    with_anyhow(runtime).await.unwrap();
}

/// A second type parameter on the alias would break this, because its default does not guide inference.
#[test]
fn result_alias_names_the_error_type_in_an_expression() {
    let parse = |text: &str| devts::Result::Ok(text.parse::<u8>()?);
    assert!(parse("tea").unwrap_err().downcast_ref::<std::num::ParseIntError>().is_some());
}
