//! Parses the top level of a document, which configures the service.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use krakend_document::{ConfigLevel, SyntaxVersion, service_access_checks};
use serde_json::Value;

use super::coerce::coerce_integer;
use super::linter::{ConfigLinter, ConfigObject};
use super::protections::FindingScope;
use super::routes::{RouteConflictDetector, clean_routes};
use super::unfilled::variable_in;
use super::{backend, endpoint, exposed_routes, extra, tls_keys, transport};
use crate::config::model::{EndpointConfig, RouterOptions, ServiceConfig};
use crate::config::schema::SERVICE;
use crate::config::tls::server_settings::TlsSettings;
use crate::config::{node_members, parse_duration, route_table};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_DNS_CACHE_TTL: Duration = Duration::from_secs(30);
/// KrakenD ignores a shorter `dns_cache_ttl`.
const MIN_DNS_CACHE_TTL: Duration = Duration::from_secs(1);
const DEFAULT_PORT: u16 = 8080;

/// The service-level settings that endpoints and backends inherit.
pub struct ServiceDefaults {
    pub timeout: Duration,
    pub cache_ttl: Duration,
    pub output_encoding: Option<String>,
    pub hosts: Vec<String>,
    /// How long the results of DNS service discovery are cached.
    pub dns_cache_ttl: Duration,
    /// Whether parameters may appear inside a segment (`disable_rest`).
    pub parameters_anywhere: bool,
    /// Whether the service admits only certain callers, at all of its endpoints.
    pub is_restricted: bool,
}

/// Parses the service. Returns `None` if the document is not an object, in which case `linter` holds the errors.
pub fn read(linter: &mut ConfigLinter, value: &Value) -> Option<ServiceConfig> {
    let root = ConfigObject::new(value, String::new())?;
    linter.has_mtls = tls_keys::has_mtls(&root);
    linter.check_keys(&root, &SERVICE);
    tls_keys::check_sections(linter, &root);
    let is_secure = check_tls(linter, &root);
    let (mut router, extra) = extra::read_service(linter, &root);
    router.client_ip = router.client_ip.with_node_setting(root.map);
    router.has_debug = root.boolean("debug_endpoint");
    router.has_echo = root.boolean("echo_endpoint");
    let inherited = ServiceDefaults {
        timeout: linter.duration(&root, "timeout").unwrap_or(DEFAULT_TIMEOUT),
        cache_ttl: linter.duration(&root, "cache_ttl").unwrap_or_default(),
        output_encoding: root.non_empty_string("output_encoding"),
        hosts: backend::read_hosts(linter, &root),
        dns_cache_ttl: dns_cache_ttl(&root).unwrap_or(DEFAULT_DNS_CACHE_TTL),
        parameters_anywhere: root.boolean("disable_rest"),
        is_restricted: !service_access_checks(value).is_empty()
            || super::access_checks::is_restricted(&extra, ConfigLevel::Service),
    };
    let (endpoints, pointers) = read_endpoints(linter, &root, &inherited, &router);
    for agent in root.objects("async_agent") {
        for backend in agent.objects("backend") {
            if !backend.boolean("disable_host_sanitize") {
                backend::read_hosts(linter, &backend);
            }
        }
    }
    let config = ServiceConfig {
        syntax: linter.syntax,
        name: root.string("name").unwrap_or_default(),
        port: read_port(linter, &root),
        listen_ip: read_listen_ip(linter, &root),
        read_header_timeout: linter.duration(&root, "read_header_timeout"),
        write_timeout: (linter.duration(&root, "write_timeout")).filter(|it| !it.is_zero()),
        max_shutdown_wait: linter.duration(&root, "max_shutdown_wait_time"),
        is_secure,
        transport: transport::read(linter, &root),
        router,
        extra,
        endpoints,
        unsupported: Vec::new(),
    };
    check_route_table(linter, &config);
    super::client_addresses::check(linter, &root, &config.router.client_ip);
    super::client_limits::check_service(linter, &root, &config);
    super::access_checks::check_service(linter, &root, &config);
    exposed_routes::check_other_methods(linter, &config, &pointers);
    Some(config)
}

pub fn dns_cache_ttl(root: &ConfigObject<'_>) -> Option<Duration> {
    let ttl = parse_duration(&root.string("dns_cache_ttl")?).ok();
    ttl.filter(|ttl| *ttl >= MIN_DNS_CACHE_TTL)
}

/// Checks the `version` of the uncoerced document. Returns false if it is an unsupported number, in which case no other finding
/// is worth reporting.
pub fn check_version(linter: &mut ConfigLinter, value: &Value) -> bool {
    let Some(map) = value.as_object() else {
        return true;
    };
    let member = map
        .iter()
        .find(|(name, value)| name.eq_ignore_ascii_case("version") && !value.is_null());
    let Some((_, version)) = member else {
        let message =
            "the document has no \"version\"; add \"version\": 3 for KrakenD 2, or 4 for KrakenD 3";
        linter.error("missing-version", String::new(), message);
        return true;
    };
    let number = coerce_integer(version);
    if let Some(syntax) = number.and_then(SyntaxVersion::from_number) {
        linter.syntax = syntax;
        return true;
    }
    let message = match number {
        None => return true,
        Some(old @ 1..=2) => format!(
            "this is a version {old} configuration, for KrakenD 1; KrakenD's migration tool rewrites it for version 3: https://www.krakend.io/docs/configuration/migrating/"
        ),
        Some(other) => format!(
            "version {other} is not supported; write \"version\": 3 for KrakenD 2, or 4 for KrakenD 3"
        ),
    };
    linter.error("unsupported-version", "/version".to_owned(), message);
    false
}

/// Returns whether clients connect over TLS. Only the settings are validated, because the files are on the nodes.
fn check_tls(linter: &mut ConfigLinter, root: &ConfigObject<'_>) -> bool {
    match TlsSettings::read(root.map) {
        Ok(None) => false,
        Ok(Some(settings)) => {
            for warning in settings.warnings {
                linter.warn("tls", root.pointer_to("tls"), warning);
            }
            true
        }
        Err(error) => {
            linter.error("bad-tls", root.pointer_to("tls"), error.to_string());
            true
        }
    }
}

fn read_port(linter: &mut ConfigLinter, root: &ConfigObject<'_>) -> u16 {
    match root.integer("port") {
        None | Some(0) => DEFAULT_PORT,
        Some(port) => u16::try_from(port).unwrap_or_else(|_| {
            let message = format!("port {port} is out of range; choose one from 1 to 65535");
            linter.error("bad-port", root.pointer_to("port"), message);
            DEFAULT_PORT
        }),
    }
}

fn read_listen_ip(linter: &mut ConfigLinter, root: &ConfigObject<'_>) -> Option<IpAddr> {
    let text = root.non_empty_string("listen_ip")?;
    match text.parse() {
        Ok(ip) => Some(ip),
        Err(_) => {
            let message = match variable_in(&text) {
                Some(variable) => format!("listen_ip is {}", variable.message()),
                None => format!(
                    "listen_ip {text:?} is not an IP address; use a value like \"0.0.0.0\" or \"::\""
                ),
            };
            linter.error("bad-listen-ip", root.pointer_to("listen_ip"), message);
            None
        }
    }
}

/// The endpoints, and the JSON pointers of their paths.
fn read_endpoints(
    linter: &mut ConfigLinter,
    root: &ConfigObject<'_>,
    inherited: &ServiceDefaults,
    router: &RouterOptions,
) -> (Vec<EndpointConfig>, Vec<String>) {
    let health_path = router.health_path.as_deref();
    let mut conflicts =
        RouteConflictDetector::new(inherited.parameters_anywhere, router.auto_options);
    let mut endpoints = Vec::with_capacity(root.array("endpoints").len());
    let mut pointers = Vec::with_capacity(endpoints.capacity());
    let closed = root.array(node_members::CLOSED_ENDPOINTS).iter();
    let closed: HashSet<_> = closed.map(|index| format!("/endpoints/{index}")).collect();
    for object in root.objects("endpoints") {
        let read = |linter: &mut ConfigLinter| endpoint::read(linter, &object, inherited);
        let Some(mut endpoint) = linter.with_scope(FindingScope::endpoint(&object), read) else {
            continue;
        };
        endpoint.is_closed = closed.contains(&object.pointer);
        if endpoint.method == "GET" && health_path == Some(&endpoint.endpoint) {
            let message = format!(
                "{} is the health endpoint; choose another path, or move health_path",
                endpoint.endpoint
            );
            linter.error("reserved-path", object.nearest_pointer("endpoint"), message);
        }
        conflicts.add(linter, &object, &endpoint);
        endpoints.push(endpoint);
        pointers.push(object.nearest_pointer("endpoint"));
    }
    clean_routes(&mut endpoints, &conflicts);
    (endpoints, pointers)
}

/// Reports endpoints that gin can distinguish but the engine's route table cannot.
fn check_route_table(linter: &mut ConfigLinter, config: &ServiceConfig) {
    if linter.is_lenient() || linter.findings.has_errors() {
        return;
    }
    if let Err(endpoint) = route_table(config).check_complete() {
        let message = format!(
            "the embedded gateway cannot tell {endpoint} from another route; change its path"
        );
        linter.error("duplicate-endpoint", "/endpoints".to_owned(), message);
    }
}
