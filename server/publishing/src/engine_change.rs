//! Refuses a change from the embedded gateway to KrakenD that turns a protection off without
//! declaring that.

use krakend_document::{Edition, NamespaceSpec, backends, endpoint_key, namespaces_of, route};
use krakend_domain::{
    EndpointPattern, ExpectedFinding, FindingKind, FleetName, GatewayKind, JudgeOptions,
    RolloutOptions,
};
use krakend_gateway::ip_filter_plugin;
use serde_json::Value;

use crate::composition::endpoints_of;
use crate::diff::{Consequence, ConsequenceKind};
use crate::document::parse_text;
use crate::{
    AdmissionContext, AdmissionError, ComposeError, FleetComposer, PublishError, losses,
    running_nodes,
};

/// The managers cannot know which edition the nodes would start. So the protections of KrakenD
/// Enterprise count as lost too, and its users declare them.
pub async fn admit_change_to_krakend<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    options: &RolloutOptions,
    judge: &JudgeOptions,
) -> Result<(), PublishError<C::Error>> {
    let state = context.latest_state().await?;
    let has_embedded_nodes =
        running_nodes(&state, fleet).any(|node| node.gateway == GatewayKind::Embedded);
    let is_exempt =
        options.urgent.is_some() || context.submitter(&state, fleet).override_reason.is_some();
    let serving = state.serving_version(fleet);
    if !has_embedded_nodes || is_exempt || serving == 0 || !state.has_change_level() {
        return Ok(());
    }
    let composer = FleetComposer::new(&state, fleet);
    let find =
        move || -> Result<_, ComposeError> { lost_protections(&composer.document(serving)?) };
    let lost = context.run(find).await??;
    match losses::uncovered(judge, &lost, |_| false) {
        Some(undeclared) => Err(AdmissionError::UndeclaredLosses(undeclared).into()),
        None => Ok(()),
    }
}

fn lost_protections(document: &[u8]) -> Result<Vec<Consequence>, ComposeError> {
    let loss = |subject: &str, name: &str, endpoint: Option<EndpointPattern>| Consequence {
        kind: ConsequenceKind::LostProtection,
        description: format!("{subject} loses {name:?} on KrakenD CE"),
        declaration: Some(ExpectedFinding {
            kind: FindingKind::LostProtection,
            endpoint,
        }),
    };
    let mut lost = Vec::new();
    for name in ignored_protections(&parse_text(document)?) {
        lost.push(loss("the service", name, None));
    }
    for endpoint in endpoints_of(document) {
        let (path, method) = endpoint_key(&endpoint);
        let pattern = EndpointPattern {
            method: Some(method),
            path,
        };
        let owners = [&endpoint].into_iter().chain(backends(&endpoint));
        for name in owners.flat_map(ignored_protections) {
            lost.push(loss(&route(&endpoint), name, Some(pattern.clone())));
        }
    }
    lost.dedup();
    Ok(lost)
}

/// The protections of a service, an endpoint or a backend that KrakenD CE does not apply.
fn ignored_protections(owner: &Value) -> Vec<&str> {
    let mut ignored = Vec::new();
    for (name, options) in namespaces_of(owner) {
        let is_unknown_to_krakend = NamespaceSpec::find(name)
            .is_some_and(|spec| spec.edition != Edition::Community && spec.effect.protects());
        let has_payload_limit = matches!(name, "router" | "proxy")
            && options["max_payload"]
                .as_u64()
                .is_some_and(|bytes| bytes > 0);
        if is_unknown_to_krakend {
            ignored.push(name);
        } else if has_payload_limit {
            ignored.push("max_payload");
        } else if name.starts_with("plugin/") && ip_filter_plugin(options).is_some() {
            ignored.push("ip-filter");
        }
    }
    ignored
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_protections_that_krakend_ce_ignores_are_lost() {
        let document = json!({
            "extra_config": {"qos/ratelimit/service": {"max_rate": 5}, "router": {"max_payload": 9}},
            "endpoints": [
                {"endpoint": "/a", "extra_config": {"auth/validator": {}, "modifier/response-headers": {}}},
                {"endpoint": "/b", "backend": [{"extra_config": {"krakend-node/concurrency": {}}}]},
            ],
        });
        let lost = lost_protections(document.to_string().as_bytes()).expect("a document");
        assert_eq!(
            Vec::from_iter(lost.iter().map(Consequence::with_flag)),
            [
                r#"the service loses "qos/ratelimit/service" on KrakenD CE: --expect 'lost-protection'"#,
                r#"the service loses "max_payload" on KrakenD CE: --expect 'lost-protection'"#,
                r#"GET /b loses "krakend-node/concurrency" on KrakenD CE: --expect 'lost-protection:GET /b'"#,
            ]
        );
    }
}
