//! `backend/http/client`: the options of the HTTP client that calls a backend. KrakenD's community edition reads only
//! `send_body_on_redirect`.

use serde_json::Value;

use crate::config::BackendConfig;
use crate::features::{Diagnostics, OptionReader, enterprise_only};

const SEND_BODY_ON_REDIRECT: &str = "send_body_on_redirect";
const NO_REDIRECT: &str = "no_redirect";
const ENTERPRISE_OPTIONS: [&str; 2] = ["client_tls", "proxy_address"];

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    for name in ENTERPRISE_OPTIONS {
        if options.get(name).is_some() {
            diagnostics.suspicious(format!("/{name}"), enterprise_only(name));
        }
    }
    diagnostics.needs_embedded(options, NO_REDIRECT);
    let mut options = OptionReader::new(options, diagnostics);
    ENTERPRISE_OPTIONS
        .iter()
        .for_each(|name| options.mark_known(name));
    options.flag(SEND_BODY_ON_REDIRECT);
    options.flag(NO_REDIRECT);
    options.finish();
}

/// Whether the request body is resent after a redirect that preserves the method.
pub fn sends_body_on_redirect(backend: &BackendConfig) -> bool {
    is_set(backend, SEND_BODY_ON_REDIRECT)
}

pub fn follows_redirects(backend: &BackendConfig) -> bool {
    !is_set(backend, NO_REDIRECT)
}

fn is_set(backend: &BackendConfig, flag: &str) -> bool {
    let options = backend.extra.get("backend/http/client");
    options.is_some_and(|options| options[flag] == true)
}
