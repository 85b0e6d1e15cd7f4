//! Reports per-client rate limits that cannot identify clients as their author expects.

use http::HeaderName;
use http::header::AUTHORIZATION;
use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject};
use super::protections::FindingScope;
use super::response_filters::namespace;
use crate::config::model::ServiceConfig;
use crate::features::qos::ratelimit::{shared, tiered};
use crate::features::{API_KEYS_NAMESPACE, ServiceAuthentication};

/// A per-client limit's options, with their pointer.
type ClientLimit<'v> = (String, &'v Value);

/// The per-client limits in these namespaces, and in the tiers.
pub(super) fn client_limits<'v>(
    object: &ConfigObject<'v>,
    namespaces: &[&str],
) -> Vec<ClientLimit<'v>> {
    let mut limits: Vec<_> = namespaces
        .iter()
        .filter_map(|it| namespace(object, it))
        .collect();
    if let Some((pointer, options)) = namespace(object, tiered::NAMESPACE) {
        for (index, tier) in options["tiers"]
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
        {
            limits.extend(
                ["ratelimit", "ratelimit_redis"]
                    .map(|it| (format!("{pointer}/tiers/{index}/{it}"), &tier[it])),
            );
        }
    }
    limits.retain(|it| it.1["client_max_rate"].as_f64() > Some(0.0));
    limits
}

pub(super) fn strategy(options: &Value) -> String {
    options["strategy"]
        .as_str()
        .unwrap_or_default()
        .to_lowercase()
}

pub fn check_endpoint(linter: &mut ConfigLinter, endpoint: &ConfigObject<'_>, path: &str) {
    for (pointer, options) in client_limits(
        endpoint,
        &["qos/ratelimit/router", shared::ENDPOINT_NAMESPACE],
    ) {
        let key = options["key"].as_str().unwrap_or_default();
        let is_in_path = [format!("{{{key}}}"), format!(":{key}")]
            .iter()
            .any(|it| path.contains(it));
        if strategy(options) == "param" && !key.is_empty() && !is_in_path {
            let message = format!(
                "the path has no parameter {key:?}, so every request gets 429; name one of its parameters, without braces"
            );
            let pointer = format!("{pointer}/key");
            linter.findings.mark_failing_setting(pointer.clone());
            linter.warn_at_value("ignored-key", pointer, message);
        }
    }
}

/// Whether a limit goes by a header for credentials, and an endpoint reads them from another header or from the query.
fn misses_credentials(options: &Value, config: &ServiceConfig) -> bool {
    let header = options["key"]
        .as_str()
        .and_then(|it| it.parse::<HeaderName>().ok());
    let (Some(header), Ok(auth)) = (header, ServiceAuthentication::new(config)) else {
        return false;
    };
    let mut used = auth.key_headers.iter().chain(&auth.token_headers);
    (header == AUTHORIZATION || used.clone().any(|it| *it == header))
        && (!auth.key_redactor.is_empty() || used.any(|it| *it != header))
}

/// Checks the shared and tiered limits against the headers that the service's checks set.
pub fn check_service(linter: &mut ConfigLinter, root: &ConfigObject<'_>, config: &ServiceConfig) {
    let mut auth = None;
    for object in std::iter::once(root.clone()).chain(root.objects("endpoints")) {
        for (pointer, options) in client_limits(
            &object,
            &[shared::SERVICE_NAMESPACE, shared::ENDPOINT_NAMESPACE],
        ) {
            let message = match strategy(options).as_str() {
                "param" if object.pointer.is_empty() => {
                    "with the strategy \"param\", every endpoint without this parameter responds with 429; limit the endpoints that have it"
                }
                "header"
                    if !pointer.contains("/tiers/")
                        && object.pointer.is_empty()
                        && misses_credentials(options, config) =>
                {
                    "some endpoints take their key or token from elsewhere; there a client gets 429 without this header, and a new bucket with each value of it; set this limit on the endpoints, or in a tier"
                }
                _ => continue,
            };
            linter.warn_if_embedded("option", pointer, message);
        }
        let Some((pointer, options)) = namespace(&object, tiered::NAMESPACE) else {
            continue;
        };
        let auth = auth.get_or_insert_with(|| ServiceAuthentication::new(config).ok());
        let header = options["tier_key"].as_str().and_then(|it| it.parse().ok());
        let Some((auth, header)) = auth.as_ref().zip(header) else {
            continue;
        };
        if !auth.is_identity_header(&header) {
            report_chosen_tier(linter, &object, &pointer, options);
        } else if auth.api_keys.role_header == Some(header) {
            check_roles(linter, &object);
        }
    }
}

/// Reports tiers whose header the client can set. Without a tier for all others, it can avoid every limit.
fn report_chosen_tier(
    linter: &mut ConfigLinter,
    owner: &ConfigObject<'_>,
    pointer: &str,
    options: &Value,
) {
    const CAUSE: &str = "no key or token check sets this header, so a client can choose its tier unless a proxy overwrites it; name it in \"propagate_role\" or \"propagate_claims\"";
    let pointer = format!("{pointer}/tier_key");
    let mut tiers = options["tiers"].as_array().into_iter().flatten();
    if tiers.any(|tier| tier["tier_value_as"] == "*") {
        return linter.warn_if_embedded("option", pointer, CAUSE);
    }
    let scope = if owner.pointer.is_empty() {
        FindingScope::service()
    } else {
        FindingScope::endpoint(owner)
    };
    let message = format!(
        "a request that matches no tier is not limited, and {CAUSE}, or end with a tier that has \"tier_value_as\": \"*\""
    );
    linter.with_scope(scope, |linter| linter.warn_no_effect(pointer, &message));
}

/// Reports the endpoints under these tiers by role on which all keys have the same role.
fn check_roles(linter: &mut ConfigLinter, with_tiers: &ConfigObject<'_>) {
    for endpoint in std::iter::once(with_tiers.clone()).chain(with_tiers.objects("endpoints")) {
        if let Some((pointer, options)) = namespace(&endpoint, API_KEYS_NAMESPACE)
            && !endpoint.pointer.is_empty()
            && options["roles"].as_array().is_none_or(Vec::is_empty)
        {
            let message = "tiers go by role, but without \"roles\" every key has the role \"ANY\" here; list the roles that may call this endpoint";
            linter.warn_if_embedded("option", pointer, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::check::{CheckStrictness, check};

    fn report(service: Value, endpoint: Value) -> String {
        let document = json!({
            "version": 3,
            "extra_config": service,
            "endpoints": [{
                "endpoint": "/a",
                "backend": [{"host": ["http://b"], "url_pattern": "/"}],
                "extra_config": endpoint,
            }],
        });
        check(document.to_string().as_bytes(), CheckStrictness::Strict).to_string()
    }

    #[test]
    fn a_service_limit_that_misses_an_endpoints_credentials_gets_a_warning() {
        for (strategy, is_reported) in [("header", false), ("query_string", true)] {
            let limit = json!({"client_max_rate": 5, "strategy": "header", "key": "Authorization"});
            let report = report(
                json!({"qos/ratelimit/service/redis": limit}),
                json!({"auth/api-keys": {"strategy": strategy}}),
            );
            assert_eq!(report.contains("from elsewhere"), is_reported, "{report}");
        }
    }

    #[test]
    fn tiers_by_role_on_an_endpoint_without_roles_get_a_warning() {
        let tier = json!({"tier_value": "gold", "ratelimit_redis": {"max_rate": 5}});
        let service = json!({
            "auth/api-keys": {"propagate_role": "X-Plan"},
            "qos/ratelimit/tiered": {"tier_key": "X-Plan", "tiers": [tier]},
        });
        for (keys, is_reported) in [(json!({}), true), (json!({"roles": ["gold"]}), false)] {
            let report = report(service.clone(), json!({"auth/api-keys": keys}));
            assert_eq!(report.contains("tiers go by role"), is_reported, "{report}");
        }
    }
}
