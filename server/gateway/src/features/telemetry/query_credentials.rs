//! Hides the credentials that clients put into queries, in any line of a log.

use std::borrow::Cow;
use std::sync::LazyLock;

use krakend_redact::{is_secret_name, is_secret_parameter, may_name_secret};
use krakend_routing::escape;
use regex::{Captures, Regex};

pub(super) const REDACTED: &str = "REDACTED";

/// A separator, a name and a value. Go writes `&` as `\u0026` in JSON.
static QUERY_PAIR: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(\?|&|\\u0026)([^=&?\s"\\]+)=[^&\s"\\]*"#).expect("the pattern is valid")
});

pub fn without_query_credentials(text: &str) -> Cow<'_, str> {
    if !text.contains('?') {
        return text.into();
    }
    QUERY_PAIR.replace_all(text, |pair: &Captures<'_>| {
        if is_credential_parameter(&pair[2]) {
            return format!("{}{}={REDACTED}", &pair[1], &pair[2]);
        }
        pair[0].to_owned()
    })
}

/// Like [`without_query_credentials`], for a query by itself.
pub(super) fn redact_query(query: &str) -> Cow<'_, str> {
    let credential_name = |pair: &str| {
        let (name, _) = pair.split_once('=')?;
        is_credential_parameter(name).then_some(name.len())
    };
    if query.split('&').all(|pair| credential_name(pair).is_none()) {
        return query.into();
    }
    let pairs = query.split('&').map(|pair| match credential_name(pair) {
        Some(length) => format!("{}={REDACTED}", &pair[..length]),
        None => pair.to_owned(),
    });
    Vec::from_iter(pairs).join("&").into()
}

pub(super) fn names_credential(name: &str) -> bool {
    is_secret_name(name) || may_name_secret(name) || name.to_ascii_lowercase().contains("jwt")
}

/// `code` is OAuth's authorization code.
fn is_credential_parameter(encoded_name: &str) -> bool {
    let name = escape::decode(encoded_name).unwrap_or(encoded_name.into());
    name == "code" || is_secret_parameter(&name) || names_credential(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_of_credentials_are_hidden() {
        for line in [
            r#"[GIN] 200 | GET "/a?page=2&access_token=SECRET&q=x""#,
            r#"Get "http://b/a?api_key=SECRET": connection refused"#,
            r#"{"message":"/a?q=1\u0026id_token=SECRET\u0026n=2"}"#,
        ] {
            assert_eq!(
                without_query_credentials(line),
                line.replace("SECRET", REDACTED)
            );
        }
        assert_eq!(
            redact_query("a=1&access%5Ftoken=s&b"),
            "a=1&access%5Ftoken=REDACTED&b"
        );
    }
}
