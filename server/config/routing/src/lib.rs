//! Route matching, as KrakenD's router (gin) does it and with our wildcards.
//!
//! A [`Router`] finds the route of one request, in both gateways. A [`RoutePattern`] stands for all
//! requests of a route, for the diff, teams and imports. [`RouteRegistry`] and [`dead_ends`] find
//! the sets of routes that KrakenD refuses or serves wrongly.

mod conflicts;
mod dead_ends;
pub mod escape;
mod path_tree;
mod pattern;
mod pattern_index;
mod route_builder;
mod router;
mod syntax;
mod wildcards;

pub use conflicts::{RouteConflict, RouteRegistry};
pub use dead_ends::{DeadEnd, dead_ends};
pub use pattern::{RoutePattern, has_placeholder, without_parameter_names};
pub use pattern_index::RouteIndex;
pub use route_builder::{BuiltRoute, RouteBuilder};
pub use router::{RouteEntry, RouteLookup, Router, RoutingOptions};
pub use syntax::{braced_name, is_name_char, parameters, route_of_path, to_gin_path};
pub use wildcards::{REST_PARAM, WildcardMatch, has_dot_segment};

/// The path of the endpoint that takes every request that no other one matches.
pub const CATCH_ALL: &str = "/__catchall";

/// The methods that an endpoint can have. KrakenD skips endpoints with others.
pub const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

/// Identifies an endpoint by its path and method.
pub type EndpointKey = (String, String);

/// The path parameters by name, and the values that a gateway adds to them, such as `JWT.sub`.
pub type PathParams = Vec<(String, String)>;
