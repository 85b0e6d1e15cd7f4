//! The section `tls` of a configuration, read as KrakenD reads it.

use std::path::PathBuf;

use serde_json::{Map, Value};

use crate::config::tls::{TlsError, TlsProtocols, TlsSectionNames, is_true, strings};

const SIDE: TlsSectionNames = TlsSectionNames {
    name: "tls",
    peers: "clients",
};

/// The settings with which a port terminates TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The server's certificates and keys. There is at least one pair.
    pub(crate) keys: Vec<KeyPairFiles>,
    pub(crate) protocols: TlsProtocols,
    /// The CAs that must have issued a client's certificate. `None` if clients need no certificate.
    pub(crate) client_cas: Option<ClientCaSettings>,
    /// One sentence for each configured option that has no effect in this gateway.
    pub warnings: Vec<String>,
}

/// The paths of the PEM files with a certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyPairFiles {
    pub(crate) setting_path: String,
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientCaSettings {
    pub(crate) files: Vec<PathBuf>,
    /// Whether the system's CAs are trusted in addition to `files`.
    pub(crate) trusts_system_cas: bool,
}

impl ClientCaSettings {
    /// Unlike in KrakenD, listed authorities replace the system's, unless the file says otherwise.
    fn read(section: &Map<String, Value>) -> Self {
        const OPTION: &str = "disable_system_ca_pool";
        let files = Vec::from_iter(strings(section, "ca_certs").map(PathBuf::from));
        let trusts_system_cas = match section.get(OPTION) {
            None | Some(Value::Null) => files.is_empty(),
            Some(_) => !is_true(section, OPTION),
        };
        Self {
            files,
            trusts_system_cas,
        }
    }
}

impl TlsSettings {
    /// Whether every client certificate that `earlier` accepted is still accepted. The server's own keys are not compared.
    pub(crate) fn admits_clients_of(&self, earlier: &Self) -> bool {
        self.client_cas.as_ref().is_none_or(|current| {
            earlier.client_cas.as_ref().is_some_and(|earlier| {
                (current.trusts_system_cas || !earlier.trusts_system_cas)
                    && earlier.files.iter().all(|it| current.files.contains(it))
            })
        })
    }

    /// Reads the `tls` section from the root of a configuration. Returns `None` for a port without TLS.
    pub fn read(root: &Map<String, Value>) -> Result<Option<Self>, TlsError> {
        let section = match root.get("tls") {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::Object(section)) => section,
            Some(_) => return Err(TlsError::new("tls", "it must be an object")),
        };
        if is_true(section, "disabled") {
            return Ok(None);
        }
        let mut warnings = Vec::new();
        let protocols = TlsProtocols::read(section, SIDE, &mut warnings)?;
        let client_cas = is_true(section, "enable_mtls").then(|| ClientCaSettings::read(section));
        Ok(Some(Self {
            keys: key_pairs(section)?,
            protocols,
            client_cas,
            warnings,
        }))
    }
}

/// Reads the pairs in `keys`, and the single pair that older configurations have directly in the `tls` section.
fn key_pairs(section: &Map<String, Value>) -> Result<Vec<KeyPairFiles>, TlsError> {
    let listed = match section.get("keys") {
        Some(Value::Array(listed)) => listed.as_slice(),
        Some(single @ Value::Object(_)) => std::slice::from_ref(single),
        _ => &[],
    };
    let listed = listed.iter().enumerate();
    let mut pairs: Vec<_> = listed
        .map(|(index, pair)| (format!("tls.keys[{index}]"), pair.as_object()))
        .collect();
    if ["public_key", "private_key"]
        .iter()
        .any(|key| strings(section, key).next().is_some())
    {
        pairs.push(("tls".to_owned(), Some(section)));
    }
    if pairs.is_empty() {
        let reason = "a certificate is missing: name its file in `public_key`, and that of its key in `private_key`";
        return Err(TlsError::new("tls.keys", reason));
    }
    let file = |pair: Option<&Map<String, Value>>, setting_path: &str, key: &str| {
        let file = pair.and_then(|pair| strings(pair, key).next());
        let missing = || {
            TlsError::new(
                format!("{setting_path}.{key}"),
                "the name of a PEM file is missing",
            )
        };
        file.map(PathBuf::from).ok_or_else(missing)
    };
    let pairs = pairs.into_iter().map(|(setting_path, pair)| {
        Ok(KeyPairFiles {
            certificate: file(pair, &setting_path, "public_key")?,
            key: file(pair, &setting_path, "private_key")?,
            setting_path,
        })
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use rustls::{CipherSuite, NamedGroup};
    use serde_json::json;

    use super::*;
    use crate::config::tls::TlsVersion;

    fn read(mut section: Value) -> Result<Option<TlsSettings>, TlsError> {
        if let Value::Object(section) = &mut section {
            let pair = json!([{"public_key": "a.pem", "private_key": "a.key"}]);
            section.entry("keys").or_insert(pair);
        }
        let root = json!({ "tls": section });
        TlsSettings::read(root.as_object().expect("an object"))
    }

    #[test]
    fn a_port_without_tls_and_one_with_defaults() {
        assert_eq!(read(Value::Null), Ok(None));
        assert_eq!(read(json!({"disabled": true})), Ok(None));
        let plain = read(json!({})).expect("read").expect("TLS");
        assert_eq!(plain.protocols.versions, [TlsVersion::Tls13]);
        assert_eq!(plain.keys[0].key, PathBuf::from("a.key"));
        assert!(plain.client_cas.is_none() && plain.warnings.is_empty());
        let old = json!({"keys": [], "public_key": "b.pem", "private_key": "b.key"});
        let old = read(old).expect("read").expect("TLS");
        assert_eq!(old.keys[0].certificate, PathBuf::from("b.pem"));
    }

    #[test]
    fn unsupported_tls_options_produce_warnings() {
        let section = json!({
            "min_version": "TLS10", "cipher_suites": [49199, 47, 4865], "curve_preferences": [25, 23],
            "enable_mtls": "true", "ca_certs": "ca.pem",
        });
        let read = read(section).expect("read").expect("TLS");
        assert_eq!(
            read.protocols.versions,
            [TlsVersion::Tls12, TlsVersion::Tls13]
        );
        let suite = CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256;
        assert_eq!(read.protocols.cipher_suites, [suite]);
        assert_eq!(read.protocols.curves, [NamedGroup::secp256r1]);
        let warnings = read.warnings.join("\n");
        for name in ["TLS 1.2", "TLS_RSA_WITH_AES_128_CBC_SHA (47)", "secp521r1"] {
            assert!(warnings.contains(name), "{warnings}");
        }
        let client_cas = read.client_cas.expect("client certificates");
        assert_eq!(client_cas.files, [PathBuf::from("ca.pem")]);
    }

    #[test]
    fn listed_authorities_replace_the_system_s_unless_the_file_says_otherwise() {
        for (mut section, expected) in [
            (json!({"ca_certs": ["ca.pem"]}), false),
            (
                json!({"ca_certs": ["ca.pem"], "disable_system_ca_pool": false}),
                true,
            ),
            (json!({}), true),
        ] {
            section["enable_mtls"] = true.into();
            let settings = read(section).expect("read").expect("TLS");
            assert_eq!(settings.client_cas.unwrap().trusts_system_cas, expected);
        }
    }

    #[test]
    fn unusable_settings_are_rejected_with_their_key() {
        for (section, setting_path) in [
            (json!(true), "tls"),
            (json!({"keys": []}), "tls.keys"),
            (
                json!({"keys": [{"public_key": "a"}]}),
                "tls.keys[0].private_key",
            ),
            (json!({"max_version": "TLS11"}), "tls.max_version"),
            (json!({"max_version": "TLS12"}), "tls.min_version"),
            (
                json!({"min_version": "TLS12", "max_version": "TLS12", "cipher_suites": [47]}),
                "tls.cipher_suites",
            ),
            (json!({"cipher_suites": ["x"]}), "tls.cipher_suites"),
            (json!({"curve_preferences": [25]}), "tls.curve_preferences"),
        ] {
            let error = read(section).expect_err(setting_path);
            assert_eq!(error.setting, setting_path, "{error}");
        }
    }
}
