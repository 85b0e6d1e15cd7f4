//! The `qos/*` namespaces: rate limits, the circuit breaker and the HTTP cache.

pub mod circuit_breaker;
pub mod http_cache;
pub mod ratelimit;
