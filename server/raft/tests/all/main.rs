//! The group as its users see it: through `GroupHandle`, with real files and sockets.
//!
//! One program for all of it: each further one would compile openraft's generic code once more, which takes a minute.

mod clocks;
mod consistency;
mod crash;
mod damage;
mod disk;
mod divergence;
mod fixture_commands;
mod formats;
mod forming;
mod leader_watch;
mod membership;
mod metrics;
mod offline;
mod secrets;
mod support;
