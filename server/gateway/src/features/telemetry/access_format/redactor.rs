//! Keeps credentials out of the access log, whatever its pattern asks for.

use std::borrow::Cow;
use std::collections::HashSet;

use http::HeaderName;
use krakend_redact::{is_secret_name, is_secret_parameter, may_name_secret};
use krakend_routing::escape;

use crate::features::BuildContext;
use crate::features::auth::api_keys::QueryRedactor;
use crate::features::auth::forward;

const REDACTED: &str = "REDACTED";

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

fn names_credential(name: &str) -> bool {
    is_secret_name(name) || may_name_secret(name) || name.to_ascii_lowercase().contains("jwt")
}

/// `code` is OAuth's authorization code.
fn is_credential_parameter(encoded_name: &str) -> bool {
    let name = escape::decode(encoded_name).unwrap_or(encoded_name.into());
    name == "code" || is_secret_parameter(&name) || names_credential(&name)
}
