//! `backend/http/client`: how a backend is asked. KrakenD's community edition reads only `send_body_on_redirect`.

use serde_json::Value;

use super::{Notes, Options, enterprise_only};
use crate::config::Backend;

const AGAIN: &str = "send_body_on_redirect";
const NO_REDIRECT: &str = "no_redirect";
const ENTERPRISE: [&str; 2] = ["client_tls", "proxy_address"];

pub fn check(options: &Value, notes: &mut Notes) {
    for name in ENTERPRISE {
        if options.get(name).is_some() {
            notes.doubt(format!("/{name}"), enterprise_only(name));
        }
    }
    notes.needs_embedded(options, NO_REDIRECT);
    let mut options = Options::new(options, notes);
    ENTERPRISE.iter().for_each(|name| options.leave(name));
    options.flag(AGAIN);
    options.flag(NO_REDIRECT);
    options.end();
}

/// Whether a redirect that keeps the method gets the client's body as well.
pub fn sends_again(backend: &Backend) -> bool {
    is_set(backend, AGAIN)
}

pub fn follows_redirects(backend: &Backend) -> bool {
    !is_set(backend, NO_REDIRECT)
}

fn is_set(backend: &Backend, flag: &str) -> bool {
    let options = backend.extra.get("backend/http/client");
    options.is_some_and(|options| options[flag] == true)
}
