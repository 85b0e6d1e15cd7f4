//! Which versions, ciphers and curves are spoken, as KrakenD's configuration names them.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, ALL_CIPHER_SUITES, ALL_KX_GROUPS};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, NamedGroup, SupportedCipherSuite, SupportedProtocolVersion};
use serde_json::{Map, Value};

/// A section on TLS that cannot be had, or a file that it names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {reason}")]
pub struct TlsError {
    /// The key in the configuration, such as `tls.ca_certs`.
    pub at: String,
    /// What is wrong, and what to do.
    pub reason: String,
}

impl TlsError {
    pub fn new(at: impl Into<String>, reason: impl Into<String>) -> Self {
        let (at, reason) = (at.into(), reason.into());
        Self { at, reason }
    }
}

/// Whose TLS it is.
#[derive(Clone, Copy)]
pub struct Side {
    /// The section of the configuration.
    pub section: &'static str,
    /// Who is at the other end.
    pub others: &'static str,
}

impl Side {
    fn at(self, key: &str) -> String {
        format!("{}.{key}", self.section)
    }
}

/// In their order, as `min_version` and `max_version` name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    Older,
    Tls12,
    Tls13,
}

const VERSIONS: [(&str, Version); 5] = [
    ("SSL3.0", Version::Older),
    ("TLS10", Version::Older),
    ("TLS11", Version::Older),
    ("TLS12", Version::Tls12),
    ("TLS13", Version::Tls13),
];

/// What Go has beyond what is safe: no forward secrecy, or a way to encrypt that was broken.
const BROKEN_SUITES: [(u16, &str); 16] = [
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

/// What a handshake may agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spoken {
    pub versions: Vec<Version>,
    /// Those for TLS 1.2. The three of TLS 1.3 are not for choosing, as in Go.
    pub cipher_suites: Vec<CipherSuite>,
    pub curves: Vec<NamedGroup>,
}

impl Default for Spoken {
    /// Everything that is safe.
    fn default() -> Self {
        Self {
            versions: vec![Version::Tls12, Version::Tls13],
            cipher_suites: our_suites(),
            curves: our_curves(),
        }
    }
}

impl Spoken {
    pub fn read(
        section: &Map<String, Value>,
        side: Side,
        notes: &mut Vec<String>,
    ) -> Result<Self, TlsError> {
        let mut versions = versions(section, side, notes)?;
        let (suites, curves) = (
            numbers(section, side, "cipher_suites")?,
            numbers(section, side, "curve_preferences")?,
        );
        let cipher_suites = cipher_suites(&suites, side, notes);
        if cipher_suites.is_empty() {
            versions.retain(|version| *version != Version::Tls12);
        }
        if versions.is_empty() {
            let reason =
                "this gateway supports none of these for TLS 1.2; omit the key, or allow TLS13";
            return Err(TlsError::new(side.at("cipher_suites"), reason));
        }
        let curves = chosen_curves(&curves, side, notes);
        if curves.is_empty() {
            let reason =
                "this gateway supports none of these, only 23 (P-256), 24 (P-384) and 29 (X25519)";
            return Err(TlsError::new(side.at("curve_preferences"), reason));
        }
        Ok(Self {
            versions,
            cipher_suites,
            curves,
        })
    }

    /// Ciphers and curves for rustls.
    pub fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = ring::default_provider();
        provider.cipher_suites.retain(|suite| match suite {
            SupportedCipherSuite::Tls12(_) => self.cipher_suites.contains(&suite.suite()),
            SupportedCipherSuite::Tls13(_) => true,
        });
        let groups = std::mem::take(&mut provider.kx_groups);
        // In the configuration's order.
        let wanted = self.curves.iter();
        provider.kx_groups = wanted
            .filter_map(|curve| groups.iter().find(|group| group.name() == *curve).copied())
            .collect();
        Arc::new(provider)
    }

    /// Versions for rustls.
    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let versions = self.versions.iter().map(|version| match version {
            Version::Tls13 => &TLS13,
            Version::Tls12 | Version::Older => &TLS12,
        });
        versions.collect()
    }
}

fn our_suites() -> Vec<CipherSuite> {
    let ours = ALL_CIPHER_SUITES.iter();
    let ours = ours.filter(|suite| matches!(suite, SupportedCipherSuite::Tls12(_)));
    ours.map(SupportedCipherSuite::suite).collect()
}

fn our_curves() -> Vec<NamedGroup> {
    ALL_KX_GROUPS.iter().map(|group| group.name()).collect()
}

fn versions(
    section: &Map<String, Value>,
    side: Side,
    notes: &mut Vec<String>,
) -> Result<Vec<Version>, TlsError> {
    let mut bound = |key: &str| {
        // Whatever KrakenD does not know is TLS 1.3 to it.
        let Some(name) = texts(section, key).next() else {
            return Version::Tls13;
        };
        let known = VERSIONS.iter().find(|(known, _)| *known == name);
        if known.is_none() {
            let at = side.at(key);
            notes.push(format!("{at}: {name:?} is neither TLS12 nor TLS13; like KrakenD, this gateway treats it as TLS13"));
        }
        known.map_or(Version::Tls13, |(_, version)| *version)
    };
    let (least, most) = (bound("min_version"), bound("max_version"));
    if most == Version::Older {
        let reason = "this gateway supports TLS12 and TLS13; older versions are insecure";
        return Err(TlsError::new(side.at("max_version"), reason));
    }
    if least > most {
        let reason = "it is newer than `max_version` allows; without a `min_version` it is TLS13";
        return Err(TlsError::new(side.at("min_version"), reason));
    }
    if least == Version::Older {
        let (at, others) = (side.at("min_version"), side.others);
        notes.push(format!(
            "{at}: {others} need TLS 1.2 or newer; older versions are insecure and not supported"
        ));
    }
    let spoken = [Version::Tls12, Version::Tls13].into_iter();
    Ok(spoken.filter(|it| (least..=most).contains(it)).collect())
}

fn cipher_suites(wanted: &[u16], side: Side, notes: &mut Vec<String>) -> Vec<CipherSuite> {
    let ours = our_suites();
    if wanted.is_empty() {
        return ours;
    }
    let wanted: Vec<CipherSuite> = wanted.iter().copied().map(CipherSuite::from).collect();
    let is_tls13 = |suite: &CipherSuite| {
        let all = ALL_CIPHER_SUITES.iter();
        !ours.contains(suite) && all.map(SupportedCipherSuite::suite).any(|it| it == *suite)
    };
    let (known, unknown): (Vec<_>, Vec<_>) = wanted
        .into_iter()
        .filter(|suite| !is_tls13(suite))
        .partition(|suite| ours.contains(suite));
    for number in unknown.into_iter().map(u16::from) {
        let known = BROKEN_SUITES.iter().find(|(known, _)| *known == number);
        let name = known.map_or("cipher suite", |(_, name)| name);
        let (at, others) = (side.at("cipher_suites"), side.others);
        notes.push(format!(
            "{at}: this gateway does not support {name} ({number}); {others} that offer nothing better are refused"
        ));
    }
    known
}

fn chosen_curves(wanted: &[u16], side: Side, notes: &mut Vec<String>) -> Vec<NamedGroup> {
    let ours = our_curves();
    if wanted.is_empty() {
        return ours;
    }
    let wanted = wanted.iter().copied().map(NamedGroup::from);
    let (known, unknown): (Vec<_>, Vec<_>) = wanted.partition(|curve| ours.contains(curve));
    for curve in unknown {
        let number = u16::from(curve);
        let at = side.at("curve_preferences");
        notes.push(format!(
            "{at}: this gateway does not support {curve:?} ({number})"
        ));
    }
    known
}

/// KrakenD's parser takes `"true"` and 1 as well.
pub fn is_true(section: &Map<String, Value>, key: &str) -> bool {
    match section.get(key) {
        Some(Value::Bool(value)) => *value,
        Some(Value::String(text)) => ["1", "t", "true"].contains(&text.to_lowercase().as_str()),
        Some(Value::Number(number)) => number.as_f64() != Some(0.0),
        _ => false,
    }
}

/// A text that is not empty, or the texts of a list.
pub fn texts<'a>(section: &'a Map<String, Value>, key: &str) -> impl Iterator<Item = &'a str> {
    let listed = match section.get(key) {
        Some(Value::Array(listed)) => listed.as_slice(),
        Some(one) => std::slice::from_ref(one),
        None => &[],
    };
    let listed = listed.iter().filter_map(Value::as_str);
    listed.filter(|text| !text.is_empty())
}

/// Numbers as Go's `crypto/tls` has them.
fn numbers(section: &Map<String, Value>, side: Side, key: &str) -> Result<Vec<u16>, TlsError> {
    let listed = match section.get(key) {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(listed)) => listed.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };
    let number = |value: &Value| match value {
        Value::String(text) => text.parse().ok(),
        other => other.as_f64().filter(|it| it.fract() == 0.0),
    };
    let listed = listed.iter().map(|value| {
        let found = number(value).filter(|it| (0.0..65_536.0).contains(it));
        let wrong = || TlsError::new(side.at(key), format!("{value} is not a valid ID"));
        found.map(|it| it as u16).ok_or_else(wrong)
    });
    listed.collect()
}
