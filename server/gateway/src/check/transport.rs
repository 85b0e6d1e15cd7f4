//! Reads the settings for connections to backends.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};

use super::linter::{ConfigLinter, ConfigObject};
use crate::config::parse_nanoseconds;
use crate::config::tls::{TlsError, TlsProtocols, TlsSectionNames, is_true, strings};
use crate::config::transport_config::{
    ClientTlsConfig, DNS_MAX_AGE, FALLBACK_DELAY, IDLE_TIMEOUT, KEEP_ALIVE, MAX_IDLE_PER_HOST,
    TransportConfig,
};

const TLS_SECTION: TlsSectionNames = TlsSectionNames {
    name: "client_tls",
    peers: "backends",
};

pub fn read(linter: &mut ConfigLinter, root: &ConfigObject<'_>) -> TransportConfig {
    let positive = |key: &str| signed_duration(root, key).and_then(Result::ok);
    // A negative duration disables the feature, and zero selects the default.
    let unless_disabled = |key: &str, default: Duration| match signed_duration(root, key) {
        Some(Ok(duration)) => Some(duration),
        Some(Err(NegativeDurationError)) => None,
        None => Some(default),
    };
    let number = |key: &str| root.integer(key).filter(|number| *number != 0);
    // A negative per-host limit keeps no idle connections. The limit for all hosts is applied to each host.
    let pool_size = |number: i64| usize::try_from(number).unwrap_or(0);
    let per_host = number("max_idle_connections_per_host").map_or(MAX_IDLE_PER_HOST, pool_size);
    let total_limit = number("max_idle_connections").filter(|all| *all > 0);
    TransportConfig {
        tls: read_tls(linter, root),
        disable_compression: root.boolean("disable_compression"),
        disable_keep_alives: root.boolean("disable_keep_alives"),
        max_idle_per_host: total_limit.map_or(per_host, |all| per_host.min(pool_size(all))),
        idle_timeout: positive("idle_connection_timeout").unwrap_or(IDLE_TIMEOUT),
        response_header_timeout: positive("response_header_timeout"),
        dialer_timeout: positive("dialer_timeout"),
        dialer_fallback_delay: unless_disabled("dialer_fallback_delay", FALLBACK_DELAY),
        dialer_keep_alive: unless_disabled("dialer_keep_alive", KEEP_ALIVE),
        dns_max_age: super::service::dns_cache_ttl(root).unwrap_or(DNS_MAX_AGE),
    }
}

struct NegativeDurationError;

/// Reads a duration that may be negative. `None` if it is absent, invalid or zero.
fn signed_duration(
    root: &ConfigObject<'_>,
    key: &str,
) -> Option<Result<Duration, NegativeDurationError>> {
    let nanoseconds = parse_nanoseconds(&root.non_empty_string(key)?)
        .ok()
        .filter(|it| *it != 0)?;
    let duration = u64::try_from(nanoseconds).map(Duration::from_nanos);
    Some(duration.map_err(|_| NegativeDurationError))
}

fn read_tls(linter: &mut ConfigLinter, root: &ConfigObject<'_>) -> Option<ClientTlsConfig> {
    let insecure = root.boolean("allow_insecure_connections");
    let section = root.object("client_tls");
    if section.is_none() && !insecure {
        return None;
    }
    let empty = Map::new();
    let map = section.map_or(&empty, |section| section.map);
    let mut warnings = Vec::new();
    // Only the settings are validated, because the files are on the nodes.
    match client_tls(map, insecure, &mut warnings) {
        Ok(tls) => {
            for warning in warnings {
                linter.warn_if_embedded("tls", root.nearest_pointer("client_tls"), warning);
            }
            Some(tls)
        }
        Err(error) => {
            linter.unsupported(
                "bad-tls",
                root.nearest_pointer("client_tls"),
                error.to_string(),
            );
            None
        }
    }
}

fn client_tls(
    section: &Map<String, Value>,
    insecure: bool,
    warnings: &mut Vec<String>,
) -> Result<ClientTlsConfig, TlsError> {
    let certificates = section.get("client_certs").and_then(Value::as_array);
    let certificates = certificates.into_iter().flatten().filter_map(|pair| {
        let file = |key| pair.get(key).and_then(Value::as_str).unwrap_or_default();
        let pair = (file("certificate"), file("private_key"));
        (pair != ("", "")).then(|| (pair.0.into(), pair.1.into()))
    });
    Ok(ClientTlsConfig {
        allow_insecure: insecure || is_true(section, "allow_insecure_connections"),
        ca_certs: strings(section, "ca_certs").map(PathBuf::from).collect(),
        trusts_system_cas: !is_true(section, "disable_system_ca_pool"),
        protocols: TlsProtocols::read(section, TLS_SECTION, warnings)?,
        certificates: certificates.collect(),
        pins: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{CheckStrictness, parse};
    use crate::config::tls::TlsVersion;

    fn read(settings: &str) -> TransportConfig {
        let document = format!(
            r#"{{"version": 3, {settings}, "endpoints": [{{"endpoint": "/a", "backend": [{{"host": ["https://b"]}}]}}]}}"#
        );
        let parsed = parse(document.as_bytes(), CheckStrictness::Strict);
        parsed
            .unwrap_or_else(|report| panic!("{report}"))
            .0
            .transport
    }

    #[test]
    fn settings_mean_what_they_mean_to_go() {
        let seconds = |s| Some(Duration::from_secs(s));
        assert_eq!(read(r#""name": "x""#), TransportConfig::default());
        let zeros = r#""max_idle_connections_per_host": 0, "dialer_keep_alive": "0s", "dialer_timeout": "0""#;
        assert_eq!(read(zeros), TransportConfig::default());
        let off = read(
            r#""dialer_keep_alive": "-1s", "dialer_fallback_delay": "-1s", "max_idle_connections_per_host": -1"#,
        );
        assert_eq!(
            (off.dialer_keep_alive, off.dialer_fallback_delay),
            (None, None)
        );
        assert_eq!(off.max_idle_per_host, 0);
        let set = read(
            r#""max_idle_connections": 10, "idle_connection_timeout": "3s", "response_header_timeout": "4s", "dialer_timeout": "5s""#,
        );
        assert_eq!(set.max_idle_per_host, 10);
        assert_eq!(
            (
                Some(set.idle_timeout),
                set.response_header_timeout,
                set.dialer_timeout
            ),
            (seconds(3), seconds(4), seconds(5))
        );
    }

    #[test]
    fn without_a_min_version_only_tls_1_3_is_enabled() {
        let tls = read(r#""allow_insecure_connections": true"#)
            .tls
            .expect("TLS");
        assert!(tls.allow_insecure && tls.trusts_system_cas);
        assert_eq!(tls.protocols.versions, [TlsVersion::Tls13]);
        let section = r#""client_tls": {"min_version": "TLS12", "disable_system_ca_pool": true, "ca_certs": ["a.pem"],
            "client_certs": [{"certificate": "b.pem", "private_key": "b.key"}]}"#;
        let tls = read(section).tls.expect("TLS");
        assert!(!tls.allow_insecure && !tls.trusts_system_cas);
        assert_eq!(
            tls.protocols.versions,
            [TlsVersion::Tls12, TlsVersion::Tls13]
        );
        assert_eq!(tls.ca_certs, [PathBuf::from("a.pem")]);
        assert_eq!(tls.certificates, [("b.pem".into(), "b.key".into())]);
    }
}
