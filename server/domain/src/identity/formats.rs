//! The formats in which feature level 13 stores tokens, providers and rules.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    BrowserClient, Identity, SignInProvider, SignInRule, TokenDetails, TokenGrant, TokenOrigin,
};
use crate::table::{FirstFormat, Format};
use crate::{ApplyRule, FleetName, GrantKind, GrantSet, Millis, TeamMemberships, TokenRole};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct TokenDetailsV1 {
    created_ms: Option<Millis>,
    last_used_ms: Option<Millis>,
    is_isolated: bool,
    grant: Option<TokenGrant>,
    identity: Option<Identity>,
    origin: TokenOrigin,
    teams: TeamMemberships,
}

impl FirstFormat for TokenDetailsV1 {}

impl Format for TokenDetails {
    const VERSION: u8 = 2;
    const LEVEL: u32 = ApplyRule::Grants.level();
    type Previous = TokenDetailsV1;

    fn migrate(old: TokenDetailsV1) -> Self {
        Self {
            created_ms: old.created_ms,
            last_used_ms: old.last_used_ms,
            is_isolated: old.is_isolated,
            grant: old.grant,
            identity: old.identity,
            origin: old.origin,
            teams: old.teams,
            grants: GrantSet::default(),
        }
    }

    fn downgrade(&self) -> TokenDetailsV1 {
        TokenDetailsV1 {
            created_ms: self.created_ms,
            last_used_ms: self.last_used_ms,
            is_isolated: self.is_isolated,
            grant: self.grant,
            identity: self.identity.clone(),
            origin: self.origin.clone(),
            teams: self.teams.clone(),
        }
    }

    fn fits_previous(&self) -> bool {
        self.grants.is_empty()
    }
}

/// A [`SignInProvider`] without owner claims.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SignInProviderV1 {
    pub issuer: String,
    pub audience: String,
    pub browser: Option<BrowserClient>,
    pub keys: Option<String>,
    pub ca_pem: Option<String>,
}

impl FirstFormat for SignInProviderV1 {}

impl Format for SignInProvider {
    const VERSION: u8 = 2;
    const LEVEL: u32 = ApplyRule::Grants.level();
    type Previous = SignInProviderV1;

    fn migrate(old: SignInProviderV1) -> Self {
        Self {
            issuer: old.issuer,
            audience: old.audience,
            browser: old.browser,
            keys: old.keys,
            ca_pem: old.ca_pem,
            owner_claims: Vec::new(),
        }
    }

    fn downgrade(&self) -> SignInProviderV1 {
        SignInProviderV1 {
            issuer: self.issuer.clone(),
            audience: self.audience.clone(),
            browser: self.browser.clone(),
            keys: self.keys.clone(),
            ca_pem: self.ca_pem.clone(),
        }
    }

    fn fits_previous(&self) -> bool {
        self.owner_claims.is_empty()
    }
}

/// A [`SignInRule`] with one role or grant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SignInRuleV1 {
    pub provider: String,
    pub claims: BTreeMap<String, Vec<String>>,
    pub role: TokenRole,
    pub grant: Option<TokenGrant>,
    pub fleets: BTreeSet<FleetName>,
    pub ttl_s: Option<u64>,
    pub team: Option<String>,
}

impl FirstFormat for SignInRuleV1 {}

impl Format for SignInRule {
    const VERSION: u8 = 2;
    const LEVEL: u32 = ApplyRule::Grants.level();
    type Previous = SignInRuleV1;

    fn migrate(old: SignInRuleV1) -> Self {
        Self {
            provider: old.provider,
            claims: old.claims,
            kinds: [GrantKind::from_role(old.role, old.grant)].into(),
            fleets: old.fleets,
            ttl_s: old.ttl_s,
            team: old.team,
        }
    }

    fn downgrade(&self) -> SignInRuleV1 {
        let highest = GrantSet::from_iter(self.grants()).single_role();
        SignInRuleV1 {
            provider: self.provider.clone(),
            claims: self.claims.clone(),
            role: highest.role,
            grant: highest.grant,
            fleets: self.fleets.clone(),
            ttl_s: self.ttl_s,
            team: self.team.clone(),
        }
    }

    fn fits_previous(&self) -> bool {
        self.released_grant().is_some()
    }
}
