//! Reads the allowed TLS versions, cipher suites and curves from KrakenD's configuration.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{ALL_CIPHER_SUITES, ALL_KX_GROUPS};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, NamedGroup, SupportedCipherSuite, SupportedProtocolVersion};
use serde_json::{Map, Value};

/// A TLS setting is invalid or unsupported, or a file that it refers to cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub struct TlsError {
    /// The key in the configuration, such as `tls.ca_certs`.
    pub setting: String,
    /// Describes the problem and how to fix it.
    pub reason: String,
}

impl TlsError {
    pub fn new(setting: impl Into<String>, reason: impl Into<String>) -> Self {
        let (setting, reason) = (setting.into(), reason.into());
        Self { setting, reason }
    }
}

/// Identifies, for messages, whether the settings are for the listener or for connections to backends.
#[derive(Clone, Copy)]
pub struct TlsSectionNames {
    /// The name of the configuration section, such as `client_tls`.
    pub name: &'static str,
    /// The name of the remote side in messages, such as `backends`.
    pub peers: &'static str,
}

impl TlsSectionNames {
    fn setting(self, key: &str) -> String {
        format!("{}.{key}", self.name)
    }
}

/// The TLS versions that `min_version` and `max_version` can name, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    Older,
    Tls12,
    Tls13,
}

const VERSIONS: [(&str, TlsVersion); 5] = [
    ("SSL3.0", TlsVersion::Older),
    ("TLS10", TlsVersion::Older),
    ("TLS11", TlsVersion::Older),
    ("TLS12", TlsVersion::Tls12),
    ("TLS13", TlsVersion::Tls13),
];

/// Cipher suites that Go supports but that are insecure: they lack forward secrecy or use a broken cipher.
const INSECURE_SUITES: [(u16, &str); 16] = [
    (0x0005, "TLS_RSA_WITH_RC4_128_SHA"),
    (0x000a, "TLS_RSA_WITH_3DES_EDE_CBC_SHA"),
    (0x002f, "TLS_RSA_WITH_AES_128_CBC_SHA"),
    (0x0035, "TLS_RSA_WITH_AES_256_CBC_SHA"),
    (0x003c, "TLS_RSA_WITH_AES_128_CBC_SHA256"),
    (0x009c, "TLS_RSA_WITH_AES_128_GCM_SHA256"),
    (0x009d, "TLS_RSA_WITH_AES_256_GCM_SHA384"),
    (0xc007, "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA"),
    (0xc009, "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"),
    (0xc00a, "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA"),
    (0xc011, "TLS_ECDHE_RSA_WITH_RC4_128_SHA"),
    (0xc012, "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA"),
    (0xc013, "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"),
    (0xc014, "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA"),
    (0xc023, "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256"),
    (0xc027, "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256"),
];

/// The versions, cipher suites and curves that a handshake may negotiate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsProtocols {
    pub versions: Vec<TlsVersion>,
    /// The cipher suites for TLS 1.2. As in Go, the three TLS 1.3 suites are not configurable.
    pub cipher_suites: Vec<CipherSuite>,
    pub curves: Vec<NamedGroup>,
}

impl Default for TlsProtocols {
    /// Enables all secure versions, cipher suites and curves.
    fn default() -> Self {
        Self {
            versions: vec![TlsVersion::Tls12, TlsVersion::Tls13],
            cipher_suites: supported_suites(),
            curves: supported_curves(),
        }
    }
}

impl TlsProtocols {
    pub fn read(
        section: &Map<String, Value>,
        tls_section: TlsSectionNames,
        warnings: &mut Vec<String>,
    ) -> Result<Self, TlsError> {
        let mut versions = versions(section, tls_section, warnings)?;
        let (suites, curves) = (
            numbers(section, tls_section, "cipher_suites")?,
            numbers(section, tls_section, "curve_preferences")?,
        );
        let cipher_suites = cipher_suites(&suites, tls_section, warnings);
        if cipher_suites.is_empty() {
            versions.retain(|version| *version != TlsVersion::Tls12);
        }
        if versions.is_empty() {
            let reason =
                "this gateway supports none of these for TLS 1.2; omit the key, or allow TLS13";
            return Err(TlsError::new(tls_section.setting("cipher_suites"), reason));
        }
        let curves = chosen_curves(&curves, tls_section, warnings);
        if curves.is_empty() {
            let reason =
                "this gateway supports none of these, only 23 (P-256), 24 (P-384) and 29 (X25519)";
            return Err(TlsError::new(
                tls_section.setting("curve_preferences"),
                reason,
            ));
        }
        Ok(Self {
            versions,
            cipher_suites,
            curves,
        })
    }

    /// Builds a rustls provider that is restricted to these cipher suites and curves.
    pub fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = krakend_connect::crypto_provider();
        provider.cipher_suites.retain(|suite| match suite {
            SupportedCipherSuite::Tls12(_) => self.cipher_suites.contains(&suite.suite()),
            SupportedCipherSuite::Tls13(_) => true,
        });
        let groups = std::mem::take(&mut provider.kx_groups);
        // Keep the curves in the configured order of preference.
        let configured = self.curves.iter();
        provider.kx_groups = configured
            .filter_map(|curve| groups.iter().find(|group| group.name() == *curve).copied())
            .collect();
        Arc::new(provider)
    }

    /// The enabled protocol versions as rustls types.
    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let versions = self.versions.iter().map(|version| match version {
            TlsVersion::Tls13 => &TLS13,
            TlsVersion::Tls12 | TlsVersion::Older => &TLS12,
        });
        versions.collect()
    }
}

fn supported_suites() -> Vec<CipherSuite> {
    let supported = ALL_CIPHER_SUITES.iter();
    let supported = supported.filter(|suite| matches!(suite, SupportedCipherSuite::Tls12(_)));
    supported.map(SupportedCipherSuite::suite).collect()
}

fn supported_curves() -> Vec<NamedGroup> {
    ALL_KX_GROUPS.iter().map(|group| group.name()).collect()
}

fn versions(
    section: &Map<String, Value>,
    tls_section: TlsSectionNames,
    warnings: &mut Vec<String>,
) -> Result<Vec<TlsVersion>, TlsError> {
    let mut bound = |key: &str| {
        // KrakenD treats a missing or unknown version as TLS 1.3.
        let Some(name) = strings(section, key).next() else {
            return TlsVersion::Tls13;
        };
        let known = VERSIONS.iter().find(|(known, _)| *known == name);
        if known.is_none() {
            let setting = tls_section.setting(key);
            warnings.push(format!("{setting}: {name:?} is neither TLS12 nor TLS13; like KrakenD, this gateway treats it as TLS13"));
        }
        known.map_or(TlsVersion::Tls13, |(_, version)| *version)
    };
    let (min, max) = (bound("min_version"), bound("max_version"));
    if max == TlsVersion::Older {
        let reason = "this gateway supports TLS12 and TLS13; older versions are insecure";
        return Err(TlsError::new(tls_section.setting("max_version"), reason));
    }
    if min > max {
        let reason = "it is newer than `max_version` allows; without a `min_version` it is TLS13";
        return Err(TlsError::new(tls_section.setting("min_version"), reason));
    }
    if min == TlsVersion::Older {
        let (setting, peers) = (tls_section.setting("min_version"), tls_section.peers);
        warnings.push(format!(
            "{setting}: {peers} need TLS 1.2 or newer; older versions are insecure and not supported"
        ));
    }
    let supported = [TlsVersion::Tls12, TlsVersion::Tls13].into_iter();
    Ok(supported.filter(|it| (min..=max).contains(it)).collect())
}

fn cipher_suites(
    configured: &[u16],
    tls_section: TlsSectionNames,
    warnings: &mut Vec<String>,
) -> Vec<CipherSuite> {
    let supported = supported_suites();
    if configured.is_empty() {
        return supported;
    }
    let configured: Vec<CipherSuite> = configured.iter().copied().map(CipherSuite::from).collect();
    let is_tls13 = |suite: &CipherSuite| {
        let all = ALL_CIPHER_SUITES.iter();
        !supported.contains(suite) && all.map(SupportedCipherSuite::suite).any(|it| it == *suite)
    };
    let (known, unknown): (Vec<_>, Vec<_>) = configured
        .into_iter()
        .filter(|suite| !is_tls13(suite))
        .partition(|suite| supported.contains(suite));
    for number in unknown.into_iter().map(u16::from) {
        let known = INSECURE_SUITES.iter().find(|(known, _)| *known == number);
        let name = known.map_or("cipher suite", |(_, name)| name);
        let (setting, peers) = (tls_section.setting("cipher_suites"), tls_section.peers);
        warnings.push(format!(
            "{setting}: this gateway does not support {name} ({number}); {peers} that offer nothing better are refused"
        ));
    }
    known
}

fn chosen_curves(
    configured: &[u16],
    tls_section: TlsSectionNames,
    warnings: &mut Vec<String>,
) -> Vec<NamedGroup> {
    let supported = supported_curves();
    if configured.is_empty() {
        return supported;
    }
    let configured = configured.iter().copied().map(NamedGroup::from);
    let (known, unknown): (Vec<_>, Vec<_>) =
        configured.partition(|curve| supported.contains(curve));
    for curve in unknown {
        let number = u16::from(curve);
        let setting = tls_section.setting("curve_preferences");
        warnings.push(format!(
            "{setting}: this gateway does not support {curve:?} ({number})"
        ));
    }
    known
}

/// Reads a boolean setting. Like KrakenD's parser, this also accepts `"true"` and 1.
pub fn is_true(section: &Map<String, Value>, key: &str) -> bool {
    match section.get(key) {
        Some(Value::Bool(value)) => *value,
        Some(Value::String(text)) => ["1", "t", "true"].contains(&text.to_lowercase().as_str()),
        Some(Value::Number(number)) => number.as_f64() != Some(0.0),
        _ => false,
    }
}

/// The non-empty strings of a setting that is either one string or a list.
pub fn strings<'a>(section: &'a Map<String, Value>, key: &str) -> impl Iterator<Item = &'a str> {
    let items = match section.get(key) {
        Some(Value::Array(items)) => items.as_slice(),
        Some(one) => std::slice::from_ref(one),
        None => &[],
    };
    let items = items.iter().filter_map(Value::as_str);
    items.filter(|text| !text.is_empty())
}

/// Reads a list of the numeric IDs that Go's `crypto/tls` uses for cipher suites and curves.
fn numbers(
    section: &Map<String, Value>,
    tls_section: TlsSectionNames,
    key: &str,
) -> Result<Vec<u16>, TlsError> {
    let items = match section.get(key) {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(items)) => items.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };
    let number = |value: &Value| match value {
        Value::String(text) => text.parse().ok(),
        other => other.as_f64().filter(|it| it.fract() == 0.0),
    };
    let items = items.iter().map(|value| {
        let found = number(value).filter(|it| (0.0..65_536.0).contains(it));
        let invalid = || {
            TlsError::new(
                tls_section.setting(key),
                format!("{value} is not a valid ID"),
            )
        };
        found.map(|it| it as u16).ok_or_else(invalid)
    });
    items.collect()
}
