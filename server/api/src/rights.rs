//! API types for what a caller may do. Kinds and permissions are text, so that later releases can
//! add more.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Session;

/// One kind of rights in some fleets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ScopedGrant {
    /// `viewer`, `check`, `publish`, `member`, `review`, `audit`, `operator` or `admin`.
    pub kind: String,
    /// The only team for which it acts.
    #[serde(default)]
    pub team: Option<String>,
    /// Empty means all.
    #[serde(default)]
    pub fleets: Vec<String>,
}

/// A permission, and where the caller has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HeldPermission {
    /// As in an operation's `x-permission`.
    pub permission: String,
    /// The only team for which the caller has it.
    pub team: Option<String>,
    /// Empty means all.
    pub fleets: Vec<String>,
}

/// A class of operations that a caller may or may not perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Needs no token.
    Public,
    /// Reads state and statistics, without secrets.
    Read,
    /// Checks and compares documents.
    Check,
    /// Publishes, rolls back, pauses and aborts.
    Publish,
    /// Acknowledges and silences incidents, and sets objectives.
    Respond,
    /// Approves and rejects changes.
    Review,
    /// Reads the audit trails.
    Audit,
    /// Reads secrets, logs and clients' data.
    Inspect,
    /// Manages fleets, rollouts, nodes and API keys.
    Operate,
    /// Manages tokens, sign-in, managers, destinations and the licence.
    Administer,
}

impl Permission {
    /// All that need a token.
    pub const ALL: [Self; 9] = [
        Self::Read,
        Self::Check,
        Self::Publish,
        Self::Respond,
        Self::Review,
        Self::Audit,
        Self::Inspect,
        Self::Operate,
        Self::Administer,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Read => "read",
            Self::Check => "check",
            Self::Publish => "publish",
            Self::Respond => "respond",
            Self::Review => "review",
            Self::Audit => "audit",
            Self::Inspect => "inspect",
            Self::Operate => "operate",
            Self::Administer => "administer",
        }
    }
}

impl ScopedGrant {
    /// The grants in words, unless the fields `role`, `grant`, `fleets` and `teams` say it all.
    #[must_use]
    pub fn beyond_one_role(grants: &[Self]) -> Option<Vec<String>> {
        let is_new = |grant: &Self| matches!(grant.kind.as_str(), "member" | "review" | "audit");
        if grants.len() < 2 && !grants.iter().any(is_new) {
            return None;
        }
        Some(grants.iter().map(Self::to_string).collect())
    }
}

impl HeldPermission {
    /// Whether it holds in a fleet, or in all at once (`None`).
    #[must_use]
    pub fn covers(&self, fleet: Option<&str>) -> bool {
        self.fleets.is_empty() || self.fleets.iter().any(|own| Some(own.as_str()) == fleet)
    }
}

impl Session {
    /// The places where the caller has this permission.
    pub fn held(&self, permission: Permission) -> impl Iterator<Item = &HeldPermission> {
        self.permissions
            .iter()
            .filter(move |held| held.permission == permission.name())
    }

    /// Whether the caller has a permission in a fleet or in all (`None`), for a team or for the
    /// platform (`None`).
    #[must_use]
    pub fn may(&self, permission: Permission, fleet: Option<&str>, team: Option<&str>) -> bool {
        self.held(permission)
            .any(|held| held.covers(fleet) && (held.team.is_none() || held.team.as_deref() == team))
    }

    /// The only fleets that the caller sees, or `None` if it sees all.
    #[must_use]
    pub fn visible_fleets(&self) -> Option<Vec<&str>> {
        let mut fleets = Vec::new();
        for held in self.held(Permission::Read) {
            if held.fleets.is_empty() {
                return None;
            }
            fleets.extend(held.fleets.iter().map(String::as_str));
        }
        fleets.sort_unstable();
        fleets.dedup();
        // An older manager lists no permissions.
        (!fleets.is_empty()).then_some(fleets)
    }

    /// The caller's team, if it has the permission in this fleet for exactly one, and not for the platform.
    #[must_use]
    pub fn only_team(&self, permission: Permission, fleet: &str) -> Option<&str> {
        let mut teams = self
            .held(permission)
            .filter(|held| held.covers(Some(fleet)))
            .map(|held| held.team.as_deref());
        let first = teams.next()??;
        teams.all(|team| team == Some(first)).then_some(first)
    }
}

/// Such as `member for team orders in eu, us`.
impl fmt::Display for ScopedGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        if let Some(team) = &self.team {
            write!(f, " for team {team}")?;
        }
        if self.fleets.is_empty() {
            return f.write_str(" in all fleets");
        }
        write!(f, " in {}", self.fleets.join(", "))
    }
}
