//! `proxy`: how an endpoint's backends work together. These are its options; each way has a file of its own.

use serde_json::Value;

use super::Notes;
use super::options::Options as Reader;
use super::proxy_flatmap::{self, Flatmap};
use super::proxy_static;
use crate::config::{Endpoint, parse_duration};

pub const NAMESPACE: &str = "proxy";

const SEQUENTIAL: &str = "sequential";
const PROPAGATED: &str = "sequential_propagated_params";
const SHADOW: &str = "shadow";
const SHADOW_TIMEOUT: &str = "shadow_timeout";

/// What an endpoint asks for.
#[derive(Debug, Default)]
pub struct Options {
    /// One backend after the other, in the configuration's order.
    pub is_sequential: bool,
    /// Parts of earlier answers that every later backend gets, such as `resp0_token`.
    pub propagated: Vec<String>,
    /// Works on the merged answer.
    pub flatmap: Option<Flatmap>,
}

impl Options {
    pub fn of(endpoint: &Endpoint) -> Self {
        let Some(options) = endpoint.extra.get(NAMESPACE) else {
            return Options::default();
        };
        let propagated = options.get(PROPAGATED).and_then(Value::as_array);
        let propagated = propagated.into_iter().flatten().filter_map(Value::as_str);
        Options {
            is_sequential: options.get(SEQUENTIAL) == Some(&Value::Bool(true)),
            propagated: propagated.map(str::to_owned).collect(),
            flatmap: Flatmap::of(options),
        }
    }
}

/// Whether a backend gets copies of the requests, and nobody its answers; with its own timeout.
pub fn shadow(backend: &crate::config::Backend) -> Option<Option<std::time::Duration>> {
    let options = backend.extra.get(NAMESPACE)?;
    let timeout = options.get(SHADOW_TIMEOUT).and_then(Value::as_str);
    let timeout = timeout.and_then(|it| parse_duration(it).ok());
    (options.get(SHADOW) == Some(&Value::Bool(true))).then_some(timeout)
}

/// At an endpoint.
pub fn check(options: &Value, notes: &mut Notes) {
    proxy_static::check(options, notes);
    proxy_flatmap::check(options, notes);
    let mut options = Reader::new(options, notes);
    options.flag(SEQUENTIAL);
    options.texts(PROPAGATED);
    if !matches!(options.text("combiner"), "" | "default") {
        let message = "the combiner is unknown, so KrakenD uses \"default\"; remove it";
        options.warn("combiner", message);
    }
    options.leave(proxy_static::NAME);
    options.leave(proxy_flatmap::NAME);
    options.end();
}

/// At a backend.
pub fn check_backend(options: &Value, notes: &mut Notes) {
    proxy_flatmap::check(options, notes);
    let mut options = Reader::new(options, notes);
    options.flag(SHADOW);
    let timeout = options.text(SHADOW_TIMEOUT);
    if !timeout.is_empty() && parse_duration(timeout).is_err() {
        let message = "shadow_timeout must be a duration such as \"2s\"; otherwise KrakenD uses the endpoint's timeout";
        options.warn(SHADOW_TIMEOUT, message);
    }
    options.leave(proxy_flatmap::NAME);
    options.end();
}
