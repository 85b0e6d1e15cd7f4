//! The options of krakend-otel, with their defaults.

use std::time::Duration;

use opentelemetry_sdk::trace::Sampler;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::environment::{OtelEnvironment, Signal};
use crate::config::AffectedGateways;
use crate::config::TransportConfig;
use crate::features::Diagnostics;

const DEFAULT_PROMETHEUS_PORT: u16 = 9090;
const DEFAULT_COLLECTOR_PORT: u16 = 4317;
const DEFAULT_HTTP_ENDPOINT: &str = "http://localhost:4318";
const DEFAULT_REPORTING_PERIOD: Duration = Duration::from_secs(30);
/// The router's built-in paths, which are skipped by default. KrakenD compares them as whole paths, not as prefixes.
const DEFAULT_SKIP_PATHS: [&str; 4] = ["/__health", "/__debug/", "/__echo/", "/__stats/"];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct OtelOptions {
    pub service_name: String,
    pub service_version: String,
    pub deploy_env: String,
    pub exporters: ExporterOptions,
    pub layers: OtelLayerOptions,
    /// Whether backends also get the context of a trace that is not recorded. KrakenD lacks this.
    pub propagate_unsampled: bool,
    skip_paths: Vec<String>,
    metric_reporting_period: Option<f64>,
    trace_sample_rate: Option<f64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ExporterOptions {
    pub otlp: Vec<CollectorOptions>,
    pub prometheus: Vec<PrometheusOptions>,
}

/// The options of an OTLP collector.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct CollectorOptions {
    pub name: String,
    host: String,
    port: u16,
    pub use_http: bool,
    pub disable_metrics: bool,
    pub disable_traces: bool,
    custom_metric_reporting_period: f64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PrometheusOptions {
    name: String,
    host: String,
    port: u16,
    pub process_metrics: bool,
    pub disable_metrics: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct OtelLayerOptions {
    pub global: OtelStageOptions,
    pub proxy: OtelStageOptions,
    pub backend: OtelBackendOptions,
}

/// The options of an endpoint or backend. Each section that is present replaces the service's section entirely.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct OtelOverrides {
    pub global: Option<OtelStageOptions>,
    pub proxy: Option<OtelStageOptions>,
    pub backend: Option<OtelBackendOptions>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct OtelStageOptions {
    pub disable_metrics: bool,
    pub disable_traces: bool,
    pub disable_propagation: bool,
    pub report_headers: bool,
    pub skip_headers: Vec<String>,
    pub metrics_static_attributes: Vec<StaticAttribute>,
    pub traces_static_attributes: Vec<StaticAttribute>,
    pub semantic_convention: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct OtelBackendOptions {
    pub metrics: BackendTelemetrySelection,
    pub traces: BackendTelemetrySelection,
}

/// Selects a backend's metrics or traces. If the section is absent, every measurement is enabled; otherwise only those that it
/// sets.
#[derive(Clone, Debug, Deserialize)]
pub struct BackendTelemetrySelection {
    #[serde(default)]
    pub disable_stage: bool,
    #[serde(default)]
    pub round_trip: bool,
    #[serde(default)]
    pub read_payload: bool,
    #[serde(default)]
    pub detailed_connection: bool,
    #[serde(default)]
    pub static_attributes: Vec<StaticAttribute>,
    #[serde(default)]
    pub report_headers: bool,
    #[serde(default)]
    pub skip_headers: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct StaticAttribute {
    pub key: String,
    pub value: String,
}

impl Default for BackendTelemetrySelection {
    fn default() -> Self {
        BackendTelemetrySelection {
            disable_stage: false,
            round_trip: true,
            read_payload: true,
            detailed_connection: true,
            static_attributes: Vec::new(),
            report_headers: false,
            skip_headers: Vec::new(),
        }
    }
}

impl BackendTelemetrySelection {
    /// Whether HTTP requests to the backend are instrumented. As in KrakenD, either option enables that, but body reads need
    /// `read_payload`.
    pub fn instruments_requests(&self) -> bool {
        self.round_trip || self.read_payload
    }
}

impl OtelOptions {
    pub fn reporting_period(
        &self,
        collector: &CollectorOptions,
        default: Option<Duration>,
    ) -> Duration {
        let seconds = |seconds: f64| Duration::from_secs(seconds as u64);
        let custom = seconds(collector.custom_metric_reporting_period);
        let general = self
            .metric_reporting_period
            .map_or(default.unwrap_or(DEFAULT_REPORTING_PERIOD), seconds);
        // If neither period is positive, Go's periodic reader uses its default of 60 seconds.
        match (custom.is_zero(), general.is_zero()) {
            (false, _) => custom,
            (true, false) => general,
            (true, true) => Duration::from_secs(60),
        }
    }

    /// Without a rate between 0 and 1, every trace is sampled whatever the client has decided.
    pub fn sampler(&self) -> Option<Sampler> {
        let rate = self.trace_sample_rate?;
        if rate <= 0.0 || rate >= 1.0 {
            return Some(Sampler::AlwaysOn);
        }
        Some(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(
            rate,
        ))))
    }

    pub fn skips(&self, path: &str) -> bool {
        if self.skip_paths.is_empty() {
            DEFAULT_SKIP_PATHS.contains(&path)
        } else {
            self.skip_paths.iter().any(|skipped| skipped == path)
        }
    }
}

/// Where one signal is exported to.
pub struct CollectorTarget {
    pub url: String,
    pub uses_http: bool,
    pub transport: TransportConfig,
}

impl CollectorOptions {
    /// The variables apply only to a collector without a host and a port.
    pub fn target(&self, signal: Signal, environment: &OtelEnvironment) -> CollectorTarget {
        let path = if self.use_http { signal.path() } else { "" };
        let mut target = CollectorTarget {
            url: self.address() + path,
            uses_http: self.use_http,
            transport: TransportConfig::default(),
        };
        if !self.host.is_empty() || self.port != 0 {
            return target;
        }
        if !self.use_http && environment.uses_http(signal) {
            target.uses_http = true;
            target.url = format!("{DEFAULT_HTTP_ENDPOINT}{}", signal.path());
        }
        if let Some(url) = environment.endpoint(signal, target.uses_http) {
            target.url = url;
        }
        target.transport.tls = environment.tls(signal);
        target
    }

    /// Returns the collector's URL.
    pub fn address(&self) -> String {
        let port = if self.port == 0 {
            DEFAULT_COLLECTOR_PORT
        } else {
            self.port
        };
        let (scheme, host) = match self.host.split_once("://") {
            Some((scheme, host)) if scheme.eq_ignore_ascii_case("https") => ("https", host),
            Some((_, host)) => ("http", host),
            None => ("http", self.host.as_str()),
        };
        let host = if host.is_empty() { "localhost" } else { host };
        format!("{scheme}://{host}:{port}")
    }
}

impl PrometheusOptions {
    pub fn address(&self) -> String {
        let port = if self.port == 0 {
            DEFAULT_PROMETHEUS_PORT
        } else {
            self.port
        };
        format!("{}:{port}", self.host)
    }
}

/// Parses the service's options. Returns `None` if KrakenD would run without telemetry.
pub fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<OtelOptions> {
    let options: OtelOptions = decode(options, diagnostics)?;
    let exporters = &options.exporters;
    let collectors = exporters.otlp.iter().map(|it| &it.name);
    let mut names: Vec<_> = collectors
        .chain(exporters.prometheus.iter().map(|it| &it.name))
        .collect();
    names.sort_unstable();
    if let Some(duplicate) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        let message = format!(
            "two exporters are called {:?}, which turns off KrakenD's telemetry; give each a unique name",
            duplicate[0]
        );
        diagnostics.suspicious("/exporters", message);
        return None;
    }
    for (index, collector) in exporters.otlp.iter().enumerate() {
        let pointer = |name| format!("/exporters/otlp/{index}/{name}");
        if collector.address().parse::<http::Uri>().is_err() {
            let message = "host must be a name or an address, such as \"collector.example\"; this collector gets nothing";
            diagnostics.suspicious(pointer("host"), message);
        }
        if !collector.use_http && collector.host.starts_with("https://") {
            let message = "KrakenD speaks gRPC to collectors without TLS, whatever host says; set use_http to true";
            diagnostics.no_effect(AffectedGateways::Krakend, pointer("host"), message);
        } else if collector.port == 443 && !collector.host.starts_with("https://") {
            let message = "this collector gets its data and headers without TLS; write https:// in host, or omit host and port and set OTEL_EXPORTER_OTLP_ENDPOINT";
            diagnostics.suspicious(pointer("port"), message);
        }
    }
    if options.trace_sample_rate.is_some_and(|rate| rate <= 0.0) {
        let message = "KrakenD keeps every trace with a rate of 0; to keep none, set disable_traces in the exporters";
        diagnostics.suspicious("/trace_sample_rate", message);
    }
    Some(options)
}

/// Parses the overrides of an endpoint or backend. Invalid ones are ignored.
pub fn overrides(options: Option<&Value>) -> OtelOverrides {
    let overrides = options.and_then(|options| decode(options, &mut Diagnostics::default()));
    overrides.unwrap_or_default()
}

pub fn decode<T: DeserializeOwned>(options: &Value, diagnostics: &mut Diagnostics) -> Option<T> {
    match serde_json::from_value(normalize(options)) {
        Ok(options) => Some(options),
        Err(error) => {
            let message =
                format!("KrakenD cannot read these options, and turns telemetry off: {error}");
            diagnostics.suspicious("", message);
            None
        }
    }
}

/// Normalizes JSON to match Go's decoding: names are case-insensitive, `null` means absent, and integers may be written like
/// `1.0`.
fn normalize(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let members = members.iter().filter(|(_, value)| !value.is_null());
            let members =
                members.map(|(name, value)| (name.to_ascii_lowercase(), normalize(value)));
            Value::Object(members.collect::<Map<_, _>>())
        }
        Value::Array(items) => Value::Array(items.iter().map(normalize).collect()),
        Value::Number(number) => match number.as_f64() {
            Some(whole) if whole.fract() == 0.0 && whole.abs() < 1e15 => Value::from(whole as i64),
            _ => value.clone(),
        },
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn options(options: Value) -> OtelOptions {
        let mut diagnostics = Diagnostics::default();
        parse(&options, &mut diagnostics).unwrap_or_else(|| panic!("{diagnostics:?}"))
    }

    #[test]
    fn backends_are_fully_instrumented_by_default() {
        let all = options(json!({}));
        assert!(all.layers.backend.traces.detailed_connection);
        let some = json!({"layers": {"backend": {"metrics": {"read_payload": true}}}});
        let some = options(some).layers.backend;
        assert!(some.metrics.instruments_requests() && !some.metrics.detailed_connection);
        assert!(some.traces.detailed_connection);
    }

    #[test]
    fn collector_addresses_match_those_of_krakend() {
        for (collector, address) in [
            (json!({}), "http://localhost:4317"),
            (
                json!({"Host": "c", "port": 4318.0, "name": null}),
                "http://c:4318",
            ),
            (
                json!({"host": "https://c", "use_http": true}),
                "https://c:4317",
            ),
            (json!({"host": "https://c"}), "https://c:4317"),
        ] {
            let all = options(json!({"exporters": {"otlp": [collector]}}));
            assert_eq!(all.exporters.otlp[0].address(), address);
        }
    }

    #[test]
    fn metrics_go_out_in_the_collectors_own_period_or_the_services() {
        let all = options(json!({"metric_reporting_period": 5, "exporters": {"otlp": [
            {"name": "a"}, {"name": "b", "custom_metric_reporting_period": 2}]}}));
        let periods = all
            .exporters
            .otlp
            .iter()
            .map(|it| all.reporting_period(it, None).as_secs());
        assert_eq!(periods.collect::<Vec<_>>(), [5, 2]);
    }

    #[test]
    fn options_with_which_krakend_has_no_telemetry_are_named() {
        for options in [
            json!({"exporters": {"otlp": [{"name": "a"}], "prometheus": [{"name": "a"}]}}),
            json!({"exporters": {"otlp": [{"name": "a", "port": "4317"}]}}),
        ] {
            let mut diagnostics = Diagnostics::default();
            assert!(parse(&options, &mut diagnostics).is_none(), "{options}");
            assert_eq!(diagnostics.entries.len(), 1, "{options}");
        }
    }
}
