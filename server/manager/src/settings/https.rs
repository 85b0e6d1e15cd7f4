//! HTTPS settings for the dashboard and the API.

use std::path::PathBuf;

use krakend_domain::SAFE_DEFAULTS_LEVEL;
use serde::Deserialize;

use super::{PartialSettings, SettingsError};

/// Whether clients on other machines must use HTTPS, if the operator supplies no certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum HttpsMode {
    Off,
    Auto,
}

/// Where the certificate of the dashboard and API comes from. All but `Files` generate one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HttpsSettings {
    /// Like `Auto`, from the feature level that ends an upgrade's transition.
    #[default]
    Unset,
    Off,
    Auto,
    Files {
        certificate: PathBuf,
        key: PathBuf,
    },
}

/// What happens to plain HTTP from clients beyond loopback and the trusted proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainHttpPolicy {
    Serve,
    /// The group was upgraded from a release that spoke plain HTTP, and its callers need time to switch.
    ServeUntilRaise,
    Refuse,
}

impl HttpsSettings {
    pub fn plain_http_policy(&self, feature_level: u32) -> PlainHttpPolicy {
        // A new group has level 0 or 1.
        let is_upgraded = (2..SAFE_DEFAULTS_LEVEL).contains(&feature_level);
        match self {
            Self::Off => PlainHttpPolicy::Serve,
            Self::Unset if is_upgraded => PlainHttpPolicy::ServeUntilRaise,
            Self::Unset | Self::Auto | Self::Files { .. } => PlainHttpPolicy::Refuse,
        }
    }
}

pub(super) fn resolve(partial: &PartialSettings) -> Result<HttpsSettings, SettingsError> {
    let files = (&partial.https_certificate_file, &partial.https_key_file);
    match (files, partial.https) {
        ((Some(certificate), Some(key)), _) => Ok(HttpsSettings::Files {
            certificate: certificate.clone(),
            key: key.clone(),
        }),
        ((None, None), None) => Ok(HttpsSettings::Unset),
        ((None, None), Some(HttpsMode::Auto)) => Ok(HttpsSettings::Auto),
        ((None, None), Some(HttpsMode::Off)) => Ok(HttpsSettings::Off),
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
    fn plain_http_is_served_only_by_choice_or_until_an_upgraded_group_is_raised() {
        use PlainHttpPolicy::{Refuse, Serve, ServeUntilRaise};
        let policies =
            |https: HttpsSettings| [0, 1, 14, 15].map(|level| https.plain_http_policy(level));
        assert_eq!(
            policies(HttpsSettings::Unset),
            [Refuse, Refuse, ServeUntilRaise, Refuse]
        );
        assert_eq!(policies(HttpsSettings::Auto), [Refuse; 4]);
        assert_eq!(policies(HttpsSettings::Off), [Serve; 4]);
    }

    #[test]
    fn a_certificate_needs_its_key_and_wins_over_a_generated_one() {
        let mut partial = PartialSettings::default();
        assert_eq!(resolve(&partial).expect("unset"), HttpsSettings::Unset);
        partial.https = Some(HttpsMode::Auto);
        assert_eq!(resolve(&partial).expect("made"), HttpsSettings::Auto);
        partial.https_certificate_file = Some("/c".into());
        let error = resolve(&partial).expect_err("half");
        assert!(error.to_string().contains("https_key_file"), "{error}");
        partial.https_key_file = Some("/k".into());
        assert!(matches!(resolve(&partial), Ok(HttpsSettings::Files { .. })));
    }
}
