//! Reports limits and filters by address in a document that does not say which proxies to trust.
//! Without that, a client chooses its own address, or all clients have their balancer's.

use krakend_document::ConfigLevel;
use serde_json::Value;

use super::client_limits::{client_limits, strategy};
use super::linter::{ConfigLinter, ConfigObject};
use super::protections::FindingScope;
use super::response_filters::namespace;
use crate::config::{ClientIpRules, is_zero_value};
use crate::features::qos::ratelimit::shared;
use crate::features::security::ip_filter;

const LIST_ADVICE: &str = r#"add "router": {"trusted_proxies": ["10.0.0.0/24"]}, with your balancers, to the service's "extra_config""#;
const NONE_ADVICE: &str = r#""router": {"forwarded_by_client_ip": false}"#;
const NODE_ADVICE: &str = "The node's setting trusted_proxies, which may be `none`, does the same";
const EVERYBODY_MESSAGE: &str = "trusted_proxies has a network with every address, so each client chooses its own; list only your balancers";

/// How much the document and the nodes say about proxies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProxyTrust {
    Unstated,
    /// The router's own headers are not read, which says nothing about a limit's `key`.
    NoHeaders,
    Listed,
    Everybody,
}

pub fn check(linter: &mut ConfigLinter, root: &ConfigObject<'_>, rules: &ClientIpRules) {
    // A list of the wrong type has its own finding, or is a variable that nodes fill in.
    let router = namespace(root, "router");
    let is_written = router.is_some_and(|(_, router)| !is_zero_value(&router["trusted_proxies"]));
    let trust = if rules.trusts_everybody() {
        ProxyTrust::Everybody
    } else if is_written || rules.has_trusted_proxies() || linter.gateways.all_name_proxies {
        ProxyTrust::Listed
    } else if rules.names_proxies() {
        ProxyTrust::NoHeaders
    } else {
        ProxyTrust::Unstated
    };
    check_owner(linter, root, ConfigLevel::Service, trust);
    for endpoint in root.objects("endpoints") {
        linter.with_scope(FindingScope::endpoint(&endpoint), |linter| {
            check_owner(linter, &endpoint, ConfigLevel::Endpoint, trust);
        });
    }
}

fn check_owner(
    linter: &mut ConfigLinter,
    owner: &ConfigObject<'_>,
    level: ConfigLevel,
    trust: ProxyTrust,
) {
    let [local, fleet_wide] = match level {
        ConfigLevel::Service => ["qos/ratelimit/service", shared::SERVICE_NAMESPACE],
        _ => ["qos/ratelimit/router", shared::ENDPOINT_NAMESPACE],
    };
    let local_pointer = namespace(owner, local).map(|(pointer, _)| pointer);
    for (pointer, options) in client_limits(owner, &[local, fleet_wide]) {
        // A local limit without a strategy limits no client, and has its own finding.
        let is_local = local_pointer.as_ref() == Some(&pointer);
        if is_local && strategy(options).is_empty() {
            continue;
        }
        if let Some(message) = limit_message(options, trust) {
            linter.warn_no_effect(format!("{pointer}/client_max_rate"), &message);
        }
    }
    if matches!(trust, ProxyTrust::Unstated | ProxyTrust::Everybody)
        && let Some((pointer, options)) = find_filter(owner, level)
        && options["trusted_proxies"].is_null()
    {
        let message = match trust {
            ProxyTrust::Everybody => EVERYBODY_MESSAGE.to_owned(),
            _ => format!(
                "behind a balancer this filter would see only the balancer's address; {LIST_ADVICE}, or {NONE_ADVICE} if clients connect directly. {NODE_ADVICE}"
            ),
        };
        linter.warn_no_effect(pointer, &message);
    }
}

fn limit_message(options: &Value, trust: ProxyTrust) -> Option<String> {
    const CAUSE: &str =
        "this limit goes by the client's address, and nothing says which proxies may name that";
    let key = options["key"].as_str().unwrap_or_default();
    // Proxies append to these or pass them on, so they retain what the client has sent.
    let names_address =
        ["x-forwarded-for", "forwarded", "x-real-ip"].contains(&key.to_lowercase().as_str());
    match strategy(options).as_str() {
        "header" if names_address => Some(format!(
            "a client can send {key} itself, and gets a new bucket with each value; use the strategy \"ip\" without a key"
        )),
        "ip" | "" if trust == ProxyTrust::Everybody => Some(EVERYBODY_MESSAGE.to_owned()),
        "ip" | "" if key.is_empty() && trust == ProxyTrust::Unstated => Some(format!(
            "{CAUSE}; {LIST_ADVICE}, or {NONE_ADVICE} if clients connect directly. {NODE_ADVICE}"
        )),
        "ip" if !key.is_empty() && trust != ProxyTrust::Listed => {
            Some(format!("{CAUSE} in {key}; {LIST_ADVICE}. {NODE_ADVICE}"))
        }
        _ => None,
    }
}

fn find_filter<'v>(owner: &ConfigObject<'v>, level: ConfigLevel) -> Option<(String, &'v Value)> {
    namespace(owner, ip_filter::NAMESPACE).or_else(|| {
        let (pointer, section) = namespace(owner, ip_filter::plugin_namespace(level)?)?;
        Some((pointer, ip_filter::in_plugin_section(section)?.options))
    })
}
