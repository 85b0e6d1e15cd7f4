//! Integration tests of the group through `GroupHandle`, with real files and sockets.
//!
//! All tests share one binary, because each additional binary would compile openraft's generic code again, which takes a minute.

mod callers;
mod clocks;
mod consistency;
mod crash;
mod damage;
mod disk;
mod divergence;
mod fixture_commands;
mod formats;
mod forming;
mod killed_group;
mod leader_watch;
mod log_size;
mod membership;
mod metrics;
mod migration;
mod offline;
mod relayed_streams;
mod released_statistics;
mod secrets;
mod support;
