//! Maps events to status marks, and selects the events for lists and charts.

use krakend_api::{Event, EventKind};

use super::chart::{AnnotationKind, ChartAnnotation};
use super::clock;

/// Names of the messages on the event stream that carry an [`Event`].
pub const STREAM_KINDS: [&str; 73] = [
    "group_formed",
    "manager_joined",
    "leader_elected",
    "node_joined",
    "node_active",
    "node_unreachable",
    "node_down",
    "node_removed",
    "node_refused",
    "version_published",
    "version_applied",
    "version_refused",
    "license_installed",
    "license_removed",
    "license_state_changed",
    "token_created",
    "token_revoked",
    "fleet_created",
    "fleet_removed",
    "manager_promoted",
    "manager_removed",
    "manager_moved",
    "leadership_transferred",
    "clock_held",
    "clock_confirmed",
    "clock_reset",
    "clock_off",
    "clock_right",
    "feature_level_raised",
    "statistics_window",
    "group_restored",
    "group_recovered",
    "backup_failed",
    "backup_saved",
    "secret_rotated",
    "license_notice",
    "license_unverified",
    "license_verified",
    "gossip_blocked",
    "gossip_open",
    "gossip_keys_changed",
    "node_drained",
    "node_undrained",
    "gateway_restarted",
    "gateway_restart_failed",
    "drift_found",
    "drift_gone",
    "node_lease_ended",
    "node_moved",
    "versions_pruned",
    "alarm_raised",
    "alarm_cleared",
    "manager_unreachable",
    "manager_reachable",
    "rollout_started",
    "rollout_advanced",
    "rollout_paused",
    "rollout_resumed",
    "rollout_halted",
    "rollout_rolled_back",
    "rollout_completed",
    "policy_changed",
    "fleet_frozen",
    "fleet_unfrozen",
    "enrollment_refused",
    "access_revoked",
    "team_changed",
    "team_publication_advanced",
    "team_publication_failed",
    "team_publication_reverted",
    "change_advanced",
    "resource_changed",
    "other",
];

/// The status icon next to an event, a node, or anything else that has a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusMark {
    Active,
    Unreachable,
    Down,
    Removed,
    Applied,
    Applying,
    Pending,
    Refused,
    Published,
    RolledBack,
    Drift,
    Held,
    Leader,
    Follower,
    Learner,
    ManagerUnreachable,
    Live,
    Reconnecting,
    Expiring,
    Dot,
}

/// Returns the status mark for a kind of event.
#[must_use]
pub fn mark(kind: EventKind) -> StatusMark {
    match kind {
        EventKind::LeaderElected | EventKind::LeadershipTransferred => StatusMark::Leader,
        EventKind::ManagerJoined
        | EventKind::ManagerPromoted
        | EventKind::ManagerReachable
        | EventKind::ManagerMoved => StatusMark::Follower,
        EventKind::NodeJoined | EventKind::NodeActive => StatusMark::Active,
        EventKind::NodeUnreachable => StatusMark::Unreachable,
        EventKind::NodeDown => StatusMark::Down,
        EventKind::ManagerUnreachable => StatusMark::ManagerUnreachable,
        EventKind::NodeRemoved | EventKind::ManagerRemoved => StatusMark::Removed,
        EventKind::NodeRefused
        | EventKind::VersionRefused
        | EventKind::RolloutHalted
        | EventKind::TeamPublicationFailed => StatusMark::Refused,
        EventKind::VersionPublished
        | EventKind::RolloutStarted
        | EventKind::RolloutAdvanced
        | EventKind::TeamPublicationAdvanced
        | EventKind::ChangeAdvanced
        | EventKind::RolloutResumed => StatusMark::Published,
        EventKind::RolloutPaused | EventKind::FleetFrozen => StatusMark::Held,
        EventKind::RolloutRolledBack | EventKind::TeamPublicationReverted => StatusMark::RolledBack,
        EventKind::VersionApplied | EventKind::RolloutCompleted => StatusMark::Applied,
        EventKind::LicenseStateChanged | EventKind::LicenseNotice => StatusMark::Expiring,
        EventKind::LicenseUnverified
        | EventKind::EnrollmentRefused
        | EventKind::GossipBlocked
        | EventKind::GatewayRestartFailed
        | EventKind::NodeLeaseEnded
        | EventKind::NodeMoved
        | EventKind::AlarmRaised
        | EventKind::DriftFound => StatusMark::Unreachable,
        EventKind::GroupFormed
        | EventKind::GroupRestored
        | EventKind::GroupRecovered
        | EventKind::BackupFailed
        | EventKind::BackupSaved
        | EventKind::VersionsPruned
        | EventKind::LicenseInstalled
        | EventKind::LicenseRemoved
        | EventKind::TokenCreated
        | EventKind::TokenRevoked
        | EventKind::AccessRevoked
        | EventKind::FleetCreated
        | EventKind::FleetRemoved
        | EventKind::ClockHeld
        | EventKind::ClockConfirmed
        | EventKind::ClockReset
        | EventKind::ClockOff
        | EventKind::ClockRight
        | EventKind::FeatureLevelRaised
        | EventKind::SecretRotated
        | EventKind::LicenseVerified
        | EventKind::GossipOpen
        | EventKind::GossipKeysChanged
        | EventKind::NodeDrained
        | EventKind::NodeUndrained
        | EventKind::GatewayRestarted
        | EventKind::AlarmCleared
        | EventKind::DriftGone
        | EventKind::StatisticsWindow
        | EventKind::PolicyChanged
        | EventKind::TeamChanged
        | EventKind::ResourceChanged
        | EventKind::FleetUnfrozen
        | EventKind::Other => StatusMark::Dot,
    }
}

/// Whether an event is shown to users. Statistics windows close every minute, so their events would crowd out all others.
#[must_use]
pub fn is_visible(event: &Event) -> bool {
    event.kind != EventKind::StatisticsWindow
}

/// Inserts `event` into a newest-first list unless it is a duplicate, and truncates the list to `limit`.
pub fn insert_sorted(events: &mut Vec<Event>, event: Event, limit: usize) {
    let key = |e: &Event| (e.index, e.position);
    if events.iter().any(|known| key(known) == key(&event)) {
        return;
    }
    let index = events
        .iter()
        .position(|known| key(known) < key(&event))
        .unwrap_or(events.len());
    events.insert(index, event);
    events.truncate(limit);
}

/// Returns annotations for a fleet's charts: its six most recent failures and published versions.
#[must_use]
pub fn chart_annotations(events: &[Event], fleet: &str) -> Vec<ChartAnnotation> {
    let in_fleet = |event: &&Event| event.fleet.as_deref().is_none_or(|f| f == fleet);
    events
        .iter()
        .filter(in_fleet)
        .filter_map(|event| {
            let kind = match event.kind {
                EventKind::NodeUnreachable
                | EventKind::NodeDown
                | EventKind::RolloutHalted
                | EventKind::RolloutRolledBack => AnnotationKind::Warning,
                EventKind::VersionPublished => AnnotationKind::Published,
                _ => return None,
            };
            Some(ChartAnnotation {
                at: clock::parse(&event.time)?,
                kind,
                title: event.message.clone(),
            })
        })
        .take(6)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(index: u64, kind: EventKind) -> Event {
        Event {
            term: None,
            index,
            position: 0,
            time: "2026-11-17T13:32:08Z".to_owned(),
            kind,
            fleet: None,
            subject_id: None,
            subject_name: None,
            version: None,
            message: format!("event {index}"),
        }
    }

    #[test]
    fn an_event_is_listed_once_and_the_newest_is_first() {
        let mut list = vec![
            event(5, EventKind::NodeJoined),
            event(3, EventKind::NodeJoined),
        ];
        insert_sorted(&mut list, event(5, EventKind::NodeJoined), 10);
        insert_sorted(&mut list, event(4, EventKind::NodeActive), 10);
        insert_sorted(&mut list, event(9, EventKind::NodeDown), 3);
        let order: Vec<_> = list.iter().map(|e| e.index).collect();
        assert_eq!(order, [9, 5, 4]);
    }

    #[test]
    fn every_kind_of_the_api_is_listened_to() {
        for name in STREAM_KINDS {
            let json = format!("\"{name}\"");
            let kind: EventKind = serde_json::from_str(&json).expect("every name is a kind");
            assert!(name == "other" || kind != EventKind::Other, "{name}");
        }
        let documented = include_str!("../../../server/manager/src/http/openapi.json");
        let documented: serde_json::Value = serde_json::from_str(documented).expect("JSON");
        for kind in documented["components"]["schemas"]["EventKind"]["enum"]
            .as_array()
            .expect("kinds")
        {
            let name = kind.as_str().expect("a name");
            assert!(STREAM_KINDS.contains(&name), "nobody listens to {name}");
        }
    }

    #[test]
    fn charts_mark_trouble_and_publications_of_their_fleet_only() {
        let mut list = [
            event(3, EventKind::VersionPublished),
            event(2, EventKind::TokenCreated),
            event(1, EventKind::NodeDown),
        ];
        assert_eq!(chart_annotations(&list, "default").len(), 2);
        list[0].fleet = Some("edge".to_owned());
        assert_eq!(chart_annotations(&list, "default").len(), 1);
        assert_eq!(chart_annotations(&list, "edge").len(), 2);
        assert!(!is_visible(&event(1, EventKind::StatisticsWindow)));
    }
}
