//! Checks that a required limit or filter can reject a request.

use krakend_document::{backends, namespace};
use krakend_domain::Team;
use serde_json::Value;

const RATES: &[&str] = &["max_rate", "client_max_rate"];
const SCRIPTS: &[&str] = &["pre", "post"];
const SHADOW_MODE: &str = "shadow_mode";

/// Returns a message for each required namespace that the endpoint has without an effect.
pub(crate) fn ineffective_requirements(team: &Team, endpoint: &Value) -> Vec<String> {
    let mut messages = Vec::new();
    for (name, fixed) in &team.required {
        let fixed: Value = serde_json::from_str(fixed).unwrap_or_default();
        let owners = [endpoint].into_iter().chain(backends(endpoint));
        let mut written = owners.filter_map(|owner| namespace(owner, name));
        if let Some(advice) = written.find_map(|options| missing_effect(name, options, &fixed)) {
            messages.push(format!(
                "{name:?} is required, and would reject no request: {advice}"
            ));
        }
    }
    messages
}

/// Says what the options lack, if they have no effect.
fn missing_effect(name: &str, options: &Value, fixed: &Value) -> Option<String> {
    if options[SHADOW_MODE] == true && fixed[SHADOW_MODE] != true {
        return Some(format!("remove {SHADOW_MODE:?}"));
    }
    let enabling = match name {
        "qos/ratelimit/router" | "qos/ratelimit/router/redis" => RATES,
        "qos/ratelimit/proxy" => &["max_rate"],
        "krakend-node/concurrency" => &["max_calls"],
        "security/bot-detector" => &["deny", "patterns", "empty_user_agent_is_bot"],
        "modifier/lua-endpoint" | "modifier/lua-proxy" | "modifier/lua-backend" => SCRIPTS,
        "krakend-node/ip-filter" if allows_every_address(options) => {
            return Some("allow fewer addresses than all".into());
        }
        "krakend-node/ip-filter" => &["CIDR"],
        "qos/ratelimit/tiered" => {
            let mut tiers = options["tiers"].as_array().into_iter().flatten();
            let limits = |tier: &Value| {
                has_any(&tier["ratelimit"], RATES) || has_any(&tier["ratelimit_redis"], RATES)
            };
            if tiers.any(limits) {
                return None;
            }
            return Some("give a tier a rate above 0".into());
        }
        _ => return None,
    };
    if has_any(options, enabling) {
        return None;
    }
    let names = Vec::from_iter(enabling.iter().map(|option| format!("{option:?}")));
    Some(format!(
        "set {} to something other than 0 or empty",
        names.join(" or ")
    ))
}

fn has_any(options: &Value, names: &[&str]) -> bool {
    names.iter().any(|name| match &options[name] {
        Value::Number(number) => number.as_f64().is_some_and(|number| number > 0.0),
        Value::Bool(is_on) => *is_on,
        Value::String(text) => !text.trim().is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Null | Value::Object(_) => false,
    })
}

fn allows_every_address(filter: &Value) -> bool {
    let mut ranges = filter["CIDR"].as_array().into_iter().flatten();
    filter["allow"] == true && ranges.any(|range| range == "0.0.0.0/0")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Composition, GrantChecker, TeamEndpoints};

    use super::*;

    const LIMIT: &str = "qos/ratelimit/router";
    const FILTER: &str = "krakend-node/ip-filter";

    fn endpoint(name: &str, options: &Value) -> Value {
        json!({"endpoint": "/orders", "extra_config": {name: options}, "backend": [{"host": ["http://orders"]}]})
    }

    fn is_accepted(name: &str, options: &Value, serving: &[Value]) -> bool {
        let team = Team {
            prefixes: ["/orders".into()].into(),
            hosts: ["orders".into()].into(),
            required: [(name.into(), "{}".into())].into(),
            ..Team::default()
        };
        let document = json!({ "endpoints": serving }).to_string();
        let serving = Composition::split(document.as_bytes(), [(&"orders".into(), &team)]);
        let serving = serving.expect("a document");
        let mut checker = GrantChecker::new("orders", &team, &serving);
        checker.check_endpoints(&TeamEndpoints {
            endpoints: vec![endpoint(name, options)],
            ..TeamEndpoints::default()
        });
        checker.into_violations().is_empty()
    }

    #[test]
    fn a_required_limit_or_filter_must_have_an_effect() {
        let tiers = |rate: u32| json!({"tiers": [{"ratelimit": {"max_rate": rate}}]});
        for (name, options, has_effect) in [
            (LIMIT, json!({"max_rate": 0.5}), true),
            (LIMIT, json!({"max_rate": 0, "client_max_rate": 5}), true),
            (LIMIT, json!({"max_rate": 0}), false),
            (LIMIT, json!({"max_rate": -1, "capacity": 5}), false),
            (LIMIT, json!({"max_rate": 5, "shadow_mode": true}), false),
            ("qos/ratelimit/tiered", tiers(5), true),
            ("qos/ratelimit/tiered", tiers(0), false),
            (FILTER, json!({"CIDR": ["10.0.0.0/8"], "allow": true}), true),
            (FILTER, json!({"CIDR": ["0.0.0.0/0"], "allow": true}), false),
            (FILTER, json!({"CIDR": []}), false),
        ] {
            assert_eq!(is_accepted(name, &options, &[]), has_effect, "{options}");
        }
    }

    #[test]
    fn an_endpoint_that_serves_unchanged_is_not_refused() {
        let options = json!({"max_rate": 0});
        assert!(is_accepted(LIMIT, &options, &[endpoint(LIMIT, &options)]));
    }
}
