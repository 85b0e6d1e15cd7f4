//! Settings for connections to backends, matching how KrakenD sets up Go's HTTP transport.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};

use super::duration::parse_nanoseconds;
use super::linter::{ConfigLinter, ConfigObject};
use crate::tls::{TlsError, TlsProtocols, TlsSectionNames, is_true, strings};

const TLS_SECTION: TlsSectionNames = TlsSectionNames {
    name: "client_tls",
    peers: "backends",
};
const MAX_IDLE_PER_HOST: usize = 250;
/// The idle timeout of Go's default transport. KrakenD has no default, so it never closes connections to a host that has
/// disappeared from DNS.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
/// The TTL that the DNS of Kubernetes gives by default.
const DNS_MAX_AGE: Duration = Duration::from_secs(5);
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// All settings for connections to backends. Configurations with equal settings share their connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransportConfig {
    /// `None` if the configuration has no client TLS settings.
    pub tls: Option<ClientTlsConfig>,
    /// Whether responses are requested without gzip.
    pub disable_compression: bool,
    pub disable_keep_alives: bool,
    pub max_idle_per_host: usize,
    /// How long a connection may wait for its next request.
    pub idle_timeout: Duration,
    /// Limit on the time from the request's last byte to the response's head.
    pub response_header_timeout: Option<Duration>,
    pub dialer_timeout: Option<Duration>,
    /// How long an address is tried before the next is tried in parallel. `None` tries them one after the other.
    pub dialer_fallback_delay: Option<Duration>,
    /// The interval of TCP keep-alive probes.
    pub dialer_keep_alive: Option<Duration>,
    /// The age at which a name's addresses are looked up again.
    pub dns_max_age: Duration,
}

/// The TLS settings for connections to backends (`client_tls`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTlsConfig {
    /// Whether any server certificate is accepted without verification.
    pub allow_insecure: bool,
    pub ca_certs: Vec<PathBuf>,
    /// Whether the system's CAs are trusted in addition to `ca_certs`.
    pub trusts_system_cas: bool,
    pub protocols: TlsProtocols,
    /// The paths of the client certificates, each with the path of its private key.
    pub certificates: Vec<(PathBuf, PathBuf)>,
    /// SHA-256 digests of pinned public keys. If there are any, a server must match one of them.
    pub pins: Vec<Vec<u8>>,
}

impl Default for TransportConfig {
    fn default() -> Self {
        TransportConfig {
            tls: None,
            disable_compression: false,
            disable_keep_alives: false,
            max_idle_per_host: MAX_IDLE_PER_HOST,
            idle_timeout: IDLE_TIMEOUT,
            response_header_timeout: None,
            dialer_timeout: None,
            dialer_fallback_delay: Some(FALLBACK_DELAY),
            dialer_keep_alive: Some(KEEP_ALIVE),
            dns_max_age: DNS_MAX_AGE,
        }
    }
}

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
    use crate::config::{CheckStrictness, parse};
    use crate::tls::TlsVersion;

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
