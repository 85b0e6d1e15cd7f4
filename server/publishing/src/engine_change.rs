//! Refuses a change from the embedded gateway to KrakenD that turns a protection off without
//! declaring that.

use std::collections::BTreeSet;

use krakend_document::endpoint_key;
use krakend_domain::{
    EndpointPattern, ExpectedFinding, FindingKind, FleetName, GatewayKind, JudgeOptions,
    RolloutOptions,
};
use krakend_gateway::{ProtectionGap, ServingGateways, protection_gaps};

use crate::composition::endpoints_of;
use crate::diff::{Consequence, ConsequenceKind};
use crate::{
    AdmissionContext, AdmissionError, ComposeError, FleetComposer, PublishError, losses,
    running_nodes,
};

/// The managers cannot know which edition or release the nodes would start. So whatever an old KrakenD
/// CE ignores counts as lost, and the users of others declare it.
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
    if !has_embedded_nodes || is_exempt || serving == 0 {
        return Ok(());
    }
    let composer = FleetComposer::new(&state, fleet);
    let find =
        move || -> Result<_, ComposeError> { Ok(lost_protections(&composer.document(serving)?)) };
    let lost = context.run(find).await??;
    match losses::uncovered(judge, &lost, |_| false) {
        Some(undeclared) => Err(AdmissionError::UndeclaredLosses(undeclared).into()),
        None => Ok(()),
    }
}

fn lost_protections(document: &[u8]) -> Vec<Consequence> {
    let known = protection_gaps(document, ServingGateways::default());
    let known = BTreeSet::from_iter(known.into_iter().map(|gap| gap.subject));
    let community = ServingGateways {
        has_krakend: true,
        has_community_edition: true,
        has_old_krakend: true,
        all_name_proxies: false,
    };
    let endpoints = endpoints_of(document);
    let to_loss = |gap: ProtectionGap| {
        let endpoint = gap.endpoint_index().and_then(|index| endpoints.get(index));
        let endpoint = endpoint
            .map(endpoint_key)
            .map(|(path, method)| EndpointPattern {
                method: Some(method),
                path,
            });
        Consequence {
            kind: ConsequenceKind::LostProtection,
            description: format!(
                "depending on the nodes' KrakenD, which is unknown yet, {}",
                gap.message
            ),
            declaration: Some(ExpectedFinding {
                kind: FindingKind::LostProtection,
                endpoint,
            }),
        }
    };
    let gaps = protection_gaps(document, community).into_iter();
    gaps.filter(|gap| !known.contains(&gap.subject))
        .map(to_loss)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_protections_that_krakend_ce_ignores_are_lost() {
        let validator = json!({"alg": "RS256", "jwk_url": "https://k"});
        let backends = json!([{"url_pattern": "/a"}, {"url_pattern": "/b"}]);
        let document = json!({
            "version": 3,
            "host": ["http://b"],
            "extra_config": {"qos/ratelimit/service": {"max_rate": 5}, "router": {"max_payload": 9}},
            "endpoints": [
                {"endpoint": "/a", "backend": backends, "extra_config": {"auth/validator": validator, "auth/validater": {}}},
                {"endpoint": "/b", "backend": [{"extra_config": {"krakend-node/concurrency": {"max_calls": 1}}}]},
                {"endpoint": "/c", "backend": backends, "extra_config": {"modifier/lua-proxy": {"post": "f()"}}},
            ],
        });
        let lost = lost_protections(document.to_string().as_bytes());
        let declarations = lost
            .iter()
            .map(|loss| loss.declaration.as_ref().unwrap().to_string());
        assert_eq!(
            Vec::from_iter(declarations),
            [
                "lost-protection",
                "lost-protection",
                "lost-protection:GET /b",
                "lost-protection:GET /c"
            ]
        );
    }
}
