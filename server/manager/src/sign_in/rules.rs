//! Decides what a verified identity may do.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use krakend_domain::{GrantSet, Identity, SignInProvider, SignInRule};

use super::{
    Claims, RuleMode, SignInError,
    claims::{ACCESS_TOKEN_TYPE, DOMAIN_VERIFIED_CLAIM},
};

const PERSON_TTL: Duration = Duration::from_secs(12 * 3600);
const WORKLOAD_TTL: Duration = Duration::from_secs(15 * 60);
const MAX_NAME_CHARS: usize = 100;
/// A refusal shows at most this many values of a claim.
const MAX_SHOWN_VALUES: usize = 8;

/// The claims that say whose a workload is. Public issuers sign for everybody, so a branch or an
/// environment alone would admit strangers.
pub const OWNER_CLAIMS: [&str; 16] = [
    "sub",
    // GitHub Actions
    "repository_id",
    "repository",
    "repository_owner_id",
    "repository_owner",
    // GitLab
    "project_id",
    "project_path",
    "namespace_id",
    "namespace_path",
    // Bitbucket Pipelines
    "repositoryUuid",
    "workspaceUuid",
    // CircleCI
    "oidc.circleci.com/project-id",
    "oidc.circleci.com/org-id",
    // Kubernetes
    "kubernetes.io.namespace",
    "kubernetes.io.serviceaccount.uid",
    // Buildkite and others
    "organization_id",
];

/// The claims that every account at a provider has or can choose, and that therefore select nobody.
pub const COMMON_CLAIMS: [&str; 14] = [
    "iss",
    "aud",
    "azp",
    "typ",
    "ver",
    "acr",
    "amr",
    "email_verified",
    "locale",
    "zoneinfo",
    "name",
    "given_name",
    "family_name",
    "nickname",
];

/// What the matching rules give to an identity.
#[derive(Debug, PartialEq, Eq)]
pub struct Admission {
    /// A person's name, or the name of a workload's rule, which stays the same from run to run.
    pub name: String,
    pub identity: Identity,
    pub grants: GrantSet,
    pub ttl: Duration,
    /// A change of one of these rules ends the token.
    pub rules: Vec<String>,
}

/// Whether the rule names whom it admits, by a claim without a wildcard.
pub fn binds_owner(rule: &SignInRule, provider: &SignInProvider) -> bool {
    rule.claims.iter().any(|(claim, values)| {
        // Beside `email`, this claim only vouches for the address, which has to name the owner.
        if claim == DOMAIN_VERIFIED_CLAIM && rule.claims.contains_key("email") {
            return false;
        }
        let identifies = match provider.browser {
            Some(_) => !COMMON_CLAIMS.contains(&claim.as_str()),
            None => OWNER_CLAIMS.contains(&claim.as_str()) || provider.owner_claims.contains(claim),
        };
        identifies && !values.iter().any(|value| value.ends_with('*'))
    })
}

/// A verified domain is weaker than a verified address, so it counts only for a rule that names it.
fn trusts_email(rule: &SignInRule, claims: &Claims) -> bool {
    let accepts_domain = rule.claims.contains_key(DOMAIN_VERIFIED_CLAIM);
    claims.has_verified_email() || (accepts_domain && claims.has_verified_email_domain())
}

/// An issuer may give access tokens to more clients than identity tokens, and with subjects of
/// another kind. So they count only for a rule that names their type.
fn accepts_access_tokens(rule: &SignInRule) -> bool {
    let mut types = rule.claims.get("typ").into_iter().flatten();
    types.any(|name| name == ACCESS_TOKEN_TYPE)
}

fn matches(rule: &SignInRule, claims: &Claims) -> bool {
    if claims.is_access_token() && !accepts_access_tokens(rule) {
        return false;
    }
    rule.claims.iter().all(|(claim, patterns)| {
        if claim == "email" && !trusts_email(rule, claims) {
            return false;
        }
        claims.values(claim).iter().any(|value| {
            patterns
                .iter()
                .any(|pattern| match pattern.strip_suffix('*') {
                    Some(prefix) => value.starts_with(prefix),
                    None => value == pattern,
                })
        })
    })
}

/// Applies a provider's rules.
pub fn admit<'r>(
    provider_name: &str,
    provider: &SignInProvider,
    rules: impl Iterator<Item = (&'r String, &'r SignInRule)>,
    claims: &Claims,
    mode: RuleMode,
) -> Result<Admission, SignInError> {
    // The provider may have changed its kind since a rule was validated.
    let rules: Vec<_> = rules
        .filter(|(_, rule)| rule.provider == provider_name && binds_owner(rule, provider))
        .collect();
    let mut matching = rules.clone();
    matching.retain(|(_, rule)| matches(rule, claims));
    let counted = mode.counted(&matching);
    // A workload is named after the first of its highest rules, whether or not the others count.
    let rank = |rule: &SignInRule| rule.grants().map(|grant| grant.rank()).max();
    let Some((rule_name, _)) = counted.iter().min_by_key(|(_, rule)| Reverse(rank(rule))) else {
        let compared = rules.iter().flat_map(|(_, rule)| rule.claims.keys());
        return Err(refusal(
            provider_name,
            provider,
            &compared.collect(),
            claims,
        ));
    };
    let (name, default_ttl) = match provider.browser {
        Some(_) => (display_name(provider, claims), PERSON_TTL),
        None => (String::clone(rule_name), WORKLOAD_TTL),
    };
    let ttl_of = |rule: &SignInRule| rule.ttl_s.map_or(default_ttl, Duration::from_secs);
    Ok(Admission {
        name,
        identity: Identity::Account {
            issuer: provider.issuer.clone(),
            subject: claims.first("sub").unwrap_or_default(),
        },
        grants: counted.iter().flat_map(|(_, rule)| rule.grants()).collect(),
        ttl: counted
            .iter()
            .map(|(_, rule)| ttl_of(rule))
            .min()
            .unwrap_or(default_ttl),
        rules: matching
            .iter()
            .map(|(name, _)| String::clone(name))
            .collect(),
    })
}

fn display_name(provider: &SignInProvider, claims: &Claims) -> String {
    let mut candidates = Vec::new();
    if let Some(browser) = &provider.browser {
        candidates.extend(browser.name_claim.as_deref());
        if claims.has_verified_email() {
            candidates.push("email");
        }
        candidates.push("preferred_username");
    }
    candidates.push("sub");
    let name = candidates.into_iter().find_map(|claim| claims.first(claim));
    let name = name.unwrap_or_default().replace(char::is_control, " ");
    name.chars().take(MAX_NAME_CHARS).collect()
}

/// The error for an identity that no rule admits. `compared` has the claims that the rules compare.
fn refusal(
    provider_name: &str,
    provider: &SignInProvider,
    compared: &BTreeSet<&String>,
    claims: &Claims,
) -> SignInError {
    let name = display_name(provider, claims);
    let mut explanation = explain(compared, claims);
    if claims.is_access_token() {
        explanation += &format!("; an access token needs a rule with `typ: {ACCESS_TOKEN_TYPE}`");
    }
    // User info only adds claims, so its failure matters only if one is missing.
    let is_missing = |claim: &str| claims.values(claim).is_empty();
    let lacks_claim = compared
        .iter()
        .any(|claim| is_missing(claim) || (*claim == "email" && is_missing("email_verified")));
    match &claims.user_info_error {
        Some(error) if lacks_claim => SignInError::Provider {
            provider: provider_name.into(),
            cause: format!(
                "its userinfo endpoint failed ({error}), and the ID token alone gives {name} no access: {explanation}"
            ),
        },
        _ => SignInError::NoRule {
            provider: provider_name.into(),
            name,
            explanation,
        },
    }
}

/// Shows the caller's own values of the claims that the rules compare, but not what the rules expect.
fn explain(compared: &BTreeSet<&String>, claims: &Claims) -> String {
    if compared.is_empty() {
        return "the provider has no rules".into();
    }
    let describe = |claim: &&String| {
        let values = claims.values(claim);
        let is_overflowing = claims.first(&format!("_claim_names.{claim}")).is_some();
        match values.len() {
            0 if is_overflowing => {
                format!("`{claim}` has too many values for the provider to send")
            }
            0 => format!("`{claim}` is missing"),
            _ if *claim == "email" && !claims.has_verified_email() => {
                if !claims.has_verified_email_domain() {
                    return "`email` is not verified".into();
                }
                format!(
                    "`email` is {}, which counts only in a rule with `{DOMAIN_VERIFIED_CLAIM}: true`",
                    values[0]
                )
            }
            1..=MAX_SHOWN_VALUES => format!("`{claim}` is {}", values.join(", ")),
            count => {
                let shown = values[..MAX_SHOWN_VALUES].join(", ");
                format!("`{claim}` is {shown} and {} more", count - MAX_SHOWN_VALUES)
            }
        }
    };
    compared.iter().map(describe).collect::<Vec<_>>().join("; ")
}
