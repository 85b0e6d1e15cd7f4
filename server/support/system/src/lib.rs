//! File permissions, durability at a start, the open file limit and connection limits, shared by manager and node.

pub mod connection_limit;
pub mod open_files;
pub mod private_files;
mod sync_tree;

pub use sync_tree::sync_tree;
