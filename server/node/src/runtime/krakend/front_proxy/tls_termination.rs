//! Adapts KrakenD's configuration to the front proxy's TLS termination.

use krakend_document::{namespace, namespace_mut};
use serde_json::{Map, Value, json};

/// The only KrakenD component that checks whether a request came over TLS. It redirects those that did not.
const HTTP_SECURITY: &str = "security/http";
/// The header with which the front proxy marks TLS requests. KrakenD is configured to trust it.
pub(super) const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// Whether the front proxy must signal to KrakenD that requests came over TLS.
pub(in crate::runtime::krakend) fn needs_forwarded_proto(root: &Value) -> bool {
    let tls = root.as_object().map(krakend_gateway::TlsSettings::read);
    matches!(tls, Some(Ok(Some(_)))) && namespace(root, HTTP_SECURITY).is_some()
}

/// Makes KrakenD trust the front proxy's `X-Forwarded-Proto`.
pub(in crate::runtime::krakend) fn trust_forwarded_proto(extra: &mut Map<String, Value>) {
    let Some(section) = namespace_mut(extra, HTTP_SECURITY) else {
        return;
    };
    if let Value::Object(headers) = section.entry("ssl_proxy_headers").or_insert(json!({})) {
        headers.insert("X-Forwarded-Proto".into(), json!("https"));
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
