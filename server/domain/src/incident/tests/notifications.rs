//! Tests which notifications a destination receives.

use super::*;
use crate::IncidentSeverity::{Critical, Info, Warning};
use crate::NotificationEvent::{self, Acknowledged, Escalated, Opened, Resolved};
use crate::{DestinationConfig, HOUR_MS, NotificationCommand, NotificationFormat, SecretText};

fn config(min_severity: IncidentSeverity) -> DestinationConfig {
    DestinationConfig {
        format: NotificationFormat::Json,
        url: SecretText("http://hooks/secret".into()),
        key: None,
        authorization: None,
        ca_pem: None,
        dashboard_url: None,
        fleets: [].into(),
        min_severity,
    }
}

impl SimulatedLeader {
    fn set_destination(&mut self, name: &str, config: DestinationConfig) {
        let command = NotificationCommand::SetDestination {
            name: name.into(),
            config: Some(config),
        };
        self.group.apply(Command::Notification(Box::new(command)));
    }

    /// Delivers until nothing is pending, with a failover after each notification.
    fn deliver(&mut self, name: &str) -> Vec<NotificationEvent> {
        let mut events = Vec::new();
        while let Some(next) = self
            .group
            .state
            .pending_notifications(name, self.group.now)
            .first()
        {
            let command = NotificationCommand::RecordDelivery {
                name: name.into(),
                incident: next.incident.id,
                state: next.delivered_state(),
            };
            self.group.apply(Command::Notification(Box::new(command)));
            self.fail_over();
            events.push(next.event);
        }
        events
    }

    fn end_all(&mut self) {
        self.observe_for(6 * MINUTE_MS, &[]);
    }

    fn silence(&mut self, id: u64, duration_ms: u64) {
        self.apply(IncidentCommand::SetSilence {
            id,
            duration_ms: Some(duration_ms),
            by: "ops".into(),
        });
    }
}

#[test]
fn each_destination_gets_each_change_that_passes_its_filter_once() {
    let mut leader = SimulatedLeader::new();
    leader.set_destination("all", config(Info));
    leader.set_destination("pager", config(Critical));
    let fleets = [FleetName::default_fleet()].into();
    leader.set_destination(
        "team",
        DestinationConfig {
            fleets,
            ..config(Info)
        },
    );
    leader.observe(&[observation("disk-low", Warning)]);
    leader.apply(IncidentCommand::SetAcknowledged {
        id: 1,
        is_acknowledged: true,
        by: "ops".into(),
    });
    assert_eq!(leader.deliver("all"), [Opened, Acknowledged]);
    assert_eq!(leader.deliver("pager"), []);
    leader.observe(&[observation("disk-low", Critical)]);
    assert_eq!(leader.only_incident("disk-low").acknowledgement, None);
    assert_eq!(
        [leader.deliver("all"), leader.deliver("pager")],
        [[Escalated], [Opened]]
    );
    leader.end_all();
    assert_eq!(
        [leader.deliver("all"), leader.deliver("pager")],
        [[Resolved], [Resolved]]
    );
    assert_eq!(leader.deliver("team"), []);
}

#[test]
fn a_destination_that_was_down_catches_up_on_a_day_and_a_new_one_on_open_incidents() {
    let mut leader = SimulatedLeader::new();
    leader.set_destination("down", config(Info));
    for delay_ms in [25 * HOUR_MS, HOUR_MS] {
        leader.observe(&[observation("disk-low", Warning)]);
        leader.end_all();
        leader.group.advance(delay_ms);
    }
    leader.observe(&[observation("drift", Warning)]);
    leader.set_destination("new", config(Info));
    let url = SecretText("http://hooks/corrected".into());
    leader.set_destination(
        "down",
        DestinationConfig {
            url,
            ..config(Info)
        },
    );
    assert_eq!(leader.deliver("down"), [Opened, Resolved, Opened]);
    assert_eq!(leader.deliver("new"), [Opened]);
    leader.set_destination("down", config(Info));
    assert_eq!(leader.deliver("down"), [Opened], "another URL");
}

#[test]
fn a_silence_covers_later_incidents_with_its_key_but_not_the_end_of_a_known_one() {
    let mut leader = SimulatedLeader::new();
    leader.set_destination("all", config(Info));
    let disk_low = [observation("disk-low", Warning)];
    leader.observe(&disk_low);
    assert_eq!(leader.deliver("all"), [Opened]);
    leader.silence(1, HOUR_MS);
    leader.end_all();
    assert_eq!(leader.deliver("all"), [Resolved]);
    leader.observe(&disk_low);
    leader.end_all();
    leader.observe(&disk_low);
    assert_eq!(leader.deliver("all"), []);
    leader.group.advance(HOUR_MS);
    assert_eq!(
        leader.deliver("all"),
        [Opened],
        "only the one that is still open"
    );
}

#[test]
fn a_period_without_a_leader_is_stored_once_and_resolved_where_it_was_reported() {
    let mut leader = SimulatedLeader::new();
    leader.set_destination("reached", config(Info));
    leader.set_destination("missed", config(Info));
    let since_ms = leader.group.now;
    leader.group.advance(MINUTE_MS);
    for _ in 0..2 {
        leader.apply(IncidentCommand::RecordLeaderless {
            observation: IncidentObservation {
                since_ms,
                ..observation(NO_LEADER_KIND, Critical)
            },
            ended_ms: leader.group.now,
            notified: vec!["reached".into()],
        });
    }
    assert_eq!(leader.only_incident(NO_LEADER_KIND).started_ms, since_ms);
    assert_eq!(leader.deliver("reached"), [Resolved]);
    assert_eq!(leader.deliver("missed"), [Opened, Resolved]);
}

#[test]
fn a_silence_does_not_cover_a_higher_severity() {
    let mut leader = SimulatedLeader::new();
    leader.set_destination("hook", config(Warning));
    leader.observe(&[observation("a", Warning)]);
    leader.silence(1, HOUR_MS);
    assert_eq!(leader.deliver("hook"), []);
    leader.observe(&[observation("a", Critical)]);
    assert_eq!(leader.deliver("hook"), [Opened]);
}

#[test]
fn a_second_outage_is_notified_although_the_lesser_problem_never_went_away() {
    use NotificationEvent::{Escalated, Opened, Resolved};
    let mut leader = SimulatedLeader::new();
    leader.set_destination("all", config(IncidentSeverity::Info));
    leader.set_destination("pager", config(IncidentSeverity::Critical));
    let outage = [observation("nodes-unreachable", IncidentSeverity::Critical)];
    let one_node = [observation("nodes-unreachable", IncidentSeverity::Warning)];
    for _ in 0..3 {
        leader.observe_for(40_000, &outage);
        leader.observe_for(10_000, &one_node);
    }
    assert_eq!(leader.deliver("pager"), [Opened]);
    assert_eq!(leader.deliver("all"), [Opened]);
    leader.observe_for(40_000, &one_node);
    assert_eq!(leader.deliver("pager"), [Resolved]);
    assert_eq!(leader.deliver("all"), [Resolved, Opened]);
    leader.silence(2, 60 * MINUTE_MS);
    leader.observe(&outage);
    assert_eq!(leader.deliver("pager"), [Opened]);
    assert_eq!(leader.deliver("all"), [Escalated]);
}

#[test]
fn an_ended_incident_is_not_acknowledged() {
    let mut leader = SimulatedLeader::new();
    leader.observe(&[observation("disk-low", Warning)]);
    leader.end_all();
    leader.apply(IncidentCommand::SetAcknowledged {
        id: 1,
        is_acknowledged: true,
        by: "ops".into(),
    });
    assert_eq!(leader.only_incident("disk-low").acknowledgement, None);
}

#[test]
fn a_delivery_does_not_end_the_failure_of_other_notifications() {
    let mut leader = SimulatedLeader::new();
    leader.set_destination("hook", config(Warning));
    leader.observe(&[observation("disk-low", Warning)]);
    let command = NotificationCommand::RecordResult {
        name: "hook".into(),
        error: Some("responded with 400".into()),
    };
    leader.group.apply(Command::Notification(Box::new(command)));
    assert_eq!(leader.deliver("hook"), [Opened]);
    let destination = leader.group.state.destination("hook").unwrap();
    assert!(destination.failure.is_some() && destination.last_delivery_ms.is_some());
}
