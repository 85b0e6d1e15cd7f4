//! The `validation/*` namespaces: CEL rules and JSON schemas.

pub mod cel;
pub mod json_schema;
