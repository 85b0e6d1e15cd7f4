//! `krakend-node/ip-filter`: admits or rejects clients by their address.
//!
//! The options are those of KrakenD Enterprise's plugin `ip-filter`, whose sections work too.

use std::net::IpAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{HeaderName, Response, StatusCode};
use krakend_forwarded::{IpNet, parse_network};
use serde_json::Value;

use crate::config::ClientIpRules;
use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, ConfigLevel, Diagnostics, LayerBuildError, OptionReader};
use crate::monitoring::samples::RejectionReason;

pub const NAMESPACE: &str = "krakend-node/ip-filter";
const PLUGIN_NAME: &str = "ip-filter";

struct IpFilterOptions {
    /// Sorted, and without overlaps.
    networks: Vec<IpNet>,
    is_allow_list: bool,
    trusted_proxies: Option<Vec<IpNet>>,
    client_ip_headers: Option<Vec<HeaderName>>,
}

struct IpFilter {
    networks: Vec<IpNet>,
    is_allow_list: bool,
    client_ip: ClientIpRules,
    next: NextResponder,
}

/// The filter's options within a section for plugins.
pub struct PluginOptions<'v> {
    pub pointer: &'static str,
    pub options: &'v Value,
}

/// The namespace in which KrakenD Enterprise takes the filter at a level.
pub fn plugin_namespace(level: ConfigLevel) -> Option<&'static str> {
    match level {
        ConfigLevel::Service => Some("plugin/http-server"),
        ConfigLevel::Endpoint => Some("plugin/req-resp-modifier"),
        ConfigLevel::Backend | ConfigLevel::Agent => None,
    }
}

/// Returns the filter's options if it is the only plugin of a section, in the syntax of KrakenD 2 or 3.
pub fn in_plugin_section(section: &Value) -> Option<PluginOptions<'_>> {
    let only = |list| match Value::as_array(list).map(Vec::as_slice) {
        Some([only]) => Some(only),
        _ => None,
    };
    let pointer = match (section.get("name"), section.get("plugins")) {
        (Some(name), None) if only(name).unwrap_or(name) == PLUGIN_NAME => "/ip-filter",
        (None, Some(plugins)) if only(plugins)?["name"] == PLUGIN_NAME => "/plugins/0/config",
        _ => return None,
    };
    let options = section.pointer(pointer).unwrap_or(&Value::Null);
    Some(PluginOptions { pointer, options })
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    IpFilterOptions::parse(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let options = Diagnostics::require(|diagnostics| IpFilterOptions::parse(options, diagnostics))?;
    let router_rules = context.service.router.client_ip.for_access_check();
    Ok(Arc::new(IpFilter {
        networks: options.networks,
        is_allow_list: options.is_allow_list,
        client_ip: router_rules.with_overrides(options.trusted_proxies, options.client_ip_headers),
        next,
    }))
}

impl IpFilterOptions {
    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<Self> {
        const NETWORKS: &str = r#"a list of addresses and networks, such as ["10.0.0.0/8"]"#;
        let network = |text: &str| parse_network(text.trim());
        let mut reader = OptionReader::strict(options, diagnostics);
        reader.require("CIDR", NETWORKS, Some);
        let networks = reader.list("CIDR", NETWORKS, network);
        let is_allow_list = reader.read_strictly("allow", "true or false", Value::as_bool);
        let trusted_proxies = reader.list("trusted_proxies", NETWORKS, network);
        let client_ip_headers =
            reader.list("client_ip_headers", "a list of header names", |name| {
                name.parse().ok()
            });
        reader.finish_with_restricting(&["allow", "trusted_proxies", "client_ip_headers"]);
        let mut networks = IpNet::aggregate(&networks?);
        networks.sort_unstable_by_key(IpNet::network);
        Some(Self {
            networks,
            is_allow_list: is_allow_list.unwrap_or(false),
            trusted_proxies,
            client_ip_headers,
        })
    }
}

impl IpFilter {
    fn is_listed(&self, address: IpAddr) -> bool {
        let later = self
            .networks
            .partition_point(|network| network.network() <= address);
        self.networks[..later]
            .last()
            .is_some_and(|network| network.contains(&address))
    }
}

impl Responder for IpFilter {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let client = self
            .client_ip
            .resolve_strictly(&request.parts.headers, request.peer);
        if client.is_some_and(|client| self.is_listed(client) == self.is_allow_list) {
            return self.next.respond(request);
        }
        ready(RejectionReason::IpFilter.mark(render::empty(StatusCode::FORBIDDEN))).boxed()
    }
}
