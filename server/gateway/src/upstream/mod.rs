//! The way to a backend: its names, connections and HTTP requests.

pub mod client;
pub mod dns;
