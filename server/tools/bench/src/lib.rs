//! Benchmarks against comparable systems, side by side in one run, each through its public interface.
//!
//! `group` compares three managers with three etcd members, one group after the other. Both use their default settings and the
//! same disk, and both acknowledge a write only after a majority has fsynced it.
//!
//! **Writes.** Our write publishes a configuration version, because that is the product's write that takes a value and can be
//! repeated without limit. Tokens also take a value but are limited to 10,000, and fleets take none. Each client publishes
//! 256-byte documents to its own fleet, with its previous version as the parent. This costs more than storing the bytes: the
//! manager parses, lints and compresses the document, computes the digest of its canonical form, compares the parent and writes
//! an event. etcd's write is a `Put` of the same 256 bytes, with one key per client.
//!
//! **Reads.** Reads are linearizable. Ours is `GET /v1/fleets/{fleet}/versions/{number}`, which returns the document and its
//! summary. etcd's is a `Range` of one key.
//!
//! **Baseline.** With `--floor`, the same clients first run against a server that only stores the last body in memory (`bare`).
//! This shows the cost of HTTP and of the clients themselves on this machine.
//!
//! **Targets.** Clients connect to the leader in both groups, or to the three members in rotation with `--to each`. Our clients
//! each have a keep-alive connection, because HTTP/1.1 carries one request at a time. etcd multiplexes requests, and gets one
//! connection per client up to 100, the number that its own published measurements use.

pub mod args;
pub mod bad_days;
pub mod bare;
pub mod capacity;
pub mod commands;
pub mod etcd;
pub mod failover;
pub mod gateway;
pub mod gossip;
pub mod group;
mod history_builder;
pub mod http;
pub mod limits;
pub mod load;
pub mod longevity;
pub mod managers;
pub mod nodes;
pub mod process;
pub mod report;
pub mod run_dir;
pub mod scale;
pub mod soak;
pub mod statistics;
pub mod storage;
pub mod summary;
pub mod system_under_test;
pub mod traffic;
pub mod value;
