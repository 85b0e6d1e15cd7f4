//! Keeps credentials out of the access log, whatever its pattern asks for.

use std::borrow::Cow;

use http::HeaderName;
use krakend_redact::{is_secret_name, is_secret_parameter, may_name_secret};

use crate::exchange::escape;
use crate::layers::ServiceAuthentication;
use crate::layers::auth::api_keys::QueryRedactor;

const REDACTED: &str = "REDACTED";

#[derive(Debug)]
pub struct CredentialRedactor {
    key_parameters: QueryRedactor,
    /// The headers from which this configuration takes keys and tokens.
    credential_headers: Vec<HeaderName>,
}

impl CredentialRedactor {
    pub fn new(auth: &ServiceAuthentication) -> Self {
        let headers = auth.key_headers.iter().chain(&auth.token_headers);
        Self {
            key_parameters: auth.key_redactor.clone(),
            credential_headers: headers.cloned().collect(),
        }
    }

    pub fn query(&self, query: &str) -> String {
        let query = self.key_parameters.redact(query);
        let pairs = query.split('&').map(|pair| match pair.split_once('=') {
            Some((name, _)) if is_credential_parameter(name) => format!("{name}={REDACTED}"),
            _ => pair.to_owned(),
        });
        pairs.collect::<Vec<_>>().join("&")
    }

    pub fn header<'v>(&self, name: &HeaderName, value: Cow<'v, str>) -> Cow<'v, str> {
        if self.credential_headers.contains(name) || names_credential(name.as_str()) {
            return REDACTED.into();
        }
        // `Referer` and some headers of proxies repeat a URL.
        match value.split_once('?') {
            Some((url, query)) => format!("{url}?{}", self.query(query)).into(),
            None => value,
        }
    }
}

fn names_credential(name: &str) -> bool {
    is_secret_name(name) || may_name_secret(name) || name.to_ascii_lowercase().contains("jwt")
}

/// `code` is OAuth's authorization code.
fn is_credential_parameter(encoded_name: &str) -> bool {
    let name = escape::decode(encoded_name).unwrap_or(encoded_name.into());
    name == "code" || is_secret_parameter(&name) || names_credential(&name)
}
