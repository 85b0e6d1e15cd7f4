//! Refuses a document of which the check says that every request to an endpoint fails. Gateways
//! serve such a document, and a mistake that serves already blocks no other change.

use std::collections::BTreeSet;

use bytes::Bytes;
use krakend_document::{EndpointKey, backends, endpoint_key, namespace, namespaces_of};
use krakend_domain::FleetName;
use krakend_gateway::{CheckStrictness, ConfigReport, Finding, FindingSeverity};
use serde_json::Value;

use crate::composition::{endpoints_of, split_endpoint_pointer};
use crate::{AdmissionContext, FleetComposer, PublishError};

/// The namespaces of backends that call no host, by the beginning of their names.
const HOSTLESS_BACKENDS: [&str; 6] = [
    "backend/amqp",
    "backend/lambda",
    "backend/pubsub",
    "backend/static-filesystem",
    "plugin/http-client",
    "workflow",
];

/// `report` has the warnings about `document`.
pub async fn refuse_new_outages<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    document: &Bytes,
    report: &ConfigReport,
) -> Result<(), PublishError<C::Error>> {
    let failures = report.warnings().filter(|finding| finding.fails_requests);
    let failures = Vec::from_iter(failures.cloned());
    if failures.is_empty() {
        return Ok(());
    }
    let composer = FleetComposer::new(&context.latest_state().await?, fleet);
    let document = document.clone();
    let compare = move || {
        let serving = composer.document(composer.serving_version());
        new_outages(failures, &document, &serving.unwrap_or_default())
    };
    let errors = context.run(compare).await?;
    if errors.is_empty() {
        return Ok(());
    }
    Err(PublishError::Invalid(ConfigReport::from_findings(errors)))
}

/// The failures that the serving document does not have in the same endpoint, as errors.
fn new_outages(mut failures: Vec<Finding>, document: &[u8], serving: &[u8]) -> Vec<Finding> {
    let serving_endpoints = endpoints_of(serving);
    let serving_report = krakend_gateway::check(serving, CheckStrictness::Lenient);
    let known = serving_report.findings.iter();
    let known = known.filter(|finding| finding.fails_requests);
    let known = BTreeSet::from_iter(known.map(|finding| identity(finding, &serving_endpoints)));
    let endpoints = endpoints_of(document);
    failures.retain(|finding| {
        let endpoint = endpoint_of(finding, &endpoints);
        !known.contains(&identity(finding, &endpoints))
            && !endpoint.is_some_and(|endpoint| responds_without_host(finding, endpoint))
    });
    for finding in &mut failures {
        finding.severity = FindingSeverity::Error;
    }
    failures
}

fn endpoint_of<'e>(finding: &Finding, endpoints: &'e [Value]) -> Option<&'e Value> {
    let (index, _) = split_endpoint_pointer(&finding.pointer)?;
    endpoints.get(index)
}

/// Identifies a finding across versions, in which its endpoint may move.
fn identity(finding: &Finding, endpoints: &[Value]) -> (Option<EndpointKey>, &'static str) {
    (
        endpoint_of(finding, endpoints).map(endpoint_key),
        finding.code,
    )
}

/// A static response, a plugin or another kind of backend makes a missing host harmless.
fn responds_without_host(finding: &Finding, endpoint: &Value) -> bool {
    let is_static =
        |owner| namespace(owner, "proxy").is_some_and(|proxy| proxy["static"].is_object());
    let is_hostless = |backend| {
        let namespaces = namespaces_of(backend);
        let mut names = namespaces.keys();
        names.any(|name| HOSTLESS_BACKENDS.iter().any(|kind| name.starts_with(kind)))
    };
    matches!(finding.code, "no-host" | "bad-host")
        && (is_static(endpoint)
            || backends(endpoint).any(|backend| is_static(backend) || is_hostless(backend)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn endpoint(path: &str, backend: Value) -> Value {
        json!({"endpoint": path, "backend": [backend]})
    }

    fn refused(endpoints: &[Value], serving: &[Value]) -> Vec<&'static str> {
        let text = |endpoints| json!({"version": 3, "endpoints": endpoints}).to_string();
        let document = text(endpoints);
        let mut failures =
            krakend_gateway::check(document.as_bytes(), CheckStrictness::Lenient).findings;
        failures.retain(|finding| finding.fails_requests);
        let errors = new_outages(failures, document.as_bytes(), text(serving).as_bytes());
        errors.iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn each_setting_that_fails_every_request_is_refused() {
        let sound = json!({"host": ["http://a"], "url_pattern": "/"});
        let with = |name: &str, options: Value| {
            let mut endpoint = endpoint("/a", sound.clone());
            endpoint["extra_config"] = json!({name: options});
            endpoint
        };
        let limit = json!({"client_max_rate": 1, "strategy": "param", "key": "id"});
        let validator = json!({"alg": "RS256", "jwk_url": "http://id/keys"});
        for (broken, code) in [
            (endpoint("/a", json!({"url_pattern": "/"})), "no-host"),
            (
                endpoint(
                    "/a",
                    json!({"host": ["a"], "sd": "dns", "url_pattern": "/"}),
                ),
                "bad-host",
            ),
            (
                endpoint("/a", json!({"host": ["a:99999"], "url_pattern": "/"})),
                "bad-host",
            ),
            (with("qos/ratelimit/router", limit), "ignored-key"),
            (with("auth/validator", validator), "doubtful-option"),
        ] {
            assert_eq!(refused(&[broken], &[]), [code]);
        }
        assert!(refused(&[endpoint("/a", sound.clone())], &[]).is_empty());
    }

    #[test]
    fn a_failure_that_serves_excuses_only_its_own_endpoint() {
        let hostless = |path| endpoint(path, json!({"url_pattern": "/"}));
        let both = [hostless("/new"), hostless("/old")];
        assert_eq!(refused(&both, &[hostless("/old")]), ["no-host"]);
    }

    #[test]
    fn a_backend_that_calls_no_host_needs_none() {
        let lambda =
            json!({"url_pattern": "/", "extra_config": {"backend/lambda": {"function_name": "f"}}});
        assert!(refused(&[endpoint("/a", lambda)], &[]).is_empty());
    }
}
