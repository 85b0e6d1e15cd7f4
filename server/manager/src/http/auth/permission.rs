//! The permission and the scope that an operation requires of a token.

use krakend_domain::{TokenGrant, TokenRole};

/// A class of operations that a token may or may not perform.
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
    /// Reads secrets, logs, audit records and clients' data.
    Inspect,
    /// Manages fleets, rollouts, nodes, API keys and incidents.
    Operate,
    /// Manages tokens, sign-in, managers, destinations and the licence.
    Administer,
}

impl Permission {
    /// The lowest role that has this permission.
    pub fn role(self) -> TokenRole {
        match self {
            Self::Public | Self::Read => TokenRole::Viewer,
            Self::Check | Self::Publish | Self::Inspect | Self::Operate => TokenRole::Operator,
            Self::Administer => TokenRole::Admin,
        }
    }

    /// The narrowest grant that has this permission, if any has.
    pub fn grant(self) -> Option<TokenGrant> {
        match self {
            Self::Public | Self::Read | Self::Check => Some(TokenGrant::Check),
            Self::Publish => Some(TokenGrant::Publish),
            Self::Inspect | Self::Operate | Self::Administer => None,
        }
    }

    /// Whether a token has this permission. A grant replaces the role.
    pub fn is_held_by(self, role: TokenRole, grant: Option<TokenGrant>) -> bool {
        match grant {
            Some(grant) => self.grant().is_some_and(|needed| grant >= needed),
            None => role >= self.role(),
        }
    }
}

/// The part of the installation that an operation concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The group itself. Reading it reveals nothing of any fleet.
    Group,
    /// All fleets at once.
    AllFleets,
    /// The fleet in the path or in the query.
    Fleet,
    /// Like `Fleet`, for data about its clients, which no token reads outside its fleets.
    FleetClients,
    /// The fleet of the node in the path.
    Node,
    /// The fleet of the incident in the path.
    Incident,
    /// The handler finds the fleets in the request or in its result, and applies the token's limits.
    Filtered,
    /// Like `Filtered`, but public if `metrics_open` is set.
    Metrics,
    /// The caller's own token.
    Caller,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_and_grant_has_exactly_its_permissions() {
        use Permission::{Administer, Check, Inspect, Operate, Publish, Read};
        let held = |role, grant| {
            let mut all = vec![Read, Check, Publish, Inspect, Operate, Administer];
            all.retain(|permission| permission.is_held_by(role, grant));
            all
        };
        let operator = [Read, Check, Publish, Inspect, Operate];
        assert_eq!(held(TokenRole::Viewer, None), [Read]);
        assert_eq!(held(TokenRole::Operator, None), operator);
        assert_eq!(held(TokenRole::Admin, None).len(), 6);
        assert_eq!(
            held(TokenRole::Viewer, Some(TokenGrant::Check)),
            [Read, Check]
        );
        assert_eq!(
            held(TokenRole::Operator, Some(TokenGrant::Publish)),
            [Read, Check, Publish]
        );
    }
}
