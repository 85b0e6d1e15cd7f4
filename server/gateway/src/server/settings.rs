//! The settings of the gateway's port that a configuration determines, other than the address.

use std::time::Duration;

use krakend_document::namespace;
use krakend_forwarded::IpNet;
use serde_json::{Map, Value};

use super::session::ClientTimeouts;
use super::tls::LoadedServerTls;
use crate::check::coerce_like_krakend;
use crate::config::parse_duration;
use crate::config::tls::server_settings::TlsSettings;
use crate::config::tls::{TlsError, is_true};

/// Go's default size limit for a request head. The minimum below is the smallest limit that hyper accepts.
const DEFAULT_HEAD_LIMIT_BYTES: usize = (1 << 20) + 4_096;
const MIN_HEAD_LIMIT_BYTES: usize = 8_192;
/// The upper bound on a configured `max_header_bytes`.
const MAX_HEAD_LIMIT_BYTES: usize = 16 * 1024 * 1024;

/// The timeouts, size limit, protocols and TLS settings with which a port is served.
#[derive(Clone, Debug)]
pub struct PortSettings {
    /// `None` for plain HTTP.
    pub(super) tls: Option<LoadedServerTls>,
    /// How long a connection may wait for its next request. `None` means no limit.
    pub(super) idle_timeout: Option<Duration>,
    pub(super) timeouts: ClientTimeouts,
    pub(super) max_head_bytes: usize,
    /// Whether HTTP/2 is also accepted without TLS.
    pub(super) h2c: bool,
    /// The peers that begin their connections with a PROXY protocol header.
    pub(super) proxy_protocol_from: Vec<IpNet>,
}

impl Default for PortSettings {
    fn default() -> Self {
        Self {
            tls: None,
            idle_timeout: None,
            timeouts: ClientTimeouts::default(),
            max_head_bytes: DEFAULT_HEAD_LIMIT_BYTES,
            h2c: false,
            proxy_protocol_from: Vec::new(),
        }
    }
}

impl PortSettings {
    /// Loads the settings from the root of a configuration. Reads the TLS files that it names, so it may block on disk I/O.
    pub fn load(root: &Map<String, Value>) -> Result<Self, TlsError> {
        // Normalise the document as KrakenD and the configuration check do: keys match in any case, and types are converted.
        // Endpoints are skipped, because they do not affect the port.
        let members = root.iter().filter(|(key, _)| *key != "endpoints");
        let service = members.map(|(key, value)| (key.clone(), value.clone()));
        let service = Value::Object(service.collect());
        let service = coerce_like_krakend(&service);
        let root = service.as_object().unwrap_or(root);
        let settings = TlsSettings::read(root)?;
        for warning in settings.iter().flat_map(|settings| &settings.warnings) {
            tracing::warn!("{warning}");
        }
        // As in Go, zero means no limit, and the idle and header timeouts default to `read_timeout`.
        let timeout = |key: &str| {
            let value = root.get(key).and_then(Value::as_str);
            let value = value.and_then(|text| parse_duration(text).ok());
            value.filter(|limit| !limit.is_zero())
        };
        let or_read_timeout = |key: &str| timeout(key).or_else(|| timeout("read_timeout"));
        let max_head_bytes = root.get("max_header_bytes").and_then(Value::as_u64);
        let max_head_bytes = max_head_bytes.filter(|bytes| *bytes > 0).map(|bytes| {
            let bytes = usize::try_from(bytes).unwrap_or(MAX_HEAD_LIMIT_BYTES);
            bytes.clamp(MIN_HEAD_LIMIT_BYTES, MAX_HEAD_LIMIT_BYTES)
        });
        Ok(Self {
            tls: settings.map(LoadedServerTls::load).transpose()?,
            idle_timeout: or_read_timeout("idle_timeout"),
            timeouts: ClientTimeouts {
                head: or_read_timeout("read_header_timeout"),
                request: timeout("read_timeout"),
                response: timeout("write_timeout"),
            },
            max_head_bytes: max_head_bytes.unwrap_or(DEFAULT_HEAD_LIMIT_BYTES),
            h2c: is_true(root, "use_h2c")
                || namespace(&service, "router")
                    .and_then(Value::as_object)
                    .is_some_and(|router| is_true(router, "use_h2c")),
            proxy_protocol_from: Vec::new(),
        })
    }

    /// Expects the PROXY protocol from these balancers.
    #[must_use]
    pub fn with_proxy_protocol_from(mut self, networks: &[IpNet]) -> Self {
        self.proxy_protocol_from = networks.to_vec();
        self
    }

    /// Whether a connection that was accepted under `earlier` is served as a new one would be. Renewed certificates do not count.
    pub(super) fn is_equivalent_to(&self, earlier: &Self) -> bool {
        self.tls.as_ref().map(LoadedServerTls::settings)
            == earlier.tls.as_ref().map(LoadedServerTls::settings)
            && self.has_all_cas_of(earlier)
            && self.idle_timeout == earlier.idle_timeout
            && self.timeouts == earlier.timeouts
            && self.max_head_bytes == earlier.max_head_bytes
            && self.h2c == earlier.h2c
    }

    /// Whether the files of `ca_certs` have lost none of the CAs that they had under `earlier`.
    pub(super) fn has_all_cas_of(&self, earlier: &Self) -> bool {
        let mut both = self.tls.iter().zip(&earlier.tls);
        both.all(|(current, earlier)| current.has_all_cas_of(earlier))
    }

    /// Whether a connection that was accepted under `earlier` may stay open, because these settings have no stricter TLS
    /// requirements for its client.
    pub(super) fn admits_clients_of(&self, earlier: &Self) -> bool {
        match (&self.tls, &earlier.tls) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(current), Some(earlier)) => {
                current.settings().admits_clients_of(earlier.settings())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn time_limits_are_read_as_go_reads_them() {
        let read = |root: Value| {
            let settings = PortSettings::load(root.as_object().expect("an object")).expect("read");
            (settings.idle_timeout, settings.timeouts.head)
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
        let load = |root: Value| PortSettings::load(root.as_object().expect("an object"));
        let root = json!({"Max_Header_Bytes": "9000", "Read_Timeout": 1_000_000_000, "extra_config": {"router": {"Use_H2C": true}}});
        let settings = load(root).expect("read");
        assert_eq!(settings.max_head_bytes, 9_000);
        assert_eq!(settings.timeouts.request, Some(Duration::from_secs(1)));
        assert!(settings.h2c);
        let error =
            load(json!({"TLS": {"Enable_mTLS": true}})).expect_err("TLS without a certificate");
        assert_eq!(error.setting, "tls.keys");
        assert!(load(json!({"tls": {"Disabled": true}})).is_ok());
    }
}
