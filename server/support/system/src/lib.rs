//! File permissions, the open file limit and connection limits, shared by manager and node.

pub mod connection_limit;
pub mod open_files;
pub mod private_files;
