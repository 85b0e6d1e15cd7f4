//! HTTPS settings for the dashboard and the API.

use std::path::PathBuf;

use serde::Deserialize;

use super::{PartialSettings, SettingsError};

/// Whether to serve HTTPS when the operator supplies no certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum HttpsMode {
    #[default]
    Off,
    Auto,
}

/// Whether the dashboard and API use HTTPS, and where the certificate comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HttpsSettings {
    #[default]
    Off,
    /// HTTPS with a generated certificate, signed by the group's CA.
    Auto,
    Files {
        certificate: PathBuf,
        key: PathBuf,
    },
}

impl HttpsSettings {
    pub fn is_enabled(&self) -> bool {
        *self != Self::Off
    }

    /// The URL scheme of the dashboard and the API: `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        match self {
            Self::Off => "http",
            _ => "https",
        }
    }
}

pub(super) fn resolve(partial: &PartialSettings) -> Result<HttpsSettings, SettingsError> {
    let files = (&partial.https_certificate_file, &partial.https_key_file);
    match (files, partial.https.unwrap_or_default()) {
        ((Some(certificate), Some(key)), _) => Ok(HttpsSettings::Files {
            certificate: certificate.clone(),
            key: key.clone(),
        }),
        ((None, None), HttpsMode::Auto) => Ok(HttpsSettings::Auto),
        ((None, None), HttpsMode::Off) => Ok(HttpsSettings::Off),
        ((Some(certificate), None), _) => Err(SettingsError::Value {
            key: "https_certificate_file",
            value: certificate.display().to_string(),
            reason: "it needs `https_key_file`, too".into(),
        }),
        ((None, Some(key)), _) => Err(SettingsError::Value {
            key: "https_key_file",
            value: key.display().to_string(),
            reason: "it needs `https_certificate_file`, too".into(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_needs_its_key_and_wins_over_a_generated_one() {
        let mut partial = PartialSettings::default();
        assert_eq!(resolve(&partial).expect("off"), HttpsSettings::Off);
        partial.https = Some(HttpsMode::Auto);
        assert_eq!(resolve(&partial).expect("made"), HttpsSettings::Auto);
        partial.https_certificate_file = Some("/c".into());
        let error = resolve(&partial).expect_err("half");
        assert!(error.to_string().contains("https_key_file"), "{error}");
        partial.https_key_file = Some("/k".into());
        assert!(matches!(resolve(&partial), Ok(HttpsSettings::Files { .. })));
    }
}
