//! Says what the removal of a manager loses.

use super::MemberStatus;

/// A learner has no vote, and writes no backups, so its removal loses nothing.
pub fn removal_consequences(members: &[MemberStatus], removed: &MemberStatus) -> Vec<String> {
    if !removed.voter {
        return Vec::new();
    }
    let name = &removed.node.name;
    let remaining = members
        .iter()
        .filter(|member| member.voter && member.id != removed.id)
        .count();
    let mut consequences = vec![
        format!("{name} cannot rejoin with its data"),
        format!("the backups that {name} has written stay on its machine only"),
    ];
    if remaining < 3 {
        consequences.push("the group takes no changes while any remaining manager is down".into());
    }
    consequences
}
