//! Sets up the node's logging, in the format `NODE 2017/02/13 - 18:18:23.290 ▶ INFO message`.

pub use krakend_log::LogFormat;
use krakend_log::LoggerOptions;

const NODE: LoggerOptions = LoggerOptions {
    prefix: "NODE",
    name: "krakend-node",
    directives,
    is_queued: true,
};

/// Silences OpenTelemetry's logs, because the gateway reports a failing collector itself, once for each outage.
fn directives(level: &str) -> String {
    format!("{level},opentelemetry=off")
}

/// Sends logs to standard error. `level` is a level or a list of `target=level`.
pub fn init(format: LogFormat, level: &str) {
    krakend_log::init(NODE, format, level);
}
