//! How backends are called, as KrakenD sets up Go's HTTP transport.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};

use super::duration::nanoseconds;
use super::walk::{Object, Walk};
use crate::tls::{Side, Spoken, TlsError, is_true, texts};

const SIDE: Side = Side {
    section: "client_tls",
    others: "backends",
};
const MAX_IDLE_PER_HOST: usize = 250;
/// As in Go's default transport. KrakenD has none, and never closes its connections to a host that DNS has stopped naming.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Everything about connections to backends. Configurations with equal ones share them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transport {
    /// `None` where the configuration says nothing of it.
    pub tls: Option<ClientTls>,
    /// Whether answers are asked for without gzip.
    pub disable_compression: bool,
    pub disable_keep_alives: bool,
    pub max_idle_per_host: usize,
    /// How long a connection may wait for its next request.
    pub idle_timeout: Duration,
    /// From the request's last byte to the answer's head.
    pub response_header_timeout: Option<Duration>,
    pub dialer_timeout: Option<Duration>,
    /// How long IPv6 is tried before IPv4 is as well; `None` for one after the other.
    pub dialer_fallback_delay: Option<Duration>,
    /// How often TCP asks whether the other end is there.
    pub dialer_keep_alive: Option<Duration>,
}

/// The section `client_tls`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// Takes any certificate.
    pub allow_insecure: bool,
    pub ca_certs: Vec<PathBuf>,
    /// Whether those that the machine trusts are trusted as well.
    pub system_authorities: bool,
    pub spoken: Spoken,
    /// Certificates with their keys.
    pub certificates: Vec<(PathBuf, PathBuf)>,
    /// SHA-256 of public keys, of which a server must have one, where there are any.
    pub pins: Vec<Vec<u8>>,
}

impl Default for Transport {
    fn default() -> Self {
        Transport {
            tls: None,
            disable_compression: false,
            disable_keep_alives: false,
            max_idle_per_host: MAX_IDLE_PER_HOST,
            idle_timeout: IDLE_TIMEOUT,
            response_header_timeout: None,
            dialer_timeout: None,
            dialer_fallback_delay: Some(FALLBACK_DELAY),
            dialer_keep_alive: Some(KEEP_ALIVE),
        }
    }
}

pub fn read(walk: &mut Walk, root: &Object<'_>) -> Transport {
    let positive = |key: &str| signed(root, key).and_then(Result::ok);
    // Below zero it is switched off, and zero is the default.
    let unless_off = |key: &str, default: Duration| match signed(root, key) {
        Some(Ok(duration)) => Some(duration),
        Some(Err(Negative)) => None,
        None => Some(default),
    };
    let number = |key: &str| root.integer(key).filter(|number| *number != 0);
    // Nothing is kept below zero, and the bound for all hosts holds for each.
    let kept = |number: i64| usize::try_from(number).unwrap_or(0);
    let per_host = number("max_idle_connections_per_host").map_or(MAX_IDLE_PER_HOST, kept);
    let in_all = number("max_idle_connections").filter(|all| *all > 0);
    Transport {
        tls: read_tls(walk, root),
        disable_compression: root.boolean("disable_compression"),
        disable_keep_alives: root.boolean("disable_keep_alives"),
        max_idle_per_host: in_all.map_or(per_host, |all| per_host.min(kept(all))),
        idle_timeout: positive("idle_connection_timeout").unwrap_or(IDLE_TIMEOUT),
        response_header_timeout: positive("response_header_timeout"),
        dialer_timeout: positive("dialer_timeout"),
        dialer_fallback_delay: unless_off("dialer_fallback_delay", FALLBACK_DELAY),
        dialer_keep_alive: unless_off("dialer_keep_alive", KEEP_ALIVE),
    }
}

struct Negative;

/// A duration that is set.
fn signed(root: &Object<'_>, key: &str) -> Option<Result<Duration, Negative>> {
    let nanoseconds = nanoseconds(&root.text(key)?).ok().filter(|it| *it != 0)?;
    let duration = u64::try_from(nanoseconds).map(Duration::from_nanos);
    Some(duration.map_err(|_| Negative))
}

fn read_tls(walk: &mut Walk, root: &Object<'_>) -> Option<ClientTls> {
    let insecure = root.boolean("allow_insecure_connections");
    let section = root.object("client_tls");
    if section.is_none() && !insecure {
        return None;
    }
    let empty = Map::new();
    let map = section.map_or(&empty, |section| section.map);
    let mut notes = Vec::new();
    // The files are on the nodes: this looks at the words alone.
    match client_tls(map, insecure, &mut notes) {
        Ok(tls) => {
            for note in notes {
                walk.aside("tls", root.near("client_tls"), note);
            }
            Some(tls)
        }
        Err(error) => {
            walk.unsupported("bad-tls", root.near("client_tls"), error.to_string());
            None
        }
    }
}

fn client_tls(
    section: &Map<String, Value>,
    insecure: bool,
    notes: &mut Vec<String>,
) -> Result<ClientTls, TlsError> {
    let certificates = section.get("client_certs").and_then(Value::as_array);
    let certificates = certificates.into_iter().flatten().filter_map(|pair| {
        let file = |key| pair.get(key).and_then(Value::as_str).unwrap_or_default();
        let pair = (file("certificate"), file("private_key"));
        (pair != ("", "")).then(|| (pair.0.into(), pair.1.into()))
    });
    Ok(ClientTls {
        allow_insecure: insecure || is_true(section, "allow_insecure_connections"),
        ca_certs: texts(section, "ca_certs").map(PathBuf::from).collect(),
        system_authorities: !is_true(section, "disable_system_ca_pool"),
        spoken: Spoken::read(section, SIDE, notes)?,
        certificates: certificates.collect(),
        pins: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Strictness, parse};
    use crate::tls::Version;

    fn read(settings: &str) -> Transport {
        let document = format!(
            r#"{{"version": 3, {settings}, "endpoints": [{{"endpoint": "/a", "backend": [{{"host": ["https://b"]}}]}}]}}"#
        );
        let parsed = parse(document.as_bytes(), Strictness::Strict);
        parsed
            .unwrap_or_else(|report| panic!("{report}"))
            .0
            .transport
    }

    #[test]
    fn settings_mean_what_they_mean_to_go() {
        let seconds = |s| Some(Duration::from_secs(s));
        assert_eq!(read(r#""name": "x""#), Transport::default());
        let zeros = r#""max_idle_connections_per_host": 0, "dialer_keep_alive": "0s", "dialer_timeout": "0""#;
        assert_eq!(read(zeros), Transport::default());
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
    fn without_a_version_only_the_newest_is_spoken() {
        let tls = read(r#""allow_insecure_connections": true"#)
            .tls
            .expect("TLS");
        assert!(tls.allow_insecure && tls.system_authorities);
        assert_eq!(tls.spoken.versions, [Version::Tls13]);
        let section = r#""client_tls": {"min_version": "TLS12", "disable_system_ca_pool": true, "ca_certs": ["a.pem"],
            "client_certs": [{"certificate": "b.pem", "private_key": "b.key"}]}"#;
        let tls = read(section).tls.expect("TLS");
        assert!(!tls.allow_insecure && !tls.system_authorities);
        assert_eq!(tls.spoken.versions, [Version::Tls12, Version::Tls13]);
        assert_eq!(tls.ca_certs, [PathBuf::from("a.pem")]);
        assert_eq!(tls.certificates, [("b.pem".into(), "b.key".into())]);
    }
}
