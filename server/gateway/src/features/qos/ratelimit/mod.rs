//! The `qos/ratelimit/*` namespaces, and the token bucket that they share.

mod bucket;
pub mod proxy;
pub mod router;
pub mod service;
pub mod shared;
pub mod tiered;
