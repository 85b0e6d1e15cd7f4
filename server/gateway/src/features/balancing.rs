//! `krakend-node/balancing`: how a backend's hosts share its calls. `upstream/balancer` implements it.

use serde_json::Value;

use super::{Diagnostics, OptionReader, merged_options};
use crate::config::{BackendConfig, ServiceConfig};
use crate::upstream::balancer::BalancingStrategy;

pub const NAMESPACE: &str = "krakend-node/balancing";

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse(options, diagnostics);
}

pub fn for_backend(service: &ServiceConfig, backend: &BackendConfig) -> BalancingStrategy {
    match merged_options(NAMESPACE, service, backend) {
        Some(options) => parse(&options, &mut Diagnostics::default()),
        None => BalancingStrategy::default(),
    }
}

fn parse(options: &Value, diagnostics: &mut Diagnostics) -> BalancingStrategy {
    let mut options = OptionReader::strict(options, diagnostics);
    let expected = r#""adaptive" or "round-robin""#;
    let strategy = options.read_strictly("strategy", expected, |value| match value.as_str()? {
        "adaptive" => Some(BalancingStrategy::Adaptive),
        "round-robin" => Some(BalancingStrategy::RoundRobin),
        _ => None,
    });
    options.finish();
    strategy.unwrap_or_default()
}
