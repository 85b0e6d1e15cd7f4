//! The two documents of a scenario, from which the impact of its change is derived as a manager derives it.

use krakend_domain::{ChangeImpact, RolloutChange};
use serde_json::{Value, json};

use crate::random::SeededRng;
use crate::scenario::{EndpointModel, FaultKind, RolloutScenario, RouteChange};

/// Half of the harmless changes touch an endpoint's backends, and half its validator.
pub fn impact(scenario: &RolloutScenario) -> ChangeImpact {
    let mut random = SeededRng::new(scenario.seed, 4);
    let mut old = Vec::new();
    let mut new = Vec::new();
    for (index, model) in scenario.endpoints.iter().enumerate() {
        let before = endpoint(model, &model.path);
        let mut after = before.clone();
        if model.is_changed {
            let fault = scenario.fault.filter(|fault| fault.affects(index));
            let loses_validator = fault.map(|fault| fault.kind == FaultKind::LostValidator);
            after["timeout"] = json!("3s");
            if random.chance(0.5) || loses_validator == Some(true) {
                after["extra_config"]["auth/validator"]["leeway"] = json!("1m");
            }
            if random.chance(0.5) || loses_validator == Some(false) {
                after["backend"][0]["group"] = json!("data");
            }
        }
        match model.route_change {
            RouteChange::None => new.push(after),
            RouteChange::Added => {
                new.push(after);
                continue;
            }
            RouteChange::Removed => {}
            RouteChange::Shadowed => {
                after["endpoint"] = json!(model.narrower_path());
                after["backend"][0]["url_pattern"] = json!(model.narrower_path());
                new.extend([before.clone(), after]);
            }
        }
        old.push(before);
    }
    let [old, new] = [old, new].map(|endpoints| json!({"version": 3, "endpoints": endpoints}));
    krakend_publishing::diff::impact(old, new, RolloutChange::Version)
}

fn endpoint(model: &EndpointModel, path: &str) -> Value {
    let mut backend = json!({"host": ["http://backend"], "url_pattern": path});
    if model.cache.is_some() {
        backend["extra_config"] = json!({"qos/http-cache": {}});
    }
    let validator = json!({"auth/validator": {"alg": "RS256"}});
    json!({"endpoint": path, "extra_config": validator, "backend": [backend]})
}
