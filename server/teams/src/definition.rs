//! Validates a team's grant as an admin types it.

use std::collections::BTreeSet;

use http::uri::Authority;
use krakend_bundle::is_valid_name;
use krakend_document::{ConfigLevel, NamespaceSpec};
use krakend_domain::{EndpointPattern, Team};
use serde_json::Value;

/// The limit for each of a grant's lists.
const MAX_ITEMS: usize = 200;
const MAX_ITEM_BYTES: usize = 255;
const MAX_FIXED_OPTIONS_BYTES: usize = 8 << 10;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TeamDefinitionError {
    #[error("a team needs at least one prefix, such as /orders")]
    NoPrefix,
    #[error("each list has at most {MAX_ITEMS} items of at most {MAX_ITEM_BYTES} bytes")]
    TooLarge,
    #[error(
        "the prefix {0:?} must be one or more literal segments, such as /orders or /v1/orders, and not begin with /__"
    )]
    Prefix(String),
    #[error(
        "the host {0:?} must be a name, such as orders, orders:8080 or *.orders.svc, without a path"
    )]
    Host(String),
    #[error("{0:?} is not the name of a secret: write the NAME of ${{secret:NAME}}")]
    Secret(String),
    #[error("{0:?} is no namespace of an endpoint or a backend")]
    Namespace(String),
    #[error(
        "the fixed options of {0:?} must be a JSON object or a list of rules, of at most {MAX_FIXED_OPTIONS_BYTES} bytes"
    )]
    FixedOptions(String),
    #[error("{0:?} is required, so the team must be allowed to use it")]
    RequiredButClosed(String),
    #[error("the exempt endpoint `{0}` is outside the team's prefixes")]
    Exempt(EndpointPattern),
}

/// Names go into paths, labels and the names of specs.
pub fn is_team_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&name.len()) && !name.starts_with('-') && name.bytes().all(is_allowed)
}

/// Returns the grant in the spellings that are stored.
pub fn normalize_team(typed: Team) -> Result<Team, TeamDefinitionError> {
    let mut team = Team {
        prefixes: normalize_each(&typed.prefixes, prefix)?,
        hosts: normalize_each(&typed.hosts, host)?,
        secrets: normalize_each(&typed.secrets, secret)?,
        namespaces: normalize_each(&typed.namespaces, |name| Ok(namespace(name)?.name.into()))?,
        exempt: typed.exempt,
        ..Team::default()
    };
    if team.prefixes.is_empty() {
        return Err(TeamDefinitionError::NoPrefix);
    }
    if team.exempt.len() > MAX_ITEMS {
        return Err(TeamDefinitionError::TooLarge);
    }
    if let Some(foreign) = team.exempt.iter().find(|open| !team.owns_pattern(open)) {
        return Err(TeamDefinitionError::Exempt(foreign.clone()));
    }
    for (name, fixed) in typed.required {
        let spec = namespace(name.trim())?;
        if !spec.is_open_to_teams && !team.namespaces.contains(spec.name) {
            return Err(TeamDefinitionError::RequiredButClosed(name));
        }
        let options: Value = serde_json::from_str(&fixed).unwrap_or_default();
        if fixed.len() > MAX_FIXED_OPTIONS_BYTES || !(options.is_object() || options.is_array()) {
            return Err(TeamDefinitionError::FixedOptions(name));
        }
        team.required.insert(spec.name.into(), options.to_string());
    }
    Ok(team)
}

fn normalize_each(
    typed: &BTreeSet<String>,
    normalize: impl Fn(&str) -> Result<String, TeamDefinitionError>,
) -> Result<BTreeSet<String>, TeamDefinitionError> {
    if typed.len() > MAX_ITEMS || typed.iter().any(|item| item.len() > MAX_ITEM_BYTES) {
        return Err(TeamDefinitionError::TooLarge);
    }
    typed.iter().map(|item| normalize(item.trim())).collect()
}

/// Accepts `orders`, `/orders/` and `/orders/*` for `/orders`.
fn prefix(typed: &str) -> Result<String, TeamDefinitionError> {
    let path = typed.strip_suffix("/*").unwrap_or(typed).trim_matches('/');
    let is_literal = |segment: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        !matches!(segment, "" | "." | "..") && segment.bytes().all(is_allowed)
    };
    if path.starts_with("__") || !path.split('/').all(is_literal) {
        return Err(TeamDefinitionError::Prefix(typed.into()));
    }
    Ok(format!("/{path}"))
}

/// Accepts a URL without a path, as backends have it.
fn host(typed: &str) -> Result<String, TeamDefinitionError> {
    let without_scheme = typed.split_once("://").map_or(typed, |(_, rest)| rest);
    let pattern = without_scheme
        .trim_end_matches(['/', '.'])
        .to_ascii_lowercase();
    let name = pattern.strip_prefix("*.").unwrap_or(&pattern);
    let is_valid = name.parse::<Authority>().is_ok_and(|authority| {
        let has_bad_port = authority.port_u16().is_none() && authority.host() != name;
        !authority.host().is_empty() && !has_bad_port
    });
    if !is_valid || name.contains(['*', '@', '$', ',']) {
        return Err(TeamDefinitionError::Host(typed.into()));
    }
    Ok(pattern)
}

fn secret(typed: &str) -> Result<String, TeamDefinitionError> {
    if !is_valid_name(typed) {
        return Err(TeamDefinitionError::Secret(typed.into()));
    }
    Ok(typed.into())
}

fn namespace(typed: &str) -> Result<&'static NamespaceSpec, TeamDefinitionError> {
    let is_below_root =
        |level: &ConfigLevel| matches!(level, ConfigLevel::Endpoint | ConfigLevel::Backend);
    NamespaceSpec::find(typed)
        .filter(|spec| spec.levels.is_empty() || spec.levels.iter().any(is_below_root))
        .ok_or_else(|| TeamDefinitionError::Namespace(typed.into()))
}
