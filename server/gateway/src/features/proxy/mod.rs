//! `proxy`: the options for how an endpoint calls and combines its backends. Each mode is implemented in its own file.

pub mod concurrent;
pub mod flatmap;
pub mod sequential;
pub mod shadow;
pub mod static_response;

use krakend_document::SyntaxVersion;
use serde_json::Value;

use self::flatmap::FlatmapFilter;
use super::option_reader::OptionReader as Reader;
use super::{Diagnostics, ignored_by_community_edition};
use crate::config::{AffectedGateways, EndpointConfig, is_zero_value, parse_duration};

pub const NAMESPACE: &str = "proxy";

const SEQUENTIAL: &str = "sequential";
const PROPAGATED: &str = "sequential_propagated_params";
const STRATEGY: &str = "strategy";
const SANDBOXED: &str = "force_sandboxed_request";
const MAX_PAYLOAD: &str = "max_payload";
const ESCAPE_URL_PARAMS: &str = "escape_url_params";
const SHADOW: &str = "shadow";
const SHADOW_TIMEOUT: &str = "shadow_timeout";

/// The `proxy` options of an endpoint.
#[derive(Debug, Default)]
pub struct ProxyOptions {
    /// Whether the backends are called one after another, in the configuration's order.
    pub is_sequential: bool,
    /// Whether every backend gets its own copy of the request body, whatever its method.
    pub is_sandboxed: bool,
    /// Parameters from earlier responses that every later backend gets, such as `resp0_token`.
    pub propagated: Vec<String>,
    /// The filter that is applied to the merged response.
    pub flatmap: Option<FlatmapFilter>,
    /// The largest request body in bytes, in place of the router's; 0 for no limit.
    pub max_payload: Option<u64>,
}

impl ProxyOptions {
    pub fn for_endpoint(endpoint: &EndpointConfig) -> Self {
        let Some(options) = endpoint.extra.get(NAMESPACE) else {
            return ProxyOptions::default();
        };
        let propagated = options.get(PROPAGATED).and_then(Value::as_array);
        let propagated = propagated.into_iter().flatten().filter_map(Value::as_str);
        let is_v4 = endpoint.syntax == SyntaxVersion::V4;
        ProxyOptions {
            is_sequential: match options.get(STRATEGY).filter(|_| is_v4) {
                Some(strategy) => strategy == SEQUENTIAL,
                None => options[SEQUENTIAL] == true,
            },
            is_sandboxed: is_v4 && options[SANDBOXED] == true,
            propagated: propagated.map(str::to_owned).collect(),
            flatmap: FlatmapFilter::from_options(options),
            max_payload: options[MAX_PAYLOAD].as_f64().map(|it| it as u64),
        }
    }
}

/// Returns `Some` for a shadow backend, which gets copies of requests and whose responses are discarded. The inner value is its
/// `shadow_timeout`.
pub fn shadow(backend: &crate::config::BackendConfig) -> Option<Option<std::time::Duration>> {
    let options = backend.extra.get(NAMESPACE)?;
    let timeout = options.get(SHADOW_TIMEOUT).and_then(Value::as_str);
    let timeout = timeout.and_then(|it| parse_duration(it).ok());
    (options.get(SHADOW) == Some(&Value::Bool(true))).then_some(timeout)
}

pub fn escapes_url_params(backend: &crate::config::BackendConfig) -> bool {
    let options = backend.extra.get(NAMESPACE);
    options.is_some_and(|options| options[ESCAPE_URL_PARAMS] == true)
}

/// Validates the `proxy` options of an endpoint.
pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    check_version_4_options(options, diagnostics);
    static_response::check(options, diagnostics);
    flatmap::check(options, diagnostics);
    if !is_zero_value(&options[MAX_PAYLOAD]) {
        let message = ignored_by_community_edition(MAX_PAYLOAD);
        diagnostics.no_effect(AffectedGateways::CommunityEdition, "/max_payload", message);
    }
    if options[ESCAPE_URL_PARAMS] == true {
        let message = "an endpoint's \"escape_url_params\" escapes nothing; move it to the \"proxy\" of each backend";
        diagnostics.no_effect(AffectedGateways::All, "/escape_url_params", message);
    }
    let mut options = Reader::new(options, diagnostics);
    options.integer(MAX_PAYLOAD);
    options.flag(SEQUENTIAL);
    options.mark_known(ESCAPE_URL_PARAMS);
    options.mark_known(STRATEGY);
    options.flag(SANDBOXED);
    options.strings(PROPAGATED);
    if !matches!(options.string("combiner"), "" | "default") {
        let message = "the combiner is unknown, so KrakenD uses \"default\"; remove it";
        options.warn("combiner", message);
    }
    options.mark_known(static_response::NAME);
    options.mark_known(flatmap::NAME);
    options.finish();
}

fn check_version_4_options(options: &Value, diagnostics: &mut Diagnostics) {
    if diagnostics.syntax == SyntaxVersion::V3 {
        for name in [STRATEGY, SANDBOXED]
            .into_iter()
            .filter(|name| options.get(name).is_some())
        {
            diagnostics.suspicious(
                format!("/{name}"),
                format!("{name:?} is ignored in version 3; it needs \"version\": 4"),
            );
        }
        return;
    }
    let message = match options.get(STRATEGY) {
        None => return,
        Some(strategy) if strategy == SEQUENTIAL => return,
        Some(strategy) if strategy != "parallel" => {
            "KrakenD CE calls the backends in parallel with this strategy; write \"parallel\" or \"sequential\""
        }
        Some(_) if options[SEQUENTIAL] == true => {
            "the strategy \"parallel\" overrides \"sequential\": true; remove one of them"
        }
        Some(_) => return,
    };
    diagnostics.suspicious(format!("/{STRATEGY}"), message);
}

/// Validates the `proxy` options of a backend.
pub fn check_backend(options: &Value, diagnostics: &mut Diagnostics) {
    flatmap::check(options, diagnostics);
    if options[ESCAPE_URL_PARAMS] == true {
        let message = "KrakenD before 3.0.8 ignores \"escape_url_params\", so a value can add segments to the backend's path";
        diagnostics.no_effect(AffectedGateways::OldKrakend, "/escape_url_params", message);
    }
    let mut options = Reader::new(options, diagnostics);
    options.flag(ESCAPE_URL_PARAMS);
    options.flag(SHADOW);
    let timeout = options.string(SHADOW_TIMEOUT);
    if !timeout.is_empty() && parse_duration(timeout).is_err() {
        let message = "shadow_timeout must be a duration such as \"2s\"; otherwise KrakenD uses the endpoint's timeout";
        options.warn(SHADOW_TIMEOUT, message);
    }
    options.mark_known(flatmap::NAME);
    options.finish_with_restricting(&[ESCAPE_URL_PARAMS]);
}
