//! Lists what a restore may have revived, and raises an alarm until an admin has reviewed that.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_api as api;
use krakend_domain::{ClusterState, GrantSet, JoinRole, Millis, NodeState, plural};

use crate::clock::{group_time_ms, rfc3339};

pub const SUSPENSION_ADVICE: &str = "it is suspended until an admin has reviewed the restore: run `snapshot review --confirm` with the token that the restore wrote, in `admin-token` in that manager's data directory";
const MAX_NAMES_IN_ALARM: usize = 3;
/// Each kind of credential, with its name in a sentence.
const KINDS: [(&str, &str); 5] = [
    ("token", "API token"),
    ("join-token", "join token"),
    ("sign-in-rule", "sign-in rule"),
    ("node", "node"),
    ("gossip-key", "gossip key"),
];

pub fn review(state: &ClusterState) -> api::RestoreReview {
    let Some(restore) = state.unreviewed_restore() else {
        return api::RestoreReview::default();
    };
    let reverted = state.reverted_nodes().map(|node| api::RevertedNode {
        name: node.name.clone(),
        fleet: node.fleet.to_string(),
        version: node.version,
    });
    api::RestoreReview {
        restored_at: Some(rfc3339(restore.ended_ms)),
        credentials: credentials(state, restore.ended_ms),
        reverted_nodes: reverted.collect(),
    }
}

/// Join tokens and rules have no time of creation, so all valid ones are listed.
fn credentials(state: &ClusterState, restored_ms: Millis) -> Vec<api::RestoredCredential> {
    let now = group_time_ms(state);
    let mut found = Vec::new();
    let mut add = |kind: &str, id: String, name: &str, description: String| {
        found.push(api::RestoredCredential {
            kind: kind.into(),
            id,
            name: name.into(),
            description,
        });
    };
    for token in state.tokens() {
        let created_ms = state.token_details(token.id).created_ms;
        if created_ms.unwrap_or(0) <= restored_ms
            && state.restore_token().is_none_or(|own| own.id != token.id)
            && token.expires_ms.is_none_or(|expires_ms| now < expires_ms)
        {
            add(
                "token",
                token.id.to_string(),
                &token.name,
                state.grants_of(token).to_string(),
            );
        }
    }
    for token in state.join_tokens().filter(|token| token.is_usable(now)) {
        let admits = match token.role {
            JoinRole::Node => format!("admits nodes to {}", token.fleet),
            JoinRole::Manager => "admits a manager".into(),
        };
        add(
            "join-token",
            token.id.to_string(),
            &format!("by {}", token.created_by),
            admits,
        );
    }
    for (name, rule) in state.sign_in_rules() {
        let grants = GrantSet::from_iter(rule.grants());
        add("sign-in-rule", name.clone(), name, grants.to_string());
    }
    for node in state.nodes() {
        // A node that was removed without being revoked can return with its certificate.
        let has_left = node.state == NodeState::Removed && state.is_ephemeral(node.id);
        if !has_left && !state.is_revoked(node.id) {
            add(
                "node",
                node.id.to_string(),
                &node.name,
                format!("gets the versions of {}", node.fleet),
            );
        }
    }
    for key in state
        .keyring()
        .keys
        .iter()
        .filter(|key| key.installed_ms <= restored_ms)
    {
        add(
            "gossip-key",
            key.id.to_string(),
            &key.id.to_string(),
            "authenticates gossip".into(),
        );
    }
    found
}

/// Such as `5 nodes (a, b, c, and others)`.
fn count_and_name(noun: &str, names: &[String]) -> String {
    let mut listed = names[..names.len().min(MAX_NAMES_IN_ALARM)].join(", ");
    if names.len() > MAX_NAMES_IN_ALARM {
        listed += ", and others";
    }
    format!("{} ({listed})", plural(names.len(), noun))
}

pub fn alarm(state: &ClusterState) -> Option<ActiveAlarm> {
    let restored_ms = state.unreviewed_restore()?.ended_ms;
    let credentials = credentials(state, restored_ms);
    let mut revived = Vec::new();
    for (kind, noun) in KINDS {
        let of_kind = credentials
            .iter()
            .filter(|credential| credential.kind == kind);
        let names = Vec::from_iter(of_kind.map(|credential| credential.name.clone()));
        if !names.is_empty() {
            revived.push(count_and_name(noun, &names));
        }
    }
    let mut description = format!(
        "revocations after the restored backup are lost, so it may have revived any of {}",
        revived.join(", ")
    );
    if state.restore_token().is_some() {
        description += "; its tokens and sign-in rules are suspended";
    }
    let reverted = Vec::from_iter(
        state
            .reverted_nodes()
            .map(|node| format!("{} from v{}", node.name, node.version)),
    );
    if !reverted.is_empty() {
        description += &format!(
            "; {} went back from a newer version",
            count_and_name("node", &reverted)
        );
    }
    let alarm = ActiveAlarm::new(AlarmKind::RestoreUnreviewed, restored_ms, description);
    Some(alarm.advice(": an admin checks them with `snapshot review`"))
}
