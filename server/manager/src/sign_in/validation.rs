//! Validates the settings of sign-in providers and rules, and fills in their defaults.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use http::Uri;
use krakend_api as api;
use krakend_connect::HttpClient;
use krakend_domain::{
    BrowserClient, FleetNameError, GrantKind, SecretText, SignInProvider, SignInRule,
};
use openidconnect::core::CoreJsonWebKeySet;
use serde_json::Value;

use super::{
    claims::scalar_text,
    issuer::CA_SETTING,
    rules::{COMMON_CLAIMS, OWNER_CLAIMS, binds_owner},
};

/// The path to which a provider redirects the browser.
pub const CALLBACK_PATH: &str = "/v1/sign-in/callback";
const MAX_PROVIDER_BYTES: usize = 256 << 10;
const MAX_RULE_BYTES: usize = 16 << 10;
const TTL_RANGE_S: RangeInclusive<u64> = 10..=86_400;

/// The reason why a provider or a rule is invalid. No message quotes a secret.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSignInError {
    #[error(
        "`issuer` must be an https URL without query, such as https://accounts.google.com; only a loopback address may use http"
    )]
    Issuer,
    #[error("`issuer` is the URL before /.well-known/openid-configuration: leave that part out")]
    DiscoveryUrl,
    #[error("a provider has either `client_id`, for people, or `audience`, for workloads")]
    Kind,
    #[error("`{0}` is for people, so it needs `client_id` instead of `audience`")]
    BrowserOnly(&'static str),
    #[error(
        "`dashboard_urls` must list the dashboard's public addresses without a path, such as https://gateways.example.com"
    )]
    DashboardUrl,
    #[error("`keys` must be a JSON Web Key Set with at least one public key: {{\"keys\": [...]}}")]
    Keys,
    #[error("`ca_pem` holds no usable certificate in PEM")]
    Certificate,
    #[error("it is larger than {0} bytes")]
    TooLarge(usize),
    #[error(
        "`owner_claims` is for workloads, and lists claims that say whose a workload is: {0:?} does not"
    )]
    OwnerClaim(String),
    #[error("there is no grant {0:?}: use {names}", names = GrantKind::ALL.map(GrantKind::name).join(", "))]
    UnknownGrant(String),
    #[error("the grant `member` needs a team")]
    MemberWithoutTeam,
    #[error("give either `role` or `grant`, or else `grants`")]
    Rights,
    #[error(
        "`team` must be a team's name, and goes with a grant instead of a role: check, publish, member or review"
    )]
    Team,
    #[error(
        "the claim `{0}` needs a text, a whole number, true or false, or a list of those; `*` may only be the last character"
    )]
    ClaimValue(String),
    #[error("the rule would admit strangers, because the issuer may sign for everybody: add one of the provider's `owner_claims` or of these claims, without `*`: {}", OWNER_CLAIMS.join(", "))]
    NoOwner,
    #[error(
        "the rule would admit every account at the provider: add a claim such as `groups`, `roles`, `hd` or `sub`, without `*`"
    )]
    NoGroup,
    #[error("`ttl_s` must be 10 to 86400")]
    Ttl,
    #[error(transparent)]
    Fleet(#[from] FleetNameError),
}

/// Whether tokens and secrets may be sent to this URL.
pub fn is_secure_url(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else {
        return false;
    };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost"
        || host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
    match uri.scheme_str() {
        Some("https") => !host.is_empty(),
        Some("http") => is_loopback,
        _ => false,
    }
}

fn non_blank(text: Option<String>) -> Option<String> {
    let text = text?.trim().to_owned();
    if text.is_empty() { None } else { Some(text) }
}

pub fn validate_provider(
    request: api::SignInProviderRequest,
) -> Result<SignInProvider, InvalidSignInError> {
    if serde_json::to_vec(&request).unwrap_or_default().len() > MAX_PROVIDER_BYTES {
        return Err(InvalidSignInError::TooLarge(MAX_PROVIDER_BYTES));
    }
    let issuer = request.issuer.trim().to_owned();
    if issuer.contains("/.well-known/") {
        return Err(InvalidSignInError::DiscoveryUrl);
    }
    if !is_secure_url(&issuer) || issuer.contains(['?', '#', '@']) {
        return Err(InvalidSignInError::Issuer);
    }
    if let Some(keys) = &request.keys {
        let keys = serde_json::from_str::<CoreJsonWebKeySet>(keys);
        if !keys.is_ok_and(|keys| !keys.keys().is_empty()) {
            return Err(InvalidSignInError::Keys);
        }
    }
    if let Some(pem) = &request.ca_pem {
        let client = HttpClient::with_ca_pem(Some(pem.as_bytes()), CA_SETTING);
        if client.is_err() || !pem.contains("BEGIN CERTIFICATE") {
            return Err(InvalidSignInError::Certificate);
        }
    }
    let (audience, browser) = match (
        non_blank(request.client_id.clone()),
        non_blank(request.audience.clone()),
    ) {
        (Some(client_id), None) => (client_id, Some(browser_client(&request)?)),
        (None, Some(audience)) => {
            reject_browser_fields(&request)?;
            (audience, None)
        }
        _ => return Err(InvalidSignInError::Kind),
    };
    let is_no_owner = |claim: &&String| {
        browser.is_some() || claim.trim().is_empty() || COMMON_CLAIMS.contains(&claim.trim())
    };
    if let Some(claim) = request.owner_claims.iter().find(is_no_owner) {
        return Err(InvalidSignInError::OwnerClaim(claim.clone()));
    }
    Ok(SignInProvider {
        issuer,
        audience,
        browser,
        keys: request.keys,
        ca_pem: request.ca_pem,
        owner_claims: request
            .owner_claims
            .iter()
            .map(|claim| claim.trim().into())
            .collect(),
    })
}

fn reject_browser_fields(request: &api::SignInProviderRequest) -> Result<(), InvalidSignInError> {
    let fields = [
        ("client_secret", request.client_secret.is_some()),
        ("dashboard_urls", !request.dashboard_urls.is_empty()),
        ("scopes", request.scopes.is_some()),
        ("name_claim", request.name_claim.is_some()),
    ];
    match fields.into_iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => Err(InvalidSignInError::BrowserOnly(field)),
        None => Ok(()),
    }
}

fn browser_client(
    request: &api::SignInProviderRequest,
) -> Result<BrowserClient, InvalidSignInError> {
    let urls = request.dashboard_urls.iter().map(|url| dashboard_url(url));
    let dashboard_urls = urls.collect::<Option<Vec<_>>>().unwrap_or_default();
    if dashboard_urls.is_empty() {
        return Err(InvalidSignInError::DashboardUrl);
    }
    let scopes = match &request.scopes {
        Some(scopes) => scopes.join(" "),
        None => "profile email".into(),
    };
    let scopes = scopes.split_whitespace().filter(|scope| *scope != "openid");
    Ok(BrowserClient {
        secret: non_blank(request.client_secret.clone()).map(SecretText),
        dashboard_urls,
        scopes: scopes.map(str::to_owned).collect(),
        name_claim: non_blank(request.name_claim.clone()),
    })
}

/// Normalises an address to its origin. The redirect URI, as registered at the provider, is accepted too.
fn dashboard_url(url: &str) -> Option<String> {
    let url = url
        .trim()
        .trim_end_matches('/')
        .trim_end_matches(CALLBACK_PATH);
    let uri: Uri = url.parse().ok()?;
    let scheme = uri
        .scheme_str()
        .filter(|scheme| matches!(*scheme, "http" | "https"))?;
    let authority = uri.authority()?.as_str();
    if uri.path() != "/" || url.contains(['?', '#', '@']) {
        return None;
    }
    Some(format!("{scheme}://{}", authority.to_ascii_lowercase()))
}

/// Reads the fields `role` and `grant`. A grant may come with the role that it is listed with.
pub fn released_kind(
    role: Option<api::Role>,
    grant: Option<api::Grant>,
    team: Option<&str>,
) -> Result<GrantKind, InvalidSignInError> {
    let role = role.map(|role| match role {
        api::Role::Viewer => GrantKind::Viewer,
        api::Role::Operator => GrantKind::Operator,
        api::Role::Admin => GrantKind::Admin,
    });
    let kind = match (grant, role) {
        (Some(api::Grant::Check), _) => GrantKind::Check,
        (Some(api::Grant::Publish), _) => GrantKind::Publish,
        (None, Some(role)) => role,
        (None, None) if team.is_some() => GrantKind::Publish,
        (None, None) => return Err(InvalidSignInError::Rights),
    };
    if role.is_some_and(|role| role.role() != kind.role()) {
        return Err(InvalidSignInError::Rights);
    }
    check_team(kind, team)
}

pub fn parse_kind(name: &str, team: Option<&str>) -> Result<GrantKind, InvalidSignInError> {
    let mut kinds = GrantKind::ALL.into_iter();
    let kind = kinds.find(|kind| kind.name().eq_ignore_ascii_case(name.trim()));
    check_team(
        kind.ok_or_else(|| InvalidSignInError::UnknownGrant(name.into()))?,
        team,
    )
}

fn check_team(kind: GrantKind, team: Option<&str>) -> Result<GrantKind, InvalidSignInError> {
    match team {
        None if kind == GrantKind::Member => Err(InvalidSignInError::MemberWithoutTeam),
        Some(team)
            if !krakend_teams::is_team_name(team) || kind.is_role() || kind == GrantKind::Audit =>
        {
            Err(InvalidSignInError::Team)
        }
        _ => Ok(kind),
    }
}

fn rule_kinds(request: &api::SignInRuleRequest) -> Result<BTreeSet<GrantKind>, InvalidSignInError> {
    let team = request.team.as_deref();
    if request.grants.is_empty() {
        return Ok([released_kind(request.role, request.grant, team)?].into());
    }
    if request.role.is_some() || request.grant.is_some() {
        return Err(InvalidSignInError::Rights);
    }
    request
        .grants
        .iter()
        .map(|name| parse_kind(name, team))
        .collect()
}

pub fn validate_rule(
    request: api::SignInRuleRequest,
    provider: &SignInProvider,
) -> Result<SignInRule, InvalidSignInError> {
    if serde_json::to_vec(&request).unwrap_or_default().len() > MAX_RULE_BYTES {
        return Err(InvalidSignInError::TooLarge(MAX_RULE_BYTES));
    }
    if request
        .ttl_s
        .is_some_and(|ttl_s| !TTL_RANGE_S.contains(&ttl_s))
    {
        return Err(InvalidSignInError::Ttl);
    }
    let kinds = rule_kinds(&request)?;
    let mut claims = BTreeMap::new();
    for (claim, value) in request.claims {
        let values =
            claim_values(&value).ok_or_else(|| InvalidSignInError::ClaimValue(claim.clone()))?;
        claims.insert(claim, values);
    }
    let fleets = request.fleets.iter().map(|fleet| fleet.parse());
    let rule = SignInRule {
        provider: request.provider,
        claims,
        kinds,
        fleets: fleets.collect::<Result<_, _>>()?,
        ttl_s: request.ttl_s,
        team: request.team,
    };
    match provider.browser {
        _ if binds_owner(&rule, provider) => Ok(rule),
        Some(_) => Err(InvalidSignInError::NoGroup),
        None => Err(InvalidSignInError::NoOwner),
    }
}

fn claim_values(value: &Value) -> Option<Vec<String>> {
    let items = match value {
        Value::Array(items) => items.as_slice(),
        value => std::slice::from_ref(value),
    };
    let values: Vec<String> = items.iter().map(scalar_text).collect::<Option<_>>()?;
    let is_usable = |value: &String| {
        let literal = value.strip_suffix('*').unwrap_or(value);
        !value.trim().is_empty() && !literal.contains('*')
    };
    if values.is_empty() || !values.iter().all(is_usable) {
        return None;
    }
    Some(values)
}
