//! Validates the settings of sign-in providers and rules, and fills in their defaults.

use std::{collections::BTreeMap, ops::RangeInclusive};

use http::Uri;
use krakend_api as api;
use krakend_connect::HttpClient;
use krakend_domain::{
    BrowserClient, FleetNameError, SecretText, SignInProvider, SignInRule, TokenGrant, TokenRole,
};
use openidconnect::core::CoreJsonWebKeySet;
use serde_json::Value;

use super::{
    claims::scalar_text,
    issuer::CA_SETTING,
    rules::{OWNER_CLAIMS, binds_owner},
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
    #[error("give either `role` or `grant`")]
    Rights,
    #[error("`team` must be a team's name, and goes with a grant instead of a role")]
    Team,
    #[error(
        "the claim `{0}` needs a text, a whole number, true or false, or a list of those; `*` may only be the last character"
    )]
    ClaimValue(String),
    #[error("the rule would admit strangers, because the issuer may sign for everybody: add one of these claims, without `*`: {}", OWNER_CLAIMS.join(", "))]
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
    Ok(SignInProvider {
        issuer,
        audience,
        browser,
        keys: request.keys,
        ca_pem: request.ca_pem,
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

/// The stored form of a role or a grant. A grant may come with the role that it is listed with.
pub fn rights(
    role: Option<api::Role>,
    mut grant: Option<api::Grant>,
    team: Option<&str>,
) -> Result<(TokenRole, Option<TokenGrant>), InvalidSignInError> {
    if let Some(team) = team {
        if !krakend_teams::is_team_name(team) || (role.is_some() && grant.is_none()) {
            return Err(InvalidSignInError::Team);
        }
        grant.get_or_insert(api::Grant::Publish);
    }
    let role = role.map(|role| match role {
        api::Role::Viewer => TokenRole::Viewer,
        api::Role::Operator => TokenRole::Operator,
        api::Role::Admin => TokenRole::Admin,
    });
    let grant = grant.map(|grant| match grant {
        api::Grant::Check => TokenGrant::Check,
        api::Grant::Publish => TokenGrant::Publish,
    });
    match (role, grant) {
        (Some(role), None) => Ok((role, None)),
        (_, Some(grant)) if role.is_none_or(|role| role == grant.role()) => {
            Ok((grant.role(), Some(grant)))
        }
        _ => Err(InvalidSignInError::Rights),
    }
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
    let (role, grant) = rights(request.role, request.grant, request.team.as_deref())?;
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
        role,
        grant,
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
