//! The stored form of an external check. It has the bytes of the lowest feature level that can express it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{CheckCredential, CheckKind, ExternalCheck};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredCheck {
    url: String,
    kind: StoredKind,
    authorization: Option<CheckCredential>,
    ca_pem: Option<String>,
}

/// Append new variants at the end: their index is the stored format.
#[derive(Serialize, Deserialize)]
enum StoredKind {
    Prometheus {
        query: String,
        min: Option<f64>,
        max: Option<f64>,
    },
    Webhook,
    WithHeaders {
        kind: CheckKind,
        headers: BTreeMap<String, CheckCredential>,
    },
    RejectingWarnings {
        kind: CheckKind,
        headers: BTreeMap<String, CheckCredential>,
    },
}

impl From<ExternalCheck> for StoredCheck {
    fn from(check: ExternalCheck) -> Self {
        let headers = check.headers;
        let kind = match check.kind {
            kind if check.rejects_warnings => StoredKind::RejectingWarnings { kind, headers },
            kind if !headers.is_empty() => StoredKind::WithHeaders { kind, headers },
            CheckKind::Prometheus { query, min, max } => StoredKind::Prometheus { query, min, max },
            CheckKind::Webhook => StoredKind::Webhook,
        };
        Self {
            url: check.url,
            kind,
            authorization: check.authorization,
            ca_pem: check.ca_pem,
        }
    }
}

impl From<StoredCheck> for ExternalCheck {
    fn from(stored: StoredCheck) -> Self {
        let rejects_warnings = matches!(stored.kind, StoredKind::RejectingWarnings { .. });
        let (kind, headers) = match stored.kind {
            StoredKind::Prometheus { query, min, max } => {
                (CheckKind::Prometheus { query, min, max }, BTreeMap::new())
            }
            StoredKind::Webhook => (CheckKind::Webhook, BTreeMap::new()),
            StoredKind::WithHeaders { kind, headers }
            | StoredKind::RejectingWarnings { kind, headers } => (kind, headers),
        };
        Self {
            url: stored.url,
            kind,
            authorization: stored.authorization,
            ca_pem: stored.ca_pem,
            headers,
            rejects_warnings,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    fn webhook(headers: &[(&str, &str)]) -> ExternalCheck {
        let headers = headers
            .iter()
            .map(|(name, value)| ((*name).into(), CheckCredential((*value).into())));
        ExternalCheck {
            url: "u".into(),
            kind: CheckKind::Webhook,
            authorization: None,
            ca_pem: Some("c".into()),
            headers: headers.collect(),
            rejects_warnings: false,
        }
    }

    #[test]
    fn a_check_without_headers_is_stored_as_released() {
        let bytes = postcard::to_vec(&webhook(&[])).unwrap();
        assert_eq!(bytes, [1, b'u', 1, 0, 1, 1, b'c']);
    }

    #[test]
    fn headers_are_stored() {
        let check = webhook(&[("x-scope-orgid", "shop")]);
        let bytes = postcard::to_vec(&check).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(check));
    }

    #[test]
    fn rejecting_warnings_is_stored_with_the_headers() {
        let check = ExternalCheck {
            rejects_warnings: true,
            ..webhook(&[("x-scope-orgid", "shop")])
        };
        let bytes = postcard::to_vec(&check).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(check));
    }
}
