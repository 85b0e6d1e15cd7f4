//! The `telemetry/*` namespaces: logs, metrics and traces.

pub mod access_format;
pub mod access_log;
pub mod log_pattern;
pub mod logging;
pub mod measure;
pub mod metrics;
pub mod metrics_page;
pub mod metrics_series;
pub mod opentelemetry;
pub mod process;
pub mod query_credentials;
pub mod syslog;
