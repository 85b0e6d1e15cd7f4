//! Accepts HTTP and HTTPS connections and serves them on worker threads.

pub mod https;
pub mod listener;
pub mod workers;
