//! Keeps credentials out of the access log, whatever its pattern asks for.

use std::borrow::Cow;
use std::collections::HashSet;

use http::HeaderName;

use crate::features::BuildContext;
use crate::features::auth::api_keys::QueryRedactor;
use crate::features::auth::forward;
use crate::features::telemetry::query_credentials::{REDACTED, names_credential, redact_query};

#[derive(Debug)]
pub struct CredentialRedactor {
    key_parameters: QueryRedactor,
    /// The headers from which this configuration takes credentials.
    credential_headers: HashSet<HeaderName>,
}

impl CredentialRedactor {
    pub fn new(context: &BuildContext<'_>) -> Self {
        let auth = context.auth;
        let services = context
            .service
            .endpoints
            .iter()
            .filter_map(forward::options_of);
        let own = auth.key_headers.iter().chain(&auth.token_headers).cloned();
        let headers: HashSet<_> = own
            .chain(services.flat_map(|options| options.request_headers))
            .collect();
        Self {
            key_parameters: auth.key_redactor.clone(),
            credential_headers: headers,
        }
    }

    pub fn query(&self, query: &str) -> String {
        redact_query(&self.key_parameters.redact(query)).into_owned()
    }

    pub fn header<'v>(&self, name: &HeaderName, value: Cow<'v, str>) -> Cow<'v, str> {
        if self.credential_headers.contains(name) || names_credential(name.as_str()) {
            return REDACTED.into();
        }
        // `Referer` and some headers of proxies repeat a URL.
        let value = without_user_info(&value).map_or(value, Cow::Owned);
        match value.split_once('?') {
            Some((url, query)) => format!("{url}?{}", self.query(query)).into(),
            None => value,
        }
    }
}

/// `None` if the text is no URL with a user.
fn without_user_info(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    Some(format!(
        "{scheme}://{REDACTED}{}",
        &rest[authority.rfind('@')?..]
    ))
}
