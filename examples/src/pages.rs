//! Compiles the code of the README and of the manual in documentation tests.

#[doc = include_str!("../../README.md")]
struct Readme;

#[doc = include_str!("../../docs/testing-your-node.md")]
struct Testing;

#[doc = include_str!("../../docs/web-services.md")]
struct WebServices;

#[doc = include_str!("../../docs/streams.md")]
struct Streams;

#[doc = include_str!("../../docs/sessions.md")]
struct Sessions;

#[doc = include_str!("../../docs/rate-limits.md")]
struct RateLimits;

#[doc = include_str!("../../docs/jobs.md")]
struct Jobs;

#[doc = include_str!("../../docs/operating-queues.md")]
struct OperatingQueues;

#[doc = include_str!("../../docs/workers.md")]
struct Workers;

#[doc = include_str!("../../docs/guide.md")]
struct Guide;

#[doc = include_str!("../../docs/parts.md")]
struct Parts;

#[doc = include_str!("../../docs/toolkit.md")]
struct Toolkit;

#[doc = include_str!("../../docs/kv.md")]
struct Kv;

#[doc = include_str!("../../docs/replication.md")]
struct Replication;

#[doc = include_str!("../../docs/one-owner.md")]
struct OneOwner;

#[doc = include_str!("../../docs/store.md")]
struct Store;

#[doc = include_str!("../../docs/backups.md")]
struct Backups;

#[doc = include_str!("../../docs/deployment.md")]
struct Deployment;

#[doc = include_str!("../../docs/operations.md")]
struct Operations;

#[doc = include_str!("../../docs/troubleshooting.md")]
struct Troubleshooting;

#[doc = include_str!("../../docs/reference/limits.md")]
struct Limits;

#[doc = include_str!("../../docs/reference/metrics.md")]
struct Metrics;
