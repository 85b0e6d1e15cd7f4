//! API types for OpenID Connect: providers, rules, the exchange of tokens, and the command line's
//! login.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Grant, Role};

/// An OpenID Connect issuer. With `client_id`, people sign in with it. With `audience`, workloads
/// exchange its tokens.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SignInProviderRequest {
    /// The issuer's URL, exactly as in the `iss` claim of its tokens.
    pub issuer: String,
    /// The audience that a workload's token must name.
    #[serde(default)]
    pub audience: Option<String>,
    #[serde(default)]
    pub client_id: Option<String>,
    /// A secret. A public client has none.
    #[serde(default)]
    pub client_secret: Option<String>,
    /// The dashboard's public addresses. Register each with `/v1/sign-in/callback` appended as a
    /// redirect URI.
    #[serde(default)]
    pub dashboard_urls: Vec<String>,
    /// The scopes to request besides `openid`. Default: `profile` and `email`.
    #[serde(default)]
    pub scopes: Option<Vec<String>>,
    /// The claim that names a person. Default: the first of `email`, `preferred_username` and `sub`.
    #[serde(default)]
    pub name_claim: Option<String>,
    /// A JSON Web Key Set as text, for an issuer whose keys the managers cannot fetch.
    #[serde(default)]
    pub keys: Option<String>,
    /// CA certificates (PEM) to trust instead of the system's.
    #[serde(default)]
    pub ca_pem: Option<String>,
    /// Further claims that say whose a workload is, of which a rule must name one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owner_claims: Vec<String>,
}

/// An OpenID Connect issuer, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInProvider {
    pub name: String,
    pub issuer: String,
    pub audience: Option<String>,
    pub client_id: Option<String>,
    pub has_client_secret: bool,
    pub dashboard_urls: Vec<String>,
    pub scopes: Vec<String>,
    pub name_claim: Option<String>,
    pub keys: Option<String>,
    pub ca_pem: Option<String>,
    #[serde(default)]
    pub owner_claims: Vec<String>,
}

/// The sign-in providers, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInProviderList {
    pub providers: Vec<SignInProvider>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// Gives a role or a grant to the identities whose claims match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SignInRuleRequest {
    /// The provider's name.
    pub provider: String,
    /// Every claim must have its value, or one of a list of values. A final `*` matches any rest.
    /// Dots name nested claims.
    pub claims: BTreeMap<String, Value>,
    #[serde(default)]
    pub role: Option<Role>,
    /// Replaces `role`.
    #[serde(default)]
    pub grant: Option<Grant>,
    /// Replaces `role` and `grant`: any of `viewer`, `check`, `publish`, `member`, `review`, `audit`,
    /// `operator` and `admin`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<String>,
    /// The only team for which the token acts. Takes no `role`; `grant` defaults to `publish`.
    #[serde(default)]
    pub team: Option<String>,
    /// The fleets that the token is bound to. Default: all.
    #[serde(
        default,
        deserialize_with = "at_least_one",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[cfg_attr(feature = "openapi", schema(min_items = 1))]
    pub fleets: Vec<String>,
    /// The token's lifetime. Default: 43200 for people, 900 for workloads.
    #[serde(default, deserialize_with = "crate::seconds::optional")]
    #[cfg_attr(feature = "openapi", schema(minimum = 10, maximum = 86400))]
    pub ttl_s: Option<u64>,
}

/// A template that yields no fleet must not give access to all.
fn at_least_one<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    let fleets = Vec::deserialize(deserializer)?;
    if fleets.is_empty() {
        return Err(serde::de::Error::custom(
            "`fleets` is empty: name a fleet, or leave it out for all",
        ));
    }
    Ok(fleets)
}

/// A stored sign-in rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInRule {
    pub name: String,
    pub provider: String,
    pub claims: BTreeMap<String, Vec<String>>,
    pub role: Role,
    pub grant: Option<Grant>,
    /// All that it gives. `role` and `grant` describe only the highest.
    #[serde(default)]
    pub grants: Vec<String>,
    pub team: Option<String>,
    pub fleets: Vec<String>,
    pub ttl_s: Option<u64>,
}

/// The sign-in rules, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInRuleList {
    pub rules: Vec<SignInRule>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// How people can sign in besides with a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInOptions {
    /// The names of the providers for people.
    pub providers: Vec<String>,
    /// The dashboard's public address, if a provider names one.
    pub dashboard_url: Option<String>,
    /// Why this browser's last attempt to sign in failed.
    pub failure: Option<String>,
}

/// A workload's own token.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TokenExchangeRequest {
    /// The JWT that the workload's platform has issued.
    pub id_token: String,
}

/// Confirms a command line's login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LoginConfirmation {
    /// The code that the terminal shows.
    pub code: String,
}

impl LoginConfirmation {
    /// The code for the login whose token has this SHA-256. A person must type it, so that a link
    /// from somebody else's terminal is not confirmed by a click.
    pub fn code_for(sha256: &[u8; 32]) -> String {
        const LETTERS: &[u8] = b"BCDFGHJKLMNPQRSTVWXZ";
        let letter = |byte: &u8| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]);
        let first: String = sha256[..4].iter().map(letter).collect();
        let second: String = sha256[4..8].iter().map(letter).collect();
        format!("{first}-{second}")
    }
}

/// Whether somebody whom several rules admit gets the rights of all, or only the highest role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RuleCombinationRequest {
    pub combined: bool,
}

/// Whether the rights of sign-in rules add up, and who gains from that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RuleCombination {
    pub combined: bool,
    /// The rules whose rights somebody lacks unless they add up.
    pub rules: Vec<OutrankedRule>,
    /// Those who are signed in, and would get more at their next sign-in if rights add up.
    pub people: Vec<PersonGain>,
}

/// A rule that does not count for those who also match a higher one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OutrankedRule {
    pub name: String,
    pub grant: crate::ScopedGrant,
    /// Up to 20 of the higher rules that do not include its rights.
    pub outranked_by: Vec<String>,
}

/// The grants that a person or a workload lacks, although a matching rule gives them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PersonGain {
    pub name: String,
    pub gains: Vec<crate::ScopedGrant>,
}
