//! The data layer: API requests to the managers, the event stream, and the signals that the pages read.

pub mod api;
pub mod browser;
pub mod code_editor;
pub mod draft_transfer;
pub mod drafts;
pub mod event_history;
pub mod failover;
mod fetch;
mod model;
pub mod navigation;
pub mod resource;
pub mod reviewed_state;
pub mod selection;
pub mod store;
pub mod stream;
