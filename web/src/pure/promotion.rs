//! The offers to promote, and a fleet's rule and variables as text.

use std::collections::BTreeMap;

use krakend_api::{OwnerSources, PromotionReadiness, PromotionRule, SourceFleet, SourceStatus};

use super::format;

#[must_use]
pub fn describe_rule(rule: Option<&PromotionRule>) -> String {
    let Some(rule) = rule else {
        return "takes any source".to_owned();
    };
    let time = format::duration(i64::try_from(rule.min_served_s * 1_000).unwrap_or(i64::MAX));
    let tests = if rule.accept_specs {
        "judged or with specs"
    } else {
        "judged"
    };
    format!("after {time} in {}, {tests}", rule.from)
}

/// The fleets from which to offer this owner's source. A fleet that has never taken one gets an
/// offer from each that comes first in its pipeline, unless it comes first in one itself.
#[must_use]
pub fn origins<'a>(owner: &'a OwnerSources, fleet: &str, fleets: &[SourceFleet]) -> Vec<&'a str> {
    let Some(own) = owner.fleets.get(fleet) else {
        return Vec::new();
    };
    if let Some(promotion) = &own.promotion {
        if promotion.readiness != PromotionReadiness::Ready {
            return Vec::new();
        }
        return vec![&promotion.from];
    }
    let has_rule = fleets
        .iter()
        .any(|listed| listed.name == fleet && listed.rule.is_some());
    let mut promotions = owner
        .fleets
        .values()
        .filter_map(|other| other.promotion.as_ref());
    if has_rule || own.pending.is_some() || promotions.any(|promotion| promotion.from == fleet) {
        return Vec::new();
    }
    let own_digest = own.serving.as_ref().map(|serving| &serving.source_digest);
    // Without a rule the direction is unknown. An older source is more likely production's than a candidate.
    let since = |status: &SourceStatus| super::clock::parse(&status.serving.as_ref()?.since);
    let others = owner.fleets.iter().filter(|(_, other)| {
        let digest = other.serving.as_ref().map(|serving| &serving.source_digest);
        other.promotion.is_none()
            && digest.is_some()
            && digest != own_digest
            && since(other) >= since(own)
    });
    others.map(|(name, _)| name.as_str()).collect()
}

/// A value that a line could not hold is written as a JSON string.
#[must_use]
pub fn format_variables(variables: &BTreeMap<String, String>) -> String {
    let lines = variables.iter().map(|(name, value)| {
        if value.contains(['\n', '\r']) || value.starts_with('"') || value.trim() != value {
            return format!("{name}={}", serde_json::Value::from(value.as_str()));
        }
        format!("{name}={value}")
    });
    Vec::from_iter(lines).join("\n")
}

/// # Errors
/// The number of the first line that is no `NAME=VALUE`, or that repeats a name.
pub fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, usize> {
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() {
            continue;
        }
        let (name, value) = line.split_once('=').ok_or(number)?;
        let value = value.trim();
        let value = serde_json::from_str(value).unwrap_or_else(|_| value.to_owned());
        if variables.insert(name.trim().to_owned(), value).is_some() {
            return Err(number);
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_survive_their_text() {
        let pairs = [
            ("A", "x=1"),
            ("B", "two\nlines"),
            ("C", "\"quoted\""),
            ("D", ""),
            ("E", " 7"),
        ];
        let variables = BTreeMap::from(pairs.map(|(name, value)| (name.into(), value.into())));
        assert_eq!(
            parse_variables(&format_variables(&variables)),
            Ok(variables)
        );
        assert_eq!(parse_variables("A = 1\r\n\r\nB"), Err(3));
        assert_eq!(parse_variables("A=1\nA=2"), Err(2));
    }

    #[test]
    fn nothing_is_offered_against_the_direction_of_a_pipeline() {
        let serving = |digest: &str| json!({"source_digest": digest, "change": "1", "since": "", "verification": {"judged": true, "passed_specs": false}});
        let owner = json!({"fleets": {
            "staging": {"serving": serving("new")},
            "eu": {"serving": serving("old"), "promotion": {"from": "staging", "readiness": "ready", "description": ""}},
            "us": {"serving": serving("old"), "promotion": {"from": "eu", "readiness": "up_to_date", "description": ""}},
            "asia": {},
        }});
        let owner: OwnerSources = serde_json::from_value(owner).expect("an owner");
        let offers =
            ["staging", "eu", "us", "asia"].map(|fleet| origins(&owner, fleet, &[]).join(" "));
        assert_eq!(offers, ["", "staging", "", "staging"]);
    }
}
