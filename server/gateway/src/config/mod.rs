//! A configuration as the gateway needs it, and the description of its format. `check` reads it from a document.

mod access_schemas;
mod builtin_routes;
pub mod client_ip;
mod duration;
pub mod feature_schemas;
pub mod jws_algorithm;
pub mod model;
pub mod node_members;
mod route_table;
pub mod schema;
mod serving_gateways;
mod suggest;
pub mod tls;
pub mod transport_config;
mod url_pattern;
mod zero_value;

pub use builtin_routes::{BuiltinHandler, builtin_routes};
pub use client_ip::ClientIpRules;
pub use duration::{GoDurationError, parse_duration, parse_nanoseconds};
pub use model::{
    AllowList, BackendConfig, BackendEncoding, CATCH_ALL, DnsDiscovery, EndpointConfig,
    ExtraConfig, GzipProfile, OutputEncoding, ServiceConfig,
};
pub use route_table::route_table;
pub use serving_gateways::{AffectedGateways, ServingGateways};
pub use suggest::did_you_mean;
pub use transport_config::{ClientTlsConfig, TransportConfig};
pub use url_pattern::{UrlPattern, UrlPatternPart, placeholder};
pub use zero_value::is_zero_value;
