//! Compiles the code of the README and of the manual in documentation tests.

#[doc = include_str!("../../README.md")]
struct Readme;

#[doc = include_str!("../../docs/changing-events.md")]
struct ChangingEvents;

#[doc = include_str!("../../docs/embedding.md")]
struct Embedding;

#[doc = include_str!("../../docs/getting-started.md")]
struct GettingStarted;

#[doc = include_str!("../../docs/guide.md")]
struct Guide;

#[doc = include_str!("../../docs/jobs.md")]
struct Jobs;

#[doc = include_str!("../../docs/kv.md")]
struct Kv;

#[doc = include_str!("../../docs/managing-queues.md")]
struct ManagingQueues;

#[doc = include_str!("../../docs/monitoring.md")]
struct Monitoring;

#[doc = include_str!("../../docs/presence.md")]
struct Presence;

#[doc = include_str!("../../docs/rate-limits.md")]
struct RateLimits;

#[doc = include_str!("../../docs/schedules.md")]
struct Schedules;

#[doc = include_str!("../../docs/sessions.md")]
struct Sessions;

#[doc = include_str!("../../docs/state.md")]
struct State;

#[doc = include_str!("../../docs/bugs.md")]
struct Bugs;

#[doc = include_str!("../../docs/store.md")]
struct Store;

#[doc = include_str!("../../docs/streams.md")]
struct Streams;

#[doc = include_str!("../../docs/testing-a-service.md")]
struct TestingAService;

#[doc = include_str!("../../docs/testing-your-node.md")]
struct TestingYourNode;

#[doc = include_str!("../../docs/toolkit.md")]
struct Toolkit;

#[doc = include_str!("../../docs/topics.md")]
struct Topics;

#[doc = include_str!("../../docs/workers.md")]
struct Workers;

#[doc = include_str!("../../docs/reference/limits.md")]
struct Limits;

#[doc = include_str!("../../docs/reference/metrics.md")]
struct Metrics;
