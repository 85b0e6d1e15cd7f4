//! Decides what a caller's grants let it see and change.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use krakend_domain::{FleetName, Grant, GrantKind};

use super::{
    caller::ApiCaller,
    permission::{Permission, Scope, describe_need, grant_has, kind_has},
};
use crate::http::{problem::ApiError, routes::Operation};

impl ApiCaller {
    /// Drops the grants that lack the operation's permission. A team's grant does more than read and
    /// check only where the handler confines it to its team.
    pub(super) fn narrow_to_operation(&mut self, operation: &Operation) -> Result<(), ApiError> {
        let permission = operation.permission;
        if operation.is_for_teams() {
            return self.narrow(
                |grant| grant_has(grant, permission),
                |caller| caller.forbidden_error(permission),
            );
        }
        self.narrow(
            |grant| kind_has(grant.kind, permission),
            |caller| caller.forbidden_error(permission),
        )?;
        if matches!(permission, Permission::Read | Permission::Check) {
            return Ok(());
        }
        self.narrow(|grant| grant.team.is_none(), Self::team_only_error)
    }

    /// Drops the grants that do not reach the operation's fleet.
    pub(super) fn narrow_to_fleet(
        &mut self,
        operation: &Operation,
        fleet: Option<&FleetName>,
    ) -> Result<(), ApiError> {
        let fleet = fleet.map(FleetName::as_str);
        let is_exempt = match operation.scope {
            Scope::Filtered | Scope::Metrics | Scope::Caller => true,
            Scope::Group => !operation.is_write(),
            Scope::AllFleets | Scope::Fleet | Scope::Node | Scope::Incident => false,
        };
        self.narrow(
            |grant| is_exempt || grant.covers(fleet),
            Self::outside_scope_error,
        )
    }

    /// Drops the grants that do not act for this team of the fleet, or for the platform (`None`).
    pub fn narrow_to_owner(
        &mut self,
        fleet: Option<&FleetName>,
        team: Option<&str>,
    ) -> Result<(), ApiError> {
        let fleet = fleet.map(FleetName::as_str);
        self.narrow(
            |grant| grant.covers(fleet) && grant.acts_for(team),
            Self::team_only_error,
        )
    }

    /// Like [`Self::narrow_to_owner`], for a handler that asks nothing else of the caller.
    pub fn require_owner(
        &self,
        fleet: Option<&FleetName>,
        team: Option<&str>,
    ) -> Result<(), ApiError> {
        self.clone().narrow_to_owner(fleet, team)
    }

    fn narrow(
        &mut self,
        admits: impl Fn(&Grant) -> bool,
        error: impl FnOnce(&Self) -> ApiError,
    ) -> Result<(), ApiError> {
        let admitting = self.grants.filter(admits);
        if admitting.is_empty() {
            return Err(error(self));
        }
        self.grants = admitting;
        Ok(())
    }

    /// Whether a grant that admits this request has the permission too.
    pub fn may(&self, permission: Permission) -> bool {
        self.grants
            .iter()
            .any(|grant| kind_has(grant.kind, permission))
    }

    /// Like [`Self::may`], for one item of a response that spans fleets.
    pub fn may_read_as(&self, permission: Permission, fleet: Option<&str>) -> bool {
        self.grants_that_see(fleet)
            .any(|grant| kind_has(grant.kind, permission))
    }

    pub fn require(&self, permission: Permission) -> Result<(), ApiError> {
        if self.may(permission) {
            return Ok(());
        }
        Err(self.forbidden_error(permission))
    }

    /// Whether the caller may read the request samples of all the fleet's endpoints.
    pub fn may_see_clients(&self, fleet: &FleetName) -> bool {
        self.grants.iter().any(|grant| {
            kind_has(grant.kind, Permission::Inspect) && grant.covers(Some(fleet.as_str()))
        })
    }

    /// Whether the caller may read a team's secrets and its clients' data.
    pub fn may_inspect_team(&self, fleet: &FleetName, team: &str) -> bool {
        self.grants_that_see(Some(fleet.as_str()))
            .any(|grant| grant_has(grant, Permission::Inspect) && grant.acts_for(Some(team)))
    }

    /// The caller before any narrowing, to check a second fleet that a request names.
    pub fn with_all_grants(&self) -> Self {
        Self {
            grants: self.token_grants.clone(),
            ..self.clone()
        }
    }

    /// Whether the token may read an owner's content in this fleet, with its secrets.
    pub fn may_read_source(&self, fleet: &FleetName, team: Option<&str>) -> bool {
        let caller = self.with_all_grants();
        match team {
            Some(team) => caller.may_inspect_team(fleet, team),
            None => caller.may_read_as(Permission::Inspect, Some(fleet.as_str())),
        }
    }

    pub fn require_source_access(
        &self,
        fleet: &FleetName,
        team: Option<&str>,
    ) -> Result<(), ApiError> {
        if self.may_read_source(fleet, team) {
            return Ok(());
        }
        let needed = match team {
            Some(team) => format!("a grant to publish for team {team} there, or the role operator"),
            None => format!(
                "the role operator there (`token create --grant operator:{fleet}`); without it, publish the same files"
            ),
        };
        let detail = format!(
            "the token {} may not read this source in fleet {fleet}: that needs {needed}",
            self.name
        );
        Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", detail))
    }

    /// Whether every grant is bound to fleets.
    pub fn is_bound_to_fleets(&self) -> bool {
        self.grants.iter().all(|grant| !grant.fleets.is_empty())
    }

    /// Whether the caller acts only for teams in this request.
    pub fn is_team_member(&self) -> bool {
        self.grants.iter().all(|grant| grant.team.is_some())
    }

    /// A record without a fleet (`None`) may mention any fleet, so a grant with fleets does not see it.
    pub fn grants_that_see(&self, fleet: Option<&str>) -> impl Iterator<Item = &Grant> {
        self.grants.iter().filter(move |grant| grant.covers(fleet))
    }

    pub fn sees(&self, fleet: Option<&str>) -> bool {
        self.grants_that_see(fleet).next().is_some()
    }

    pub fn sees_fleet(&self, fleet: &FleetName) -> bool {
        self.sees(Some(fleet.as_str()))
    }

    /// The only fleets that the caller sees, or `None` if it sees all.
    pub fn visible_fleets(&self) -> Option<BTreeSet<FleetName>> {
        if self.sees(None) {
            return None;
        }
        Some(self.grants.fleets())
    }

    /// Rejects a read or a change outside the caller's fleets.
    pub fn require_in_scope(&self, fleet: Option<&FleetName>) -> Result<(), ApiError> {
        if self.sees(fleet.map(FleetName::as_str)) {
            return Ok(());
        }
        Err(self.outside_scope_error())
    }

    /// Whether a person makes the request, so that a freeze does not block it. Only an operator's
    /// claim counts for a publication.
    pub fn is_attended(&self, claims_attendance: Option<bool>) -> bool {
        let is_bound_by_freeze = self.may(Permission::Publish) && !self.may(Permission::Operate);
        !is_bound_by_freeze && (self.origin.web || claims_attendance == Some(true))
    }

    fn forbidden_error(&self, permission: Permission) -> ApiError {
        let kinds = BTreeSet::from_iter(self.grants.iter().map(|grant| grant.kind));
        let held = match Vec::from_iter(kinds).as_slice() {
            [kind] if kind.is_role() => format!("the role {}", kind.name()),
            [kind] => format!("only the grant {}", kind.name()),
            kinds => format!(
                "only the grants {}",
                Vec::from_iter(kinds.iter().copied().map(GrantKind::name)).join(", ")
            ),
        };
        let needed = describe_need(permission, "");
        let detail = format!("the token {} has {held}; this needs {needed}", self.name);
        ApiError::new(StatusCode::FORBIDDEN, "forbidden", detail)
    }

    fn outside_scope_error(&self) -> ApiError {
        let name = &self.name;
        let fleets = self.grants.fleets();
        let fleets = Vec::from_iter(fleets.iter().map(FleetName::as_str)).join(", ");
        let detail = if self.grants == self.token_grants {
            format!(
                "the token {name} is bound to {fleets}, and may neither read nor change anything else"
            )
        } else {
            format!("the token {name} may do this only in {fleets}")
        };
        ApiError::new(StatusCode::FORBIDDEN, "outside-scope", detail)
    }

    fn team_only_error(&self) -> ApiError {
        let teams =
            BTreeSet::from_iter(self.grants.iter().filter_map(|grant| grant.team.as_deref()));
        let detail = format!(
            "the token {} acts only for team {} in its fleets, and this request is for the platform or another team, or names no team",
            self.name,
            Vec::from_iter(teams).join(", ")
        );
        ApiError::new(StatusCode::FORBIDDEN, "outside-team", detail)
    }
}
