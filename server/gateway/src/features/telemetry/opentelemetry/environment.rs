//! The standard `OTEL_*` variables. An option in the configuration wins over its variable.
//!
//! The exporter's library reads those for headers and compression itself, and the SDK those for the
//! limits of a span.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::propagation::{TextMapCompositePropagator, TextMapPropagator};
use opentelemetry_propagator_b3::{B3Encoding, Propagator as B3Propagator};
use opentelemetry_sdk::propagation::BaggagePropagator;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;

use super::trace_context::TraceContextPropagator;
use crate::config::ClientTlsConfig;
use crate::config::tls::TlsProtocols;
use crate::features::PrefixedLog;

pub struct OtelEnvironment {
    variables: HashMap<String, String>,
    log: PrefixedLog,
}

/// A kind of telemetry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Metrics,
    Traces,
}

impl Signal {
    fn name_in_variables(self) -> &'static str {
        match self {
            Self::Metrics => "METRICS",
            Self::Traces => "TRACES",
        }
    }

    /// The path of OTLP over HTTP.
    pub fn path(self) -> &'static str {
        match self {
            Self::Metrics => "/v1/metrics",
            Self::Traces => "/v1/traces",
        }
    }
}

impl OtelEnvironment {
    pub fn of_process(log: PrefixedLog) -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::new(variables, log)
    }

    fn new(variables: impl Iterator<Item = (String, String)>, log: PrefixedLog) -> Self {
        let variables = variables.filter(|(name, _)| name.starts_with("OTEL_"));
        Self {
            variables: variables.collect(),
            log,
        }
    }

    /// An empty variable counts as unset.
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.variables.get(name)?.trim();
        Some(value).filter(|value| !value.is_empty())
    }

    fn is(&self, name: &str, expected: &str) -> bool {
        self.get(name)
            .is_some_and(|value| value.eq_ignore_ascii_case(expected))
    }

    /// Logs a value that `parse` rejects.
    fn parse<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.get(name)?;
        let value = parse(text);
        if value.is_none() {
            self.log
                .warning(format_args!("{name}={text} is ignored; use {expected}"));
        }
        value
    }

    pub fn positive_number(&self, name: &str) -> Option<usize> {
        self.parse(name, "a whole number above 0", |text| {
            let number: u32 = text.parse().ok()?;
            Some(number as usize).filter(|number| *number > 0)
        })
    }

    pub fn milliseconds(&self, name: &str) -> Option<Duration> {
        Some(Duration::from_millis(self.positive_number(name)? as u64))
    }

    pub fn is_disabled(&self) -> bool {
        self.is("OTEL_SDK_DISABLED", "true")
    }

    /// Whether collectors get this signal.
    pub fn exports(&self, signal: Signal) -> bool {
        !self.is(
            &format!("OTEL_{}_EXPORTER", signal.name_in_variables()),
            "none",
        )
    }

    pub fn service_name(&self) -> Option<&str> {
        self.get("OTEL_SERVICE_NAME")
    }

    pub fn resource_attributes(&self) -> Vec<KeyValue> {
        let list = self.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
        let decode = |text: &str| {
            percent_decode_str(text.trim())
                .decode_utf8_lossy()
                .into_owned()
        };
        pairs
            .map(|(key, value)| KeyValue::new(decode(key), decode(value)))
            .collect()
    }

    pub fn propagator(&self) -> TextMapCompositePropagator {
        let names = self
            .get("OTEL_PROPAGATORS")
            .unwrap_or("tracecontext,baggage");
        let mut propagators: Vec<Box<dyn TextMapPropagator + Send + Sync>> = Vec::new();
        for name in names.to_lowercase().split(',').map(str::trim) {
            match name {
                "tracecontext" => propagators.push(Box::new(TraceContextPropagator)),
                "baggage" => propagators.push(Box::new(BaggagePropagator::new())),
                "b3" => propagators.push(Box::new(B3Propagator::with_encoding(B3Encoding::SingleHeader))),
                "b3multi" => propagators.push(Box::new(B3Propagator::with_encoding(B3Encoding::MultipleHeader))),
                "none" | "" => {}
                _ => self.log.warning(format_args!(
                    "{name:?} in OTEL_PROPAGATORS is ignored; use tracecontext, baggage, b3, b3multi or none"
                )),
            }
        }
        TextMapCompositePropagator::new(propagators)
    }

    pub fn sampler(&self) -> Option<Sampler> {
        let expected =
            "always_on, always_off or traceidratio, each also with the prefix parentbased_";
        self.parse("OTEL_TRACES_SAMPLER", expected, |name| {
            let name = name.to_lowercase();
            let root_name = name.strip_prefix("parentbased_");
            let root = match root_name.unwrap_or(&name) {
                "always_on" => Sampler::AlwaysOn,
                "always_off" => Sampler::AlwaysOff,
                "traceidratio" => Sampler::TraceIdRatioBased(self.sample_ratio().unwrap_or(1.0)),
                _ => return None,
            };
            Some(match root_name {
                Some(_) => Sampler::ParentBased(Box::new(root)),
                None => root,
            })
        })
    }

    fn sample_ratio(&self) -> Option<f64> {
        self.parse("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", |text| {
            text.parse()
                .ok()
                .filter(|ratio| (0.0..=1.0).contains(ratio))
        })
    }

    fn exporter_variable(&self, signal: Signal, setting: &str) -> String {
        let specific = format!(
            "OTEL_EXPORTER_OTLP_{}_{setting}",
            signal.name_in_variables()
        );
        match self.get(&specific) {
            Some(_) => specific,
            None => format!("OTEL_EXPORTER_OTLP_{setting}"),
        }
    }

    pub fn uses_http(&self, signal: Signal) -> bool {
        let name = self.exporter_variable(signal, "PROTOCOL");
        let uses_http = self.parse(&name, "grpc or http/protobuf", |protocol| {
            match protocol.to_lowercase().as_str() {
                "grpc" => Some(false),
                "http/protobuf" => Some(true),
                _ => None,
            }
        });
        uses_http.unwrap_or(false)
    }

    /// Over HTTP the signal's path is appended to the common endpoint, but not to the signal's own.
    pub fn endpoint(&self, signal: Signal, uses_http: bool) -> Option<String> {
        let name = self.exporter_variable(signal, "ENDPOINT");
        let url = self.with_scheme(signal, self.get(&name)?);
        if uses_http && name == "OTEL_EXPORTER_OTLP_ENDPOINT" {
            return Some(format!("{}{}", url.trim_end_matches('/'), signal.path()));
        }
        Some(url)
    }

    /// An endpoint gets TLS unless its scheme or the variable `INSECURE` says otherwise.
    fn with_scheme(&self, signal: Signal, endpoint: &str) -> String {
        let (scheme, rest) = endpoint.split_once("://").unwrap_or(("", endpoint));
        let scheme = scheme.to_lowercase();
        if matches!(scheme.as_str(), "http" | "https" | "unix") {
            return format!("{scheme}://{rest}");
        }
        let address = rest.trim_start_matches('/');
        if self.is(&self.exporter_variable(signal, "INSECURE"), "true") {
            return format!("http://{address}");
        }
        format!("https://{address}")
    }

    /// Returns `None` if no variable names a certificate. A named authority replaces the system's.
    pub fn tls(&self, signal: Signal) -> Option<ClientTlsConfig> {
        let file = |setting| {
            let name = self.exporter_variable(signal, setting);
            self.get(&name).map(PathBuf::from)
        };
        let authority = file("CERTIFICATE");
        let identity = file("CLIENT_CERTIFICATE").zip(file("CLIENT_KEY"));
        if authority.is_none() && identity.is_none() {
            return None;
        }
        Some(ClientTlsConfig {
            allow_insecure: false,
            trusts_system_cas: authority.is_none(),
            ca_certs: Vec::from_iter(authority),
            protocols: TlsProtocols::default(),
            certificates: Vec::from_iter(identity),
            pins: Vec::new(),
        })
    }

    pub fn export_timeout(&self, signal: Signal) -> Option<Duration> {
        self.milliseconds(&self.exporter_variable(signal, "TIMEOUT"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use opentelemetry::Context;

    use super::*;
    use crate::features::GatewayLog;

    fn environment(assignments: &str) -> OtelEnvironment {
        OtelEnvironment::from_assignments(assignments)
    }

    impl OtelEnvironment {
        /// Reads `NAME=VALUE` pairs with spaces between them.
        pub fn from_assignments(assignments: &str) -> Self {
            let pairs = assignments
                .split(' ')
                .filter_map(|pair| pair.split_once('='));
            let variables = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let log = PrefixedLog::new(&Arc::new(GatewayLog::disabled()), "");
            Self::new(variables, log)
        }
    }

    #[test]
    fn a_trace_is_read_and_passed_on_in_the_named_formats() {
        let trace_id = "ab".repeat(16);
        let received =
            HashMap::from([("b3".to_owned(), format!("{trace_id}-{}-1", "cd".repeat(8)))]);
        for (names, expected) in [
            ("", &[][..]),
            ("b3", &["b3", "x-b3-traceid"]),
            (
                "B3multi,jaeger,tracecontext",
                &["traceparent", "x-b3-traceid"],
            ),
        ] {
            let propagator = environment(&format!("OTEL_PROPAGATORS={names}")).propagator();
            let mut sent = HashMap::new();
            propagator.inject_context(
                &propagator.extract_with_context(&Context::new(), &received),
                &mut sent,
            );
            sent.retain(|_, value| value.contains(&trace_id));
            let mut headers: Vec<_> = sent.keys().collect();
            headers.sort();
            assert_eq!(headers, expected, "{names}");
        }
    }

    #[test]
    fn a_signal_has_its_own_endpoint_or_the_common_one() {
        let environment = environment(
            "OTEL_EXPORTER_OTLP_ENDPOINT=a:4318/ OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://b/in OTEL_EXPORTER_OTLP_METRICS_PROTOCOL=HTTP/protobuf",
        );
        let endpoint = |signal, uses_http| environment.endpoint(signal, uses_http).unwrap();
        assert_eq!(endpoint(Signal::Metrics, true), "https://a:4318/v1/metrics");
        assert_eq!(endpoint(Signal::Metrics, false), "https://a:4318/");
        assert_eq!(endpoint(Signal::Traces, true), "http://b/in");
        assert!(environment.uses_http(Signal::Metrics) && !environment.uses_http(Signal::Traces));
    }

    #[test]
    fn an_endpoint_gets_tls_unless_its_scheme_or_a_variable_says_otherwise() {
        for (endpoint, insecure, expected) in [
            ("c:443", "", "https://c:443"),
            ("c:443", "yes", "https://c:443"),
            ("dns:///c:443", "false", "https://c:443"),
            ("HTTPS://c", "true", "https://c"),
            ("c:4317", "True", "http://c:4317"),
            ("http://c:4317", "false", "http://c:4317"),
        ] {
            let environment = environment(&format!(
                "OTEL_EXPORTER_OTLP_ENDPOINT={endpoint} OTEL_EXPORTER_OTLP_INSECURE={insecure}"
            ));
            let url = environment.endpoint(Signal::Traces, false);
            assert_eq!(url.as_deref(), Some(expected));
        }
    }

    #[test]
    fn samplers_and_attributes_are_read_as_the_specification_says() {
        let environment = environment(
            "OTEL_TRACES_SAMPLER=parentbased_traceidratio OTEL_TRACES_SAMPLER_ARG=0.25 OTEL_RESOURCE_ATTRIBUTES=a=1%2C2,broken,b=c=d",
        );
        assert_eq!(
            format!("{:?}", environment.sampler()),
            "Some(ParentBased(TraceIdRatioBased(0.25)))"
        );
        assert_eq!(
            environment.resource_attributes(),
            [KeyValue::new("a", "1,2"), KeyValue::new("b", "c=d")]
        );
    }
}
