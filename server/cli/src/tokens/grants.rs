//! The flag `--grant` of `token create`.

use anyhow::{Context as _, bail};
use krakend_api::ScopedGrant;
use serde_json::{Value, json};

const TEAM_KINDS: [&str; 4] = ["check", "publish", "member", "review"];
const OTHER_KINDS: [&str; 4] = ["audit", "viewer", "operator", "admin"];

/// Parses `KIND` or `KIND:FLEET,FLEET`.
pub fn parse(text: &str) -> anyhow::Result<ScopedGrant> {
    let (kind, fleets) = match text.split_once(':') {
        Some((kind, fleets)) => (kind, Some(krakend_settings::parse_list(&[fleets.into()]))),
        None => (text, None),
    };
    let kinds = [TEAM_KINDS, OTHER_KINDS].concat();
    let kind = kinds
        .iter()
        .find(|known| known.eq_ignore_ascii_case(kind.trim()));
    let kind = kind.with_context(|| format!("use one of {}", kinds.join(", ")))?;
    // An unset shell variable must not grant access to all fleets.
    if fleets.as_ref().is_some_and(Vec::is_empty) {
        bail!("name a fleet after the colon, or leave the colon out");
    }
    Ok(ScopedGrant {
        kind: (*kind).into(),
        team: None,
        fleets: fleets.unwrap_or_default(),
    })
}

/// Adds the grants and the team to a request that has a role and fleets. The field `grants` is sent
/// only if `grant` and `team` cannot say it.
pub fn add_to_request(
    body: &mut Value,
    mut grants: Vec<ScopedGrant>,
    team: Option<String>,
) -> anyhow::Result<()> {
    if grants.is_empty() && team.is_none() {
        return Ok(());
    }
    body["role"] = Value::Null;
    let is_released = |grant: &ScopedGrant| {
        matches!(grant.kind.as_str(), "check" | "publish") && grant.fleets.is_empty()
    };
    if grants.len() < 2 && grants.iter().all(is_released) {
        if let Some(grant) = grants.pop() {
            body["grant"] = grant.kind.into();
        }
        if let Some(team) = team {
            body["team"] = team.into();
        }
        return Ok(());
    }
    let shared_fleets: Vec<String> = serde_json::from_value(body["fleets"].take())?;
    for grant in &mut grants {
        if grant.fleets.is_empty() {
            grant.fleets = shared_fleets.clone();
        }
        if TEAM_KINDS.contains(&grant.kind.as_str()) {
            grant.team = team.clone();
        }
    }
    if team.is_some() && grants.iter().all(|grant| grant.team.is_none()) {
        bail!("--team goes with the grants {}", TEAM_KINDS.join(", "));
    }
    body["fleets"] = json!([]);
    body["grants"] = json!(grants);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(grants: &[&str], team: Option<&str>) -> anyhow::Result<Value> {
        let mut body = json!({"role": "viewer", "fleets": ["eu"]});
        let grants = grants.iter().map(|text| parse(text));
        add_to_request(
            &mut body,
            grants.collect::<Result<_, _>>()?,
            team.map(Into::into),
        )?;
        Ok(body)
    }

    #[test]
    fn each_grant_gets_its_own_fleets_or_the_shared_ones_and_the_team_if_it_takes_one() {
        let body = request(&["Member", "operator:staging, lab"], Some("orders")).expect("valid");
        let expected = json!([
            {"kind": "member", "team": "orders", "fleets": ["eu"]},
            {"kind": "operator", "team": null, "fleets": ["staging", "lab"]},
        ]);
        assert_eq!(body["grants"], expected);
        assert!(request(&["publish"], None).expect("valid")["grants"].is_null());
        assert!(request(&["operator:"], None).is_err());
        assert!(request(&["audit"], Some("orders")).is_err());
    }
}
