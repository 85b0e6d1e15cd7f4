//! What comes from the managers: requests, the event stream, and the signals that the page reads.

pub mod api;
pub mod browser;
pub mod event_history;
pub mod failover;
mod fetch;
mod model;
pub mod navigation;
pub mod resource;
pub mod selection;
pub mod store;
pub mod stream;
