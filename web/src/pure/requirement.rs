//! The permission that an action needs, checked against what the API says the caller may do.

use krakend_api::{Permission, Session};

/// By default a permission is needed in the selected fleet, and for the platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    permission: Permission,
    fleet: FleetChoice,
    owner: OwnerChoice,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum FleetChoice {
    Selected,
    /// `None` means all fleets at once.
    Named(Option<String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum OwnerChoice {
    /// A team, or the platform (`None`).
    Named(Option<String>),
    /// The form behind the button names the owner.
    Any,
}

impl From<Permission> for Requirement {
    fn from(permission: Permission) -> Self {
        Self {
            permission,
            fleet: FleetChoice::Selected,
            owner: OwnerChoice::Named(None),
        }
    }
}

impl Requirement {
    #[must_use]
    pub fn everywhere(permission: Permission) -> Self {
        Self::from(permission).in_fleet(None)
    }

    #[must_use]
    pub fn for_owner(permission: Permission, team: Option<&str>) -> Self {
        Self {
            owner: OwnerChoice::Named(team.map(Into::into)),
            ..permission.into()
        }
    }

    #[must_use]
    pub fn for_any_owner(permission: Permission) -> Self {
        Self {
            owner: OwnerChoice::Any,
            ..permission.into()
        }
    }

    #[must_use]
    pub fn in_fleet(self, fleet: Option<&str>) -> Self {
        Self {
            fleet: FleetChoice::Named(fleet.map(Into::into)),
            ..self
        }
    }

    /// The permission for one of a rollout's actions.
    #[must_use]
    pub fn permission_to_steer(verb: &str) -> Permission {
        match verb {
            "pause" | "abort" => Permission::Publish,
            "approve" => Permission::Review,
            _ => Permission::Operate,
        }
    }

    /// Returns a message for the user if the session lacks the permission.
    #[must_use]
    pub fn refusal(&self, session: &Session, selected_fleet: &str) -> Option<String> {
        let fleet = match &self.fleet {
            FleetChoice::Selected => Some(selected_fleet),
            FleetChoice::Named(fleet) => fleet.as_deref(),
        };
        let has_for_some_owner = session.held(self.permission).any(|held| held.covers(fleet));
        let is_allowed = match &self.owner {
            OwnerChoice::Named(team) => session.may(self.permission, fleet, team.as_deref()),
            OwnerChoice::Any => has_for_some_owner,
        };
        if is_allowed {
            return None;
        }
        if has_for_some_owner {
            return Some("You may do this only for your own team.".to_owned());
        }
        let needed = match self.permission {
            Permission::Administer => "the admin role",
            Permission::Check => "the operator role, or the grant check",
            Permission::Publish => "the operator role, or the grant publish",
            Permission::Respond => "the operator role, or the grant member",
            Permission::Review => "the operator role, or the grant review",
            Permission::Audit => "the operator role, or the grant audit",
            _ => "the operator role",
        };
        if session.held(self.permission).next().is_none() {
            return Some(format!("This needs {needed}."));
        }
        Some(format!(
            "This needs {needed} in {}.",
            fleet.unwrap_or("all fleets")
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_permission_counts_only_in_its_own_fleets_and_for_its_own_team() {
        let session = json!({"name": "maria", "role": "operator", "permissions": [
            {"permission": "publish", "team": null, "fleets": ["staging"]},
            {"permission": "publish", "team": "orders", "fleets": ["eu"]},
        ]});
        let session: Session = serde_json::from_value(session).expect("a session");
        let publish = |team, fleet| {
            Requirement::for_owner(Permission::Publish, team).refusal(&session, fleet)
        };
        assert_eq!(publish(None, "staging"), None);
        assert_eq!(publish(Some("orders"), "eu"), None);
        assert!(publish(Some("billing"), "eu").is_some_and(|reason| reason.contains("own team")));
        assert!(publish(Some("orders"), "us").is_some_and(|reason| reason.ends_with("in us.")));
        assert!(
            Requirement::everywhere(Permission::Publish)
                .refusal(&session, "staging")
                .is_some()
        );
        assert_eq!(
            Requirement::for_any_owner(Permission::Publish).refusal(&session, "eu"),
            None
        );
    }
}
