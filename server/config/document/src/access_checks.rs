//! Finds the settings that decide who may call, as opposed to those that limit what anybody may do.

use krakend_forwarded::{IpNet, parse_network};
use serde_json::Value;

use crate::protection::{is_in_effect, is_on, listed_fields, requires_client_certificate};
use crate::{NamespaceEffect, namespaces_of};

const IP_FILTER: &str = "krakend-node/ip-filter";

/// Whether a namespace of an endpoint admits only certain callers.
pub fn is_access_check(name: &str, options: &Value) -> bool {
    match name {
        // It tells bots from browsers, and not one client from another.
        "security/bot-detector" => false,
        // It only adjusts the checks beside it.
        "krakend-node/auth" => false,
        // A list of denied addresses admits everybody else.
        IP_FILTER => is_on(options, "allow") && !lists_every_address(options),
        _ => NamespaceEffect::of(name) == NamespaceEffect::Access && is_in_effect(name, options),
    }
}

/// The checks that every request passes. The service's keys and passwords are not among them,
/// because only the endpoints that ask for those check them.
pub fn service_access_checks(service: &Value) -> Vec<&'static str> {
    let mut checks = Vec::new();
    if requires_client_certificate(service) {
        checks.push("mutual TLS");
    }
    let filter = namespaces_of(service).get(IP_FILTER).copied();
    if filter.is_some_and(|options| is_access_check(IP_FILTER, options)) {
        checks.push(IP_FILTER);
    }
    checks
}

/// Whether the networks together have all of IPv4 or all of IPv6.
fn lists_every_address(filter: &Value) -> bool {
    let listed = listed_fields(filter, "CIDR").into_iter();
    let networks = Vec::from_iter(listed.filter_map(|text| parse_network(text.trim())));
    let merged = IpNet::aggregate(&networks);
    merged.iter().any(|network| network.prefix_len() == 0)
}
