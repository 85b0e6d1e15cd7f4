//! Settings for connections to backends, matching how KrakenD sets up Go's HTTP transport.

use std::path::PathBuf;
use std::time::Duration;

use crate::config::tls::TlsProtocols;

pub(crate) const MAX_IDLE_PER_HOST: usize = 250;
/// The idle timeout of Go's default transport. KrakenD has no default, so it never closes connections to a host that has
/// disappeared from DNS.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const FALLBACK_DELAY: Duration = Duration::from_millis(300);
/// The TTL that the DNS of Kubernetes gives by default.
pub(crate) const DNS_MAX_AGE: Duration = Duration::from_secs(5);
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(15);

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
