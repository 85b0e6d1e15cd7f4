//! Token identities, and the sign-in providers and rules under which tokens are issued.

mod formats;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    Digest, FleetName, Grant, GrantKind, GrantSet, Millis, ResourceKey, SecretText,
    TeamMemberships, TokenId, TokenRecord, TokenRole, TokenScope,
};

pub use formats::{SignInProviderV1, SignInRuleV1};

/// A token remembers this many of the tokens that it descends from.
const MAX_CREATORS: usize = 16;

/// The person or workload behind a token. Append variants at the end: the position is the stored
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Identity {
    /// An account at an OpenID Connect provider.
    Account { issuer: String, subject: String },
    /// The holder of a static token. `creators` lists the tokens that it descends from, nearest
    /// first.
    Token { id: TokenId, creators: Vec<TokenId> },
}

impl Identity {
    pub fn of_token(id: TokenId) -> Self {
        Self::Token {
            id,
            creators: Vec::new(),
        }
    }

    /// The identity of a token that this identity creates.
    pub(crate) fn for_created_token(&self, created: TokenId) -> Self {
        let Self::Token { id, creators } = self else {
            return self.clone();
        };
        let creators = std::iter::once(id).chain(creators).take(MAX_CREATORS);
        Self::Token {
            id: created,
            creators: creators.copied().collect(),
        }
    }

    /// Whether one person can act as both: they are equal, or one descends from the other.
    pub fn is_same_person(&self, other: &Self) -> bool {
        self.belongs_to(other) || other.belongs_to(self)
    }

    /// Whether this is `person`, or a token that descends from that person's.
    pub fn belongs_to(&self, person: &Self) -> bool {
        self == person || self.descends_from(person)
    }

    fn descends_from(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Token { creators, .. }, Self::Token { id, .. }) => creators.contains(id),
            _ => false,
        }
    }
}

/// Narrows a token's role to what a pipeline needs. Append variants at the end: the position is the
/// stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenGrant {
    /// Checks and compares documents, without seeing secrets and without running them on a node.
    Check,
    /// Also publishes and rolls back, under the fleet's policy.
    Publish,
}

impl TokenGrant {
    pub fn name(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Publish => "publish",
        }
    }

    /// The role that such a token has for clients that know no grants.
    pub fn role(self) -> TokenRole {
        match self {
            Self::Check => TokenRole::Viewer,
            Self::Publish => TokenRole::Operator,
        }
    }
}

/// How a token came to exist. Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenOrigin {
    /// An admin or a manager's settings created it.
    #[default]
    Static,
    /// It was exchanged for a verified identity, and ends when one of these rules changes.
    SignIn { rules: BTreeSet<String> },
    /// The holder of a static token signed the command line in. It ends with that token.
    Login { parent: TokenId },
}

/// The metadata of a token, stored from level 13 on. This is a separate record, because the
/// stored format of [`TokenRecord`] cannot gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenDetails {
    pub created_ms: Option<Millis>,
    pub last_used_ms: Option<Millis>,
    /// Only managers of 0.4.0 read it. They show other fleets to a bound token that lacks it.
    pub is_isolated: bool,
    pub grant: Option<TokenGrant>,
    /// `None` for a token that no caller created, such as the group's first. It stands for the
    /// installation rather than for a person, so the tokens that it creates inherit nothing.
    pub identity: Option<Identity>,
    pub origin: TokenOrigin,
    pub teams: TeamMemberships,
    /// Empty if the token's role, grant, fleets and teams say it all. Read it through
    /// [`crate::ClusterState::grants`].
    pub(crate) grants: GrantSet,
}

impl TokenDetails {
    /// Whether the token counts against the quota of exchanged tokens.
    pub fn is_exchanged(&self) -> bool {
        self.origin != TokenOrigin::Static
    }
}

/// Group-wide settings for tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessSettings {
    /// Only managers of 0.4.0 read it. For them, it stands for [`TokenDetails::is_isolated`] of all tokens.
    pub isolates_fleet_tokens: bool,
}

/// Whether somebody whom several rules admit gets the rights of all, or only the highest role.
/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleCombination {
    /// The group has had no rule below level 14, so they add up.
    #[default]
    Initial,
    /// Its rules were written for the highest role, and an upgrade widens nobody's access.
    Upgraded,
    Chosen {
        is_combined: bool,
    },
}

/// An OpenID Connect issuer whose tokens the managers accept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInProvider {
    pub issuer: String,
    /// The audience that a token must name. For people, this is the client id.
    pub audience: String,
    /// Set if people sign in with this provider. Otherwise workloads exchange its tokens.
    pub browser: Option<BrowserClient>,
    /// A JSON Web Key Set, which replaces the one that the issuer publishes.
    pub keys: Option<String>,
    /// The CA certificates to trust instead of the system's.
    pub ca_pem: Option<String>,
    /// Further claims that say whose a workload is.
    pub owner_claims: Vec<String>,
}

/// The managers' registration at a provider, for the authorization code flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowserClient {
    pub secret: Option<SecretText>,
    /// The dashboard's public addresses, to which the provider may redirect.
    pub dashboard_urls: Vec<String>,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// The claim that names a person in versions and audit records.
    pub name_claim: Option<String>,
}

/// Gives rights in some fleets to the identities whose claims match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInRule {
    pub provider: String,
    /// Every claim must have one of its values.
    pub claims: BTreeMap<String, Vec<String>>,
    pub kinds: BTreeSet<GrantKind>,
    /// The fleets that the token is bound to. Empty means all.
    pub fleets: BTreeSet<FleetName>,
    pub ttl_s: Option<u64>,
    /// The only team for which the token acts.
    pub team: Option<String>,
}

impl SignInRule {
    pub fn grants(&self) -> impl Iterator<Item = Grant> {
        self.kinds.iter().map(|kind| Grant {
            kind: *kind,
            team: self.team.clone(),
            fleets: self.fleets.clone(),
        })
    }

    /// Its only grant, if feature level 13 can store the rule.
    pub fn released_grant(&self) -> Option<Grant> {
        if self.kinds.len() != 1 {
            return None;
        }
        self.grants().find(|grant| grant.kind.is_released())
    }
}

/// A token to be stored, with its restrictions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewToken {
    pub record: TokenRecord,
    pub scope: TokenScope,
    pub is_isolated: bool,
    pub grant: Option<TokenGrant>,
    pub teams: TeamMemberships,
}

impl NewToken {
    /// The token's role, fleets and teams are those of the highest of `grants`.
    pub fn with_grants(record: TokenRecord, limits: TokenScope, grants: &GrantSet) -> Self {
        let highest = grants.single_role();
        Self {
            record: TokenRecord {
                role: highest.role,
                ..record
            },
            scope: TokenScope {
                fleets: highest.fleets.into_iter().collect(),
                ..limits
            },
            is_isolated: true,
            grant: highest.grant,
            teams: highest.teams,
        }
    }
}

/// A change of tokens or of sign-in. Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum IdentityCommand {
    CreateToken(NewToken),
    /// Issues a token for a verified identity.
    ExchangeToken {
        token: NewToken,
        identity: Identity,
        /// The revisions of the provider and of the rules that admitted the identity.
        admitted_by: Vec<(ResourceKey, Digest)>,
    },
    /// Issues a token for the command line, with the rights and the identity of `parent`.
    DeriveToken {
        parent: TokenId,
        id: TokenId,
        sha256: Digest,
        expires_ms: Millis,
    },
    RecordTokenUse(Vec<(TokenId, Millis)>),
    SetAccessSettings(AccessSettings),
    /// Adds or replaces a provider, or removes it (`None`).
    SetProvider {
        name: String,
        provider: Option<SignInProviderV1>,
    },
    /// Adds or replaces a rule, or removes it (`None`).
    SetRule {
        name: String,
        rule: Option<SignInRuleV1>,
    },
    CreateTokenV2 {
        token: NewToken,
        grants: GrantSet,
    },
    ExchangeTokenV2 {
        token: NewToken,
        grants: GrantSet,
        identity: Identity,
        admitted_by: Vec<(ResourceKey, Digest)>,
    },
    SetProviderV2 {
        name: String,
        provider: SignInProvider,
    },
    SetRuleV2 {
        name: String,
        rule: SignInRule,
    },
    CombineRules(bool),
    /// Ends a person's sessions, and optionally the API and join tokens that the person has made.
    SignOut {
        name: String,
        identity: Identity,
        revokes_tokens: bool,
        by: String,
    },
    /// An admin has reviewed the credentials that the last restore may have revived.
    ConfirmRestore,
}

/// Each constructor returns the variant of the lowest feature level that can hold its arguments.
impl IdentityCommand {
    pub fn create_token(token: NewToken, grants: GrantSet) -> Self {
        if grants.is_single_role() {
            return Self::CreateToken(token);
        }
        Self::CreateTokenV2 { token, grants }
    }

    pub fn exchange_token(
        token: NewToken,
        grants: GrantSet,
        identity: Identity,
        admitted_by: Vec<(ResourceKey, Digest)>,
    ) -> Self {
        if grants.is_single_role() {
            return Self::ExchangeToken {
                token,
                identity,
                admitted_by,
            };
        }
        Self::ExchangeTokenV2 {
            token,
            grants,
            identity,
            admitted_by,
        }
    }
}
