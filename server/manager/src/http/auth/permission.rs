//! The permission and the scope that an operation requires of a token.

use krakend_domain::{Grant, GrantKind};

pub use krakend_api::Permission;

/// The narrowest kinds of grants that have a permission.
pub fn narrowest_kinds(permission: Permission) -> &'static [GrantKind] {
    match permission {
        Permission::Public | Permission::Read => &[GrantKind::Viewer],
        Permission::Check => &[GrantKind::Check],
        Permission::Publish => &[GrantKind::Publish],
        Permission::Respond => &[GrantKind::Member],
        Permission::Review => &[GrantKind::Review],
        Permission::Audit => &[GrantKind::Audit, GrantKind::Member],
        Permission::Inspect | Permission::Operate => &[GrantKind::Operator],
        Permission::Administer => &[GrantKind::Admin],
    }
}

pub fn kind_has(kind: GrantKind, permission: Permission) -> bool {
    narrowest_kinds(permission)
        .iter()
        .any(|needed| kind.includes(*needed))
}

/// Like [`kind_has`], but whoever publishes for one team also inspects that team.
pub fn grant_has(grant: &Grant, permission: Permission) -> bool {
    match permission {
        Permission::Inspect if grant.team.is_some() => kind_has(grant.kind, Permission::Publish),
        permission => kind_has(grant.kind, permission),
    }
}

/// Such as `the role operator or the grant review`, with each name between `quote`s.
pub fn describe_need(permission: Permission, quote: &str) -> String {
    let role = format!("the role {quote}{}{quote}", lowest_role(permission).name());
    match narrowest_kinds(permission).first() {
        Some(kind) if !kind.is_role() => {
            format!("{role} or the grant {quote}{}{quote}", kind.name())
        }
        _ => role,
    }
}

pub fn lowest_role(permission: Permission) -> GrantKind {
    let mut roles = [GrantKind::Viewer, GrantKind::Operator].into_iter();
    roles
        .find(|role| kind_has(*role, permission))
        .unwrap_or(GrantKind::Admin)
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
    fn each_kind_has_exactly_its_permissions() {
        let operator = "read check publish respond review audit inspect operate";
        for (kind, expected) in [
            (GrantKind::Viewer, "read"),
            (GrantKind::Check, "read check"),
            (GrantKind::Publish, "read check publish"),
            (GrantKind::Member, "read check publish respond audit"),
            (GrantKind::Review, "read review"),
            (GrantKind::Audit, "read audit"),
            (GrantKind::Operator, operator),
            (GrantKind::Admin, &format!("{operator} administer")),
        ] {
            let held = Permission::ALL
                .into_iter()
                .filter(|permission| kind_has(kind, *permission));
            assert_eq!(
                Vec::from_iter(held.map(Permission::name)).join(" "),
                expected
            );
        }
    }
}
