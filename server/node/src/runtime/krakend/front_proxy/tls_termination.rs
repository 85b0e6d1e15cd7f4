//! Adapts KrakenD's configuration to the front proxy's TLS termination.

use serde_json::{Map, Value, json};

/// The only KrakenD component that checks whether a request came over TLS. It redirects those that did not.
const HTTP_SECURITY: [&str; 2] = ["security/http", "github_com/devopsfaith/krakend-httpsecure"];
/// The header with which the front proxy marks TLS requests. KrakenD is configured to trust it.
pub(super) const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// Whether the front proxy must signal to KrakenD that requests came over TLS.
pub(in crate::runtime::krakend) fn needs_forwarded_proto(root: &Map<String, Value>) -> bool {
    let terminates_tls = matches!(krakend_gateway::TlsSettings::read(root), Ok(Some(_)));
    let extra = root.get("extra_config");
    terminates_tls
        && extra.is_some_and(|extra| HTTP_SECURITY.iter().any(|it| extra.get(it).is_some()))
}

/// Removes `tls` from KrakenD's configuration, and makes KrakenD trust the front proxy's `X-Forwarded-Proto`.
pub(in crate::runtime::krakend) fn render(root: &mut Map<String, Value>) {
    let needs_forwarded_proto = needs_forwarded_proto(root);
    root.shift_remove("tls");
    let extra = root.get_mut("extra_config").and_then(Value::as_object_mut);
    let sections = extra.into_iter().flat_map(|extra| extra.iter_mut());
    for (name, section) in sections.filter(|_| needs_forwarded_proto) {
        if HTTP_SECURITY.contains(&name.as_str())
            && let Some(section) = section.as_object_mut()
            && let Some(headers) = section
                .entry("ssl_proxy_headers")
                .or_insert_with(|| json!({}))
                .as_object_mut()
        {
            headers.insert("X-Forwarded-Proto".into(), json!("https"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::krakend::document::KrakendDocument;

    #[test]
    fn krakend_runs_without_tls_and_knows_that_the_front_proxy_terminated_it() {
        let source = br#"{"tls":{"public_key":"a","private_key":"b"},
            "extra_config":{"security/http":{"ssl_redirect":true}}}"#;
        let document = KrakendDocument::parse(source).expect("an object");
        assert!(document.needs_forwarded_proto());
        let rendered = document.render(None, &[]).bytes;
        let rendered: Value = serde_json::from_slice(&rendered).expect("JSON");
        assert!(rendered.get("tls").is_none());
        let section = &rendered["extra_config"]["security/http"];
        assert_eq!(section["ssl_proxy_headers"]["X-Forwarded-Proto"], "https");
        assert_eq!(section["ssl_redirect"], true);
    }
}
