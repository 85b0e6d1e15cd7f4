//! The `backend/*` namespaces: GraphQL, error handling and HTTP client options.

pub mod graphql;
pub mod http;
pub mod http_client;
