//! `backend/http/client`: how a backend is asked. KrakenD's community edition reads one option of it.

use serde_json::Value;

use super::{Notes, Options, enterprise_only};
use crate::config::Backend;

const AGAIN: &str = "send_body_on_redirect";
const ENTERPRISE: [&str; 3] = ["client_tls", "no_redirect", "proxy_address"];

pub fn check(options: &Value, notes: &mut Notes) {
    for name in ENTERPRISE {
        if options.get(name).is_some() {
            notes.doubt(format!("/{name}"), enterprise_only(name));
        }
    }
    let mut options = Options::new(options, notes);
    ENTERPRISE.iter().for_each(|name| options.leave(name));
    options.flag(AGAIN);
    options.end();
}

/// Whether a redirect that keeps the method gets the client's body as well.
pub fn sends_again(backend: &Backend) -> bool {
    let options = backend.extra.get("backend/http/client");
    options.is_some_and(|options| options.get(AGAIN) == Some(&Value::Bool(true)))
}
