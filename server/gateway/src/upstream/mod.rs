//! The way to a backend: whether a request is admitted, which host gets it, and the connection to that host.

pub mod admission;
pub mod balancer;
pub mod call_limit;
pub mod client;
mod discovery;
pub mod dns;
pub mod failover;
mod host_call;
mod host_health;
pub mod host_record;
pub mod hosts;
pub mod response_time;
pub mod retry;
pub mod targets;
