//! The `modifier/*` namespaces: scripts and rules that change requests and responses.

pub mod lua;
pub mod martian;
pub mod response_headers;
