//! The extra listeners that a configuration opens besides the gateway's main port.
//!
//! Two KrakenD processes run side by side during a switch, so each gets spare ports, and the node listens on the configured
//! addresses.

use std::fmt;
use std::time::Duration;

use krakend_document::namespace_mut;
use serde_json::{Map, Value, json};
use tokio::net::TcpListener;

/// The default listen address of `telemetry/metrics`.
const DEFAULT_METRICS_ADDRESS: &str = ":8090";
/// The default port of an OpenTelemetry exporter for Prometheus.
const DEFAULT_EXPORTER_PORT: u16 = 9090;

pub(super) const METRICS: &str = "telemetry/metrics";
pub(super) const OPEN_TELEMETRY: &str = "telemetry/opentelemetry";
const OPEN_CENSUS: &str = "telemetry/opencensus";
const REVOKER: &str = "auth/revoker";

/// A listener for metrics or token revocation, with the address written in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExtraListener {
    /// The `extra_config` namespace that opens the listener.
    pub(crate) namespace: &'static str,
    /// The host to bind, or empty for all addresses.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The maximum time for which a token stays revoked. It is zero for all namespaces except `auth/revoker`.
    pub(crate) revocation_ttl: Duration,
}

impl ExtraListener {
    pub(crate) fn address(&self) -> (String, u16) {
        (self.host.clone(), self.port)
    }

    pub(crate) fn is_revoker(&self) -> bool {
        self.namespace == REVOKER
    }

    /// Binds the listener. As in Go, an empty host means all addresses, both IPv4 and IPv6 where available.
    pub(crate) async fn bind(&self) -> std::io::Result<TcpListener> {
        if matches!(self.host.as_str(), "" | "0.0.0.0") {
            let wildcard = (krakend_gossip::wildcard_address(), self.port).into();
            return TcpListener::bind(krakend_gateway::dual_stack(wildcard)).await;
        }
        TcpListener::bind((self.host.as_str(), self.port)).await
    }
}

impl fmt::Display for ExtraListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} for {}", self.host, self.port, self.namespace)
    }
}

/// Moves each listener in a configuration's `extra_config` to the loopback port that `assign_port` returns. A listener on port 0,
/// or with an address that KrakenD cannot parse either, is left unchanged.
pub(super) fn redirect(
    extra: &mut Map<String, Value>,
    mut assign_port: impl FnMut(ExtraListener) -> u16,
) {
    if let Some(section) = namespace_mut(extra, METRICS) {
        redirect_metrics(section, &mut assign_port);
    }
    if let Some(section) = namespace_mut(extra, OPEN_TELEMETRY) {
        let exporters = member(section, "exporters").and_then(Value::as_object_mut);
        let prometheus = exporters.and_then(|it| member(it, "prometheus"));
        let prometheus = prometheus.and_then(Value::as_array_mut);
        for exporter in prometheus
            .into_iter()
            .flatten()
            .filter_map(Value::as_object_mut)
        {
            let host = text(exporter, "host").unwrap_or_default();
            let port = port(exporter).unwrap_or(DEFAULT_EXPORTER_PORT);
            let port = assign_port(listener(OPEN_TELEMETRY, host, port));
            set(exporter, "host", json!("127.0.0.1"));
            set(exporter, "port", json!(port));
        }
    }
    if let Some(section) = namespace_mut(extra, OPEN_CENSUS) {
        let exporters = member(section, "exporters").and_then(Value::as_object_mut);
        let prometheus = exporters.and_then(|it| member(it, "prometheus"));
        if let Some(exporter) = prometheus.and_then(Value::as_object_mut) {
            redirect_port(exporter, OPEN_CENSUS, &mut assign_port);
        }
    }
    if let Some(section) = namespace_mut(extra, REVOKER) {
        let seconds = member(section, "ttl").and_then(|ttl| ttl.as_u64());
        // KrakenD's Bloom filter has three rotating parts, and discards one after each TTL.
        let revocation_ttl = Duration::from_secs(seconds.unwrap_or(0).saturating_mul(3));
        redirect_port(section, REVOKER, &mut |listener| {
            assign_port(ExtraListener {
                revocation_ttl,
                ..listener
            })
        });
    }
}

fn redirect_metrics(
    section: &mut Map<String, Value>,
    assign_port: &mut impl FnMut(ExtraListener) -> u16,
) {
    if section.get("endpoint_disabled") == Some(&json!(true)) {
        return;
    }
    let address = section.get("listen_address").and_then(Value::as_str);
    let (host, port) = match address.unwrap_or(DEFAULT_METRICS_ADDRESS).rsplit_once(':') {
        Some((host, port)) => (host.trim_matches(['[', ']']).to_owned(), port.parse()),
        None => return,
    };
    if let Some(port) = port.ok().filter(|port| *port > 0) {
        let port = assign_port(listener(METRICS, host, port));
        section.insert("listen_address".into(), json!(format!("127.0.0.1:{port}")));
    }
}

/// Changes only the port, for a component that always listens on all addresses.
fn redirect_port(
    section: &mut Map<String, Value>,
    namespace: &'static str,
    assign_port: &mut impl FnMut(ExtraListener) -> u16,
) {
    if let Some(port) = port(section) {
        let port = assign_port(listener(namespace, String::new(), port));
        set(section, "port", json!(port));
    }
}

fn listener(namespace: &'static str, host: String, port: u16) -> ExtraListener {
    ExtraListener {
        namespace,
        host,
        port,
        revocation_ttl: Duration::ZERO,
    }
}

/// Looks up an object member case-insensitively, as Go's JSON decoder does.
fn member<'a>(section: &'a mut Map<String, Value>, name: &str) -> Option<&'a mut Value> {
    let mut members = section.iter_mut();
    members.find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
}

fn set(section: &mut Map<String, Value>, name: &str, value: Value) {
    match member(section, name) {
        Some(slot) => *slot = value,
        None => drop(section.insert(name.to_owned(), value)),
    }
}

fn text(section: &mut Map<String, Value>, name: &str) -> Option<String> {
    member(section, name)?.as_str().map(str::to_owned)
}

fn port(section: &mut Map<String, Value>) -> Option<u16> {
    let port = member(section, "port")?.as_u64()?;
    u16::try_from(port).ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redirected(extra: Value) -> (Vec<(&'static str, String, u16)>, Value) {
        let Value::Object(mut extra) = extra else {
            panic!("{extra}")
        };
        let mut listeners = Vec::new();
        redirect(&mut extra, |listener| {
            listeners.push((listener.namespace, listener.host, listener.port));
            4000 + listeners.len() as u16
        });
        (listeners, Value::Object(extra))
    }

    #[test]
    fn every_listener_moves_whatever_its_namespace_is_called() {
        let (listeners, extra) = redirected(json!({
            "telemetry/metrics": {},
            "github_com/devopsfaith/krakend-opencensus": {"exporters": {"prometheus": {"port": 9091}}},
            "telemetry/opentelemetry": {"exporters": {"prometheus": [
                {"name": "a"}, {"name": "b", "host": "10.0.0.1", "Port": 9095}]}},
            "auth/revoker": {"N": 10, "Port": 1234},
        }));
        assert_eq!(
            listeners,
            [
                (METRICS, String::new(), 8090),
                (OPEN_TELEMETRY, String::new(), 9090),
                (OPEN_TELEMETRY, "10.0.0.1".into(), 9095),
                (OPEN_CENSUS, String::new(), 9091),
                (REVOKER, String::new(), 1234),
            ]
        );
        assert_eq!(
            extra["telemetry/metrics"]["listen_address"],
            "127.0.0.1:4001"
        );
        let exporters = &extra["telemetry/opentelemetry"]["exporters"]["prometheus"];
        assert_eq!(
            exporters[1],
            json!({"name": "b", "host": "127.0.0.1", "Port": 4003})
        );
        assert_eq!(extra["auth/revoker"], json!({"N": 10, "Port": 4005}));
    }

    #[test]
    fn what_opens_no_known_port_is_left_alone() {
        let extra = json!({
            "telemetry/metrics": {"endpoint_disabled": true},
            "github_com/devopsfaith/krakend-metrics": {"listen_address": "8090"},
            "telemetry/opencensus": {"exporters": {"zipkin": {"port": 1}, "prometheus": null}},
            "auth/revoker": {"port": "1234"},
            "telemetry/opentelemetry": "x",
        });
        assert_eq!(redirected(extra.clone()), (vec![], extra));
    }
}
