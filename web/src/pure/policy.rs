//! Converts a fleet's rollout policy to and from a form, and describes a rollout under it.
//!
//! The response of `GET .../policy` is read as untyped JSON. A form contains only strings anyway, and this saves four
//! deserialisers in the binary.

use krakend_api::{Freeze, RolloutPolicy};
use serde_json::{Value, json};

use super::format;

/// The maximum number of batch sizes that the preview lists.
const MAX_LISTED_BATCHES: usize = 5;

/// One field of the policy form.
#[derive(Clone, Copy, Debug)]
pub struct PolicyField {
    /// The field's name in the API.
    pub key: &'static str,
    pub label: &'static str,
    /// Example values, shown as the placeholder of a text input.
    pub hint: &'static str,
    /// The (value, label) options of a drop-down. Empty for a text input.
    pub choices: &'static [(&'static str, &'static str)],
}

const fn text_field(key: &'static str, label: &'static str, hint: &'static str) -> PolicyField {
    PolicyField {
        key,
        label,
        hint,
        choices: &[],
    }
}

/// All fields, in the order of the form.
pub const FIELDS: [PolicyField; 8] = [
    text_field("canary", "Canary", "e.g. 2, 5% or each:zone"),
    text_field("batches", "Batches", "e.g. 10%,50% or each:1"),
    text_field("max_unavailable", "Away at most", "e.g. 1 or 10%"),
    text_field("verify_s", "Verification, seconds", "e.g. 300"),
    text_field("node_deadline_s", "Deadline of a node, seconds", "e.g. 120"),
    PolicyField {
        choices: &[("true", "wait for approval"), ("false", "go on")],
        ..text_field("approval", "After the canary", "")
    },
    PolicyField {
        choices: &[("roll_back", "roll back"), ("halt", "halt")],
        ..text_field("on_failure", "On failure", "")
    },
    PolicyField {
        choices: &[("wait", "wait for traffic"), ("proceed", "go on")],
        ..text_field("when_quiet", "With too few requests", "")
    },
];

/// Extracts the form's values: the policy kind (`default`, `recommended`, `own` or `none`), and a text for each of [`FIELDS`] that is empty
/// for the default.
#[must_use]
pub fn form_values(response: &Value) -> (&'static str, Vec<String>) {
    let policy = &response["policy"];
    if *policy == json!(RolloutPolicy::opt_out()) {
        return ("none", vec![String::new(); FIELDS.len()]);
    }
    let kind = match policy {
        Value::Null if response["default_policy"].is_object() => "default",
        Value::Null => "none",
        _ if policy["recommended"] == true => "recommended",
        _ => "own",
    };
    let text = |field: &PolicyField| match &policy[field.key] {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    (kind, FIELDS.iter().map(text).collect())
}

/// A form field for seconds does not contain a whole number.
#[derive(Debug, thiserror::Error)]
#[error("{label}: write a whole number, {hint}.")]
pub struct InvalidSecondsError {
    label: &'static str,
    hint: &'static str,
}

/// Builds the request body from the form's values.
///
/// # Errors
/// A number of seconds is not a whole number. The managers validate everything else.
pub fn request_body(kind: &str, texts: &[String]) -> Result<String, InvalidSecondsError> {
    if kind == "none" {
        return Ok(json!(RolloutPolicy::opt_out()).to_string());
    }
    let mut policy = serde_json::Map::new();
    policy.insert("recommended".to_owned(), (kind == "recommended").into());
    for (field, text) in FIELDS.iter().zip(texts) {
        let value = match text.trim() {
            "" => continue,
            text if field.key == "approval" => Value::from(text == "true"),
            text if field.key.ends_with("_s") => match text.parse::<u64>() {
                Ok(seconds) => seconds.into(),
                Err(_) => {
                    return Err(InvalidSecondsError {
                        label: field.label,
                        hint: field.hint,
                    });
                }
            },
            text => text.into(),
        };
        policy.insert(field.key.to_owned(), value);
    }
    Ok(Value::Object(policy).to_string())
}

/// Describes a rollout that would start now, as a bold lead and the remaining text. Returns `None` if versions go to all nodes at
/// once.
#[must_use]
pub fn preview(response: &Value) -> Option<(String, String)> {
    let (preview, rules) = (&response["preview"], &response["preview"]["rules"]);
    let sizes = preview["batches"].as_array()?.iter();
    let sizes: Vec<u64> = sizes.filter_map(Value::as_u64).collect();
    let seconds = |value: &Value| value.as_i64().filter(|s| *s > 0).map(|s| s * 1_000);
    let duration_text = seconds(&preview["duration_s"]).map_or_else(String::new, |ms| {
        format!(", and takes at least {}", format::duration(ms))
    });
    let (nodes, steps) = (sizes.iter().sum(), sizes.len() as u64);
    let (nodes, steps) = (format::count(nodes, "node"), format::count(steps, "step"));
    let mut rest = "All nodes check it first".to_owned();
    let has_canary = rules["has_canary"] == true;
    for (index, size) in sizes.iter().take(MAX_LISTED_BATCHES).enumerate() {
        rest += match index {
            0 if has_canary => ". It goes to a canary of ",
            0 => ". It goes to ",
            _ => ", then ",
        };
        rest += &format::integer(*size);
    }
    rest += if sizes.len() > MAX_LISTED_BATCHES {
        ", and so on."
    } else {
        "."
    };
    if let Some(ms) = seconds(&rules["verify_s"]).filter(|_| sizes.len() > 1) {
        rest += &format!(
            " Between steps it is verified for {}.",
            format::duration(ms)
        );
    }
    if has_canary && rules["approval"] == true {
        rest += " After the canary it waits for approval.";
    }
    rest += if rules["on_failure"] == "halt" {
        " A failure halts it."
    } else {
        " A failure rolls it back."
    };
    Some((format!("Goes to {nodes} in {steps}{duration_text}."), rest))
}

/// Describes how the policy is enforced, as a bold lead and the remaining text.
#[must_use]
pub fn enforcement_notice(response: &Value) -> Option<(String, String)> {
    let bold = if response["enforcement"]["second_person"].as_bool()? {
        "Another person must approve each version before any node gets it."
    } else {
        "The policy is enforced."
    };
    let rest = "Only an admin can change the policy or override it.";
    Some((bold.to_owned(), rest.to_owned()))
}

/// Describes a freeze with its author and reason, as a bold lead and the remaining text.
#[must_use]
pub fn freeze_notice(freeze: &Freeze) -> (String, String) {
    let suffix = match freeze.reason.as_str() {
        "" => ".".to_owned(),
        reason => format!(": \u{201c}{reason}\u{201d}."),
    };
    (
        format!("{} froze this fleet{suffix}", freeze.by),
        "Only people can publish.".to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::{FleetPolicy, OnFailure, RolloutPreview, RolloutRules, WhenQuiet};

    fn response(policy: Option<RolloutPolicy>, preview: Option<RolloutPreview>) -> Value {
        let response = FleetPolicy {
            promotion: None,
            default_policy: Some(RolloutPolicy::default()),
            judge: None,
            enforcement: None,
            checks: Vec::new(),
            fleet: "default".to_owned(),
            policy,
            freeze: None,
            preview,
        };
        serde_json::to_value(response).expect("JSON")
    }

    #[test]
    fn a_policy_that_is_shown_and_saved_stays_as_it_was() {
        let own = RolloutPolicy {
            recommended: false,
            canary: Some("2".to_owned()),
            batches: Some("10%,50%".to_owned()),
            max_unavailable: Some("1".to_owned()),
            verify_s: Some(0),
            on_failure: Some(OnFailure::Halt),
            approval: Some(false),
            node_deadline_s: Some(30),
            when_quiet: Some(WhenQuiet::Proceed),
        };
        let recommended = RolloutPolicy {
            recommended: true,
            approval: Some(true),
            ..RolloutPolicy::default()
        };
        for policy in [own, recommended, RolloutPolicy::opt_out()] {
            let (kind, texts) = form_values(&response(Some(policy.clone()), None));
            let sent = request_body(kind, &texts).expect("it is right");
            assert_eq!(
                serde_json::from_str::<RolloutPolicy>(&sent).ok(),
                Some(policy)
            );
        }
        assert_eq!(form_values(&response(None, None)).0, "default");
    }

    #[test]
    fn seconds_that_are_no_number_are_told_by_their_field() {
        let texts = ["", "", "", "5m"].map(str::to_owned);
        let error = request_body("own", &texts).expect_err("it is wrong");
        assert_eq!(
            error.to_string(),
            "Verification, seconds: write a whole number, e.g. 300."
        );
    }

    #[test]
    fn a_publication_says_what_it_touches_and_how_long_it_takes() {
        let preview_for = |batches: Vec<u32>| {
            let rules = RolloutRules {
                has_canary: true,
                max_unavailable: 1,
                verify_s: 300,
                on_failure: OnFailure::RollBack,
                approval: true,
                node_deadline_s: 120,
                when_quiet: WhenQuiet::Wait,
            };
            let planned = RolloutPreview {
                rules,
                batches,
                duration_s: 600,
            };
            preview(&response(None, Some(planned))).expect("it is staged")
        };
        let (bold, rest) = preview_for(vec![1, 4, 7]);
        assert_eq!(
            bold,
            "Goes to 12 nodes in 3 steps, and takes at least 10 min."
        );
        assert!(
            rest.contains("a canary of 1, then 4, then 7. Between steps it is verified for 5 min.")
        );
        assert!(rest.ends_with("waits for approval. A failure rolls it back."));
        assert!(preview_for(vec![1; 100]).1.len() < 250);
        assert_eq!(preview(&response(None, None)), None);
    }
}
