//! A caller's rights: a set of grants, each for its fleets or its team.

use std::{cmp::Reverse, collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{FleetName, TeamMemberships, TokenGrant, TokenRole};

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GrantKind {
    Viewer,
    Check,
    Publish,
    Operator,
    Admin,
    /// A team's person, who also responds to its incidents and reads its history.
    Member,
    Review,
    Audit,
}

/// One kind of rights in some fleets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    pub kind: GrantKind,
    /// The only team for which it acts.
    pub team: Option<String>,
    /// Empty means all.
    pub fleets: BTreeSet<FleetName>,
}

/// Grants that add up, with one entry for each kind and team.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantSet(Vec<Grant>);

/// Rights in the form of feature level 13, which released clients read: one role for all fleets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SingleRole {
    pub role: TokenRole,
    pub grant: Option<TokenGrant>,
    pub fleets: BTreeSet<FleetName>,
    pub teams: TeamMemberships,
}

impl GrantKind {
    pub const ALL: [Self; 8] = [
        Self::Viewer,
        Self::Check,
        Self::Publish,
        Self::Member,
        Self::Review,
        Self::Audit,
        Self::Operator,
        Self::Admin,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Check => "check",
            Self::Publish => "publish",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Member => "member",
            Self::Review => "review",
            Self::Audit => "audit",
        }
    }

    pub fn from_role(role: TokenRole, grant: Option<TokenGrant>) -> Self {
        match (grant, role) {
            (Some(TokenGrant::Check), _) => Self::Check,
            (Some(TokenGrant::Publish), _) => Self::Publish,
            (None, TokenRole::Viewer) => Self::Viewer,
            (None, TokenRole::Operator) => Self::Operator,
            (None, TokenRole::Admin) => Self::Admin,
        }
    }

    /// The role that released clients see for it.
    pub fn role(self) -> TokenRole {
        match self {
            Self::Viewer | Self::Check | Self::Review | Self::Audit => TokenRole::Viewer,
            Self::Publish | Self::Member | Self::Operator => TokenRole::Operator,
            Self::Admin => TokenRole::Admin,
        }
    }

    /// The grant that released clients see for it.
    pub fn released_grant(self) -> Option<TokenGrant> {
        match self {
            Self::Check => Some(TokenGrant::Check),
            Self::Publish | Self::Member => Some(TokenGrant::Publish),
            _ => None,
        }
    }

    /// Whether feature level 13 knows it.
    pub fn is_released(self) -> bool {
        self == Self::from_role(self.role(), self.released_grant())
    }

    pub fn is_role(self) -> bool {
        matches!(self, Self::Viewer | Self::Operator | Self::Admin)
    }

    /// Whether it allows everything that `other` does.
    pub fn includes(self, other: Self) -> bool {
        match self {
            _ if self == other || other == Self::Viewer => true,
            Self::Admin => true,
            Self::Operator => other != Self::Admin,
            Self::Member => matches!(other, Self::Publish | Self::Check),
            Self::Publish => other == Self::Check,
            _ => false,
        }
    }
}

impl Grant {
    /// Whether it applies in a fleet, or in all at once (`None`).
    pub fn covers(&self, fleet: Option<&str>) -> bool {
        self.fleets.is_empty() || self.fleets.iter().any(|own| Some(own.as_str()) == fleet)
    }

    /// Whether it acts for a team, or for the platform (`None`).
    pub fn acts_for(&self, team: Option<&str>) -> bool {
        self.team.is_none() || self.team.as_deref() == team
    }

    /// Orders grants where only one role can count.
    pub fn rank(&self) -> (GrantKind, bool) {
        let kind = GrantKind::from_role(self.kind.role(), self.kind.released_grant());
        (kind, self.team.is_none() && kind != GrantKind::Viewer)
    }

    /// Whether its holder would gain nothing from `other`.
    pub fn includes(&self, other: &Self) -> bool {
        let has_fleets = self.fleets.is_empty()
            || (!other.fleets.is_empty() && other.fleets.is_subset(&self.fleets));
        // A team's grant reads that team's secrets, which one for all teams does not.
        let has_team = self.team == other.team
            || other.kind == GrantKind::Viewer
            || (self.team.is_none()
                && (self.kind.is_role() || !other.kind.includes(GrantKind::Publish)));
        self.kind.includes(other.kind) && has_fleets && has_team
    }
}

impl GrantSet {
    pub fn iter(&self) -> std::slice::Iter<'_, Grant> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn filter(&self, is_wanted: impl Fn(&Grant) -> bool) -> Self {
        Self(
            self.iter()
                .filter(|grant| is_wanted(grant))
                .cloned()
                .collect(),
        )
    }

    /// The fleets in which any of them applies. Empty means all.
    pub fn fleets(&self) -> BTreeSet<FleetName> {
        if self.iter().any(|grant| grant.fleets.is_empty()) {
            return BTreeSet::new();
        }
        self.iter().flat_map(|grant| grant.fleets.clone()).collect()
    }

    /// The highest grants, without the others.
    pub fn single_role(&self) -> SingleRole {
        let highest = self.iter().min_by_key(|grant| Reverse(grant.rank()));
        let kind = highest.map_or(GrantKind::Viewer, |grant| grant.kind);
        let counted = self.filter(|grant| Some(grant.rank()) == highest.map(Grant::rank));
        let mut teams = TeamMemberships::default();
        for grant in counted
            .iter()
            .filter(|grant| grant.kind.released_grant().is_some())
        {
            if let Some(team) = &grant.team {
                teams.add(team, grant.fleets.clone());
            }
        }
        SingleRole {
            role: kind.role(),
            grant: kind.released_grant(),
            fleets: counted.fleets(),
            teams,
        }
    }

    /// Whether feature level 13 can store it.
    pub fn is_single_role(&self) -> bool {
        *self == self.single_role().grants()
    }

    /// Whether its holder is no operator of the fleet, but may do more there than a viewer.
    pub(crate) fn is_narrow_in(&self, fleet: &FleetName) -> bool {
        let is_operator = self.iter().any(|grant| {
            grant.kind.includes(GrantKind::Operator) && grant.covers(Some(fleet.as_str()))
        });
        !is_operator && self.iter().any(|grant| !grant.kind.is_role())
    }
}

impl FromIterator<Grant> for GrantSet {
    fn from_iter<I: IntoIterator<Item = Grant>>(grants: I) -> Self {
        let mut sorted = Vec::from_iter(grants);
        // Of one kind and team, a grant for all fleets comes first.
        sorted.sort();
        sorted.dedup_by(|next, kept| {
            let is_same = next.kind == kept.kind && next.team == kept.team;
            if is_same && !kept.fleets.is_empty() {
                kept.fleets.append(&mut next.fleets);
            }
            is_same
        });
        Self(sorted)
    }
}

impl SingleRole {
    pub fn grants(&self) -> GrantSet {
        let kind = GrantKind::from_role(self.role, self.grant);
        if self.teams.is_empty() {
            let fleets = self.fleets.clone();
            return GrantSet(vec![Grant {
                kind,
                team: None,
                fleets,
            }]);
        }
        let grants = self.teams.iter().map(|(team, fleets)| Grant {
            kind,
            team: Some(team.clone()),
            fleets: if fleets.is_empty() {
                &self.fleets
            } else {
                fleets
            }
            .clone(),
        });
        grants.collect()
    }
}

/// Such as `member for team orders in eu, us`.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        if let Some(team) = &self.team {
            write!(f, " for team {team}")?;
        }
        if self.fleets.is_empty() {
            return f.write_str(" in all fleets");
        }
        let names = Vec::from_iter(self.fleets.iter().map(FleetName::as_str));
        write!(f, " in {}", names.join(", "))
    }
}

impl fmt::Display for GrantSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grants = Vec::from_iter(self.iter().map(Grant::to_string));
        f.write_str(&grants.join("; "))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use GrantKind::{Admin, Check, Member, Operator, Publish, Review, Viewer};

    pub(crate) fn grant(kind: GrantKind, team: Option<&str>, fleets: &[&str]) -> Grant {
        Grant {
            kind,
            team: team.map(Into::into),
            fleets: fleets
                .iter()
                .map(|name| name.parse().expect("a name"))
                .collect(),
        }
    }

    #[test]
    fn grants_of_one_kind_merge_and_others_keep_their_own_fleets() {
        let grants = GrantSet::from_iter([
            grant(Operator, None, &["staging"]),
            grant(Viewer, None, &["eu"]),
            grant(Member, Some("orders"), &["eu"]),
            grant(Operator, None, &["lab"]),
            grant(Viewer, None, &[]),
        ]);
        assert_eq!(
            grants.to_string(),
            "viewer in all fleets; operator in lab, staging; member for team orders in eu"
        );
        assert!(!grants.is_single_role());
        assert_eq!(
            grants.single_role().grants().to_string(),
            "operator in lab, staging"
        );
        assert!(grants.is_narrow_in(&"eu".parse().expect("a name")));
        assert!(!grants.is_narrow_in(&"lab".parse().expect("a name")));
    }

    #[test]
    fn released_rights_are_a_single_role_and_new_kinds_are_not() {
        for kind in GrantKind::ALL {
            let grants = GrantSet::from_iter([grant(kind, None, &["eu"])]);
            assert_eq!(grants.is_single_role(), kind.is_released(), "{kind:?}");
        }
        let teams = [
            grant(Publish, Some("a"), &["eu"]),
            grant(Publish, Some("b"), &[]),
        ];
        assert!(GrantSet::from_iter(teams).is_single_role());
    }

    #[test]
    fn a_grant_includes_another_only_with_its_kind_fleets_and_team() {
        let orders = Some("orders");
        for (held, other, is_included) in [
            (
                grant(Admin, None, &[]),
                grant(Member, orders, &["eu"]),
                true,
            ),
            (
                grant(Operator, None, &["eu"]),
                grant(Viewer, None, &[]),
                false,
            ),
            (
                grant(Publish, orders, &[]),
                grant(Viewer, None, &["eu"]),
                true,
            ),
            (grant(Publish, orders, &[]), grant(Check, None, &[]), false),
            (grant(Publish, None, &[]), grant(Check, orders, &[]), true),
            (
                grant(Publish, None, &[]),
                grant(Publish, orders, &[]),
                false,
            ),
            (
                grant(Member, orders, &[]),
                grant(Review, orders, &[]),
                false,
            ),
        ] {
            assert_eq!(held.includes(&other), is_included, "{held} and {other}");
        }
    }
}
