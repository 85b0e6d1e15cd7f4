//! What a configuration says of its port beside the address.

use std::time::Duration;

use krakend_document::short_namespace;
use serde_json::{Map, Value};

use super::TrustedNetwork;
use super::session::Limits;
use super::tls::{Tls, TlsSettings};
use crate::config::{as_krakend_reads, parse_duration};
use crate::tls::{TlsError, is_true};

/// Go's default limit of a request's head, and the least that hyper takes.
const MAX_HEAD_BYTES: usize = (1 << 20) + 4_096;
const LEAST_HEAD_BYTES: usize = 8_192;
/// More than this is no head any more.
const MOST_HEAD_BYTES: usize = 16 * 1024 * 1024;

/// How a port is served: with which limits, and with TLS or without.
#[derive(Clone, Debug)]
pub struct Port {
    /// `None` for plain HTTP.
    pub(super) tls: Option<Tls>,
    /// How long a connection may wait for its next request; `None` for ever.
    pub(super) idle_within: Option<Duration>,
    pub(super) limits: Limits,
    pub(super) max_head_bytes: usize,
    /// HTTP/2 also without TLS.
    pub(super) h2c: bool,
    /// The peers that begin their connections with a PROXY protocol header.
    pub(super) proxy_protocol_from: Vec<TrustedNetwork>,
}

impl Default for Port {
    fn default() -> Self {
        Self {
            tls: None,
            idle_within: None,
            limits: Limits::default(),
            max_head_bytes: MAX_HEAD_BYTES,
            h2c: false,
            proxy_protocol_from: Vec::new(),
        }
    }
}

impl Port {
    /// What the configuration says. Reads the files that it names, and may wait for the disk.
    pub fn load(root: &Map<String, Value>) -> Result<Self, TlsError> {
        // KrakenD reads keys in any case and converts types, and so does the check. Endpoints do not concern the port.
        let members = root.iter().filter(|(key, _)| *key != "endpoints");
        let service = members.map(|(key, value)| (key.clone(), value.clone()));
        let service = Value::Object(service.collect());
        let service = as_krakend_reads(&service);
        let root = service.as_object().unwrap_or(root);
        let settings = TlsSettings::read(root)?;
        for note in settings.iter().flat_map(|settings| &settings.notes) {
            tracing::warn!("{note}");
        }
        // Zero is no limit, and `read_timeout` stands in for what is not set, as in Go.
        let within = |key: &str| {
            let given = root.get(key).and_then(Value::as_str);
            let given = given.and_then(|text| parse_duration(text).ok());
            given.filter(|limit| !limit.is_zero())
        };
        let or_all = |key: &str| within(key).or_else(|| within("read_timeout"));
        let max_head_bytes = root.get("max_header_bytes").and_then(Value::as_u64);
        let max_head_bytes = max_head_bytes.filter(|bytes| *bytes > 0).map(|bytes| {
            let bytes = usize::try_from(bytes).unwrap_or(MOST_HEAD_BYTES);
            bytes.clamp(LEAST_HEAD_BYTES, MOST_HEAD_BYTES)
        });
        Ok(Self {
            tls: settings.map(Tls::load).transpose()?,
            idle_within: or_all("idle_timeout"),
            limits: Limits {
                head: or_all("read_header_timeout"),
                request: within("read_timeout"),
                answer: within("write_timeout"),
            },
            max_head_bytes: max_head_bytes.unwrap_or(MAX_HEAD_BYTES),
            h2c: is_true(root, "use_h2c") || router(root).is_some_and(|it| is_true(it, "use_h2c")),
            proxy_protocol_from: Vec::new(),
        })
    }

    /// Expects the PROXY protocol from these balancers.
    #[must_use]
    pub fn with_proxy_protocol_from(mut self, networks: &[TrustedNetwork]) -> Self {
        self.proxy_protocol_from = networks.to_vec();
        self
    }

    /// Whether a connection that was accepted under `earlier` is served as a new one would be. Renewed certificates do not count.
    pub(super) fn has_settings_of(&self, earlier: &Self) -> bool {
        self.tls.as_ref().map(Tls::settings) == earlier.tls.as_ref().map(Tls::settings)
            && (self.tls.iter().zip(&earlier.tls))
                .all(|(own, earlier)| own.has_authorities_of(earlier))
            && self.idle_within == earlier.idle_within
            && self.limits == earlier.limits
            && self.max_head_bytes == earlier.max_head_bytes
            && self.h2c == earlier.h2c
    }

    /// Whether a connection that was accepted under `earlier` may go on: this port demands nothing more of its client.
    pub(super) fn admits_clients_of(&self, earlier: &Self) -> bool {
        match (&self.tls, &earlier.tls) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(earlier)) => own.settings().admits_clients_of(earlier.settings()),
        }
    }
}

fn router(root: &Map<String, Value>) -> Option<&Map<String, Value>> {
    let namespaces = root.get("extra_config")?.as_object()?;
    let by_any_name = namespaces
        .iter()
        .find(|(name, _)| short_namespace(name) == "router");
    namespaces
        .get("router")
        .unwrap_or(by_any_name?.1)
        .as_object()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn time_limits_are_read_as_go_reads_them() {
        let read = |root: Value| {
            let port = Port::load(root.as_object().expect("an object")).expect("read");
            (port.idle_within, port.limits.head)
        };
        let seconds = |s| Some(Duration::from_secs(s));
        assert_eq!(read(json!({})), (None, None));
        let both = json!({"idle_timeout": "0s", "read_header_timeout": "3s"});
        assert_eq!(read(both), (None, seconds(3)));
        let reading = json!({"idle_timeout": "9s", "read_timeout": "4s"});
        assert_eq!(read(reading), (seconds(9), seconds(4)));
    }

    #[test]
    fn keys_count_in_any_case_and_values_in_any_type() {
        let load = |root: Value| Port::load(root.as_object().expect("an object"));
        let root = json!({"Max_Header_Bytes": "9000", "Read_Timeout": 1_000_000_000, "extra_config": {"router": {"Use_H2C": true}}});
        let port = load(root).expect("read");
        assert_eq!(port.max_head_bytes, 9_000);
        assert_eq!(port.limits.request, Some(Duration::from_secs(1)));
        assert!(port.h2c);
        let error =
            load(json!({"TLS": {"Enable_mTLS": true}})).expect_err("TLS without a certificate");
        assert_eq!(error.at, "tls.keys");
        assert!(load(json!({"tls": {"Disabled": true}})).is_ok());
    }
}
