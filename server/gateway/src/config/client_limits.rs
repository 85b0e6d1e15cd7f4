//! Reports a per-client rate limit that identifies clients by a path parameter which its endpoint lacks.

use super::linter::{ConfigLinter, ConfigObject};
use super::response_filters::namespace;

pub fn check_endpoint(linter: &mut ConfigLinter, endpoint: &ConfigObject<'_>, path: &str) {
    let Some((pointer, options)) = namespace(endpoint, "qos/ratelimit/router") else {
        return;
    };
    let text = |name| options[name].as_str().unwrap_or_default();
    let key = text("key");
    let is_by_parameter = text("strategy").eq_ignore_ascii_case("param")
        && options["client_max_rate"].as_f64() > Some(0.0);
    let is_in_path = [format!("{{{key}}}"), format!(":{key}")]
        .iter()
        .any(|it| path.contains(it));
    if is_by_parameter && !key.is_empty() && !is_in_path {
        let message = format!(
            "the path has no parameter {key:?}, so every request gets 429; name one of its parameters, without braces"
        );
        linter.warn_at_value("ignored-key", format!("{pointer}/key"), message);
    }
}
