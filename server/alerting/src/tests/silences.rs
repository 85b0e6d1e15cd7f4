//! Tests of the silences and destinations that match labels.

use krakend_domain::{
    AlertingCommand, AuditActor, AuditChannel, Command, DestinationRouting, Digest, Grant,
    GrantKind, GrantSet, HOUR_MS, IdentityCommand, IncidentCommand, IncidentSeverity,
    IncidentSubject, LabelSilence, MINUTE_MS, NewToken, NotificationFormat, Team, TeamCommand,
    TokenRecord, TokenRole, TokenScope,
};

use super::leader::*;
use crate::AlarmKind;
use crate::NotificationEvent::{Acknowledged, Opened, Resolved};

impl TestLeader {
    pub fn plan_silence(&mut self, label: (&str, &str), delay_ms: u64, duration_ms: u64) {
        self.change_alerting(AlertingCommand::AddSilence(LabelSilence {
            matchers: matchers(&[label]),
            starts_ms: self.now + delay_ms,
            ends_ms: self.now + delay_ms + duration_ms,
            by: "ops".into(),
            comment: String::new(),
        }));
    }

    fn acknowledge_incident(&mut self, id: u64) {
        self.change_incident(IncidentCommand::SetAcknowledged {
            id,
            is_acknowledged: true,
            by: "ops".into(),
        });
    }

    pub fn route(&mut self, name: &str, label: (&str, &str)) {
        self.change_alerting(AlertingCommand::SetDestination {
            name: name.into(),
            config: destination(NotificationFormat::Json, IncidentSeverity::Warning),
            routing: DestinationRouting {
                is_grouped: true,
                matchers: matchers(&[label]),
            },
        });
    }
}

#[test]
fn maintenance_within_its_silence_pages_nobody_even_if_it_takes_all_of_it() {
    let mut leader = TestLeader::new();
    leader.plan_silence(("host", "orders:*"), 5 * MINUTE_MS, 10 * MINUTE_MS);
    leader.serve(5 * MINUTE_MS, &healthy());
    leader.serve(10 * MINUTE_MS, &orders_are_down());
    assert!(leader.state.open_incidents().count() > 0);
    leader.serve(10 * MINUTE_MS, &healthy());
    assert_eq!(leader.pages, [""; 0]);
}

#[test]
fn an_outage_before_or_beyond_the_silence_pages() {
    for delay_ms in [0, HOUR_MS] {
        let mut leader = TestLeader::new();
        leader.plan_silence(("host", "orders:8000"), delay_ms, 5 * MINUTE_MS);
        leader.serve(8 * MINUTE_MS, &orders_are_down());
        leader.only_page();
    }
}

#[test]
fn a_silence_does_not_hide_another_cause() {
    let mut leader = TestLeader::new();
    leader.plan_silence(("host", "orders:8000"), 0, HOUR_MS);
    leader.serve(5 * MINUTE_MS, &orders_are_down());
    leader.serve(2 * MINUTE_MS, &PATHS.map(refused));
    assert!(leader.only_page().starts_with("users:8000"));
}

#[test]
fn a_silence_does_not_hide_the_next_cause_of_the_same_endpoints() {
    let mut leader = TestLeader::new();
    leader.plan_silence(("host", "users:8000"), 0, HOUR_MS);
    leader.serve(5 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(
        5 * MINUTE_MS,
        &except([responses("/users", 500, 20).rejected("extra-config")]),
    );
    assert!(
        leader
            .only_page()
            .starts_with("The gateway rejects requests")
    );
}

#[test]
fn a_destination_gets_the_groups_with_its_labels_and_their_end_despite_a_silence() {
    let mut leader = TestLeader::new();
    leader.route("orders", ("endpoint", "GET /orders/b"));
    leader.route("users", ("host", "users:8000"));
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    assert_eq!(leader.events("orders"), [Opened]);
    leader.plan_silence(("fleet", "default"), 0, HOUR_MS);
    leader.serve(3 * MINUTE_MS, &healthy());
    assert_eq!(leader.events("orders"), [Resolved]);
    assert_eq!(leader.events("users"), []);
}

#[test]
fn a_silence_does_not_hide_a_second_host_of_one_endpoint() {
    let mut leader = TestLeader::new();
    leader.plan_silence(("host", "users:8000"), 0, HOUR_MS);
    leader.serve(5 * MINUTE_MS, &except([refused("/users")]));
    let both = except([
        refused("/users"),
        refused("/users").refused_by("profiles:8000"),
    ]);
    leader.serve(4 * MINUTE_MS, &both);
    assert!(leader.only_page().contains("profiles:8000"));
    leader.serve(10 * MINUTE_MS, &both);
    leader.only_page();
}

#[test]
fn the_fleet_does_not_page_for_failures_whose_endpoints_are_silenced() {
    for (pattern, pages) in [("GET /orders/*", 0), ("GET /orders/a", 1)] {
        let mut leader = TestLeader::new();
        leader.plan_silence(("endpoint", pattern), 0, HOUR_MS);
        leader.serve(5 * MINUTE_MS, &orders_are_down());
        leader.serve(5 * MINUTE_MS, &healthy());
        assert_eq!(leader.pages.len(), pages, "{pattern}");
    }
}

#[test]
fn an_acknowledgement_covers_the_whole_outage_in_every_destination() {
    let mut leader = TestLeader::new();
    leader.route("a", ("endpoint", "GET /orders/a"));
    leader.route("b", ("endpoint", "GET /orders/b"));
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    assert_eq!([leader.events("a"), leader.events("b")], [[Opened]; 2]);
    let subject = IncidentSubject::Endpoint {
        method: "GET".into(),
        path: "/orders/a".into(),
    };
    let incident = leader
        .state
        .open_incidents()
        .find(|incident| incident.key.subject == subject);
    leader.change_incident(IncidentCommand::SetAcknowledged {
        id: incident.unwrap().id,
        is_acknowledged: true,
        by: "ops".into(),
    });
    assert_eq!(
        [leader.events("a"), leader.events("b")],
        [[Acknowledged]; 2]
    );
    let sent = leader.deliver(PAGER);
    assert!(
        sent[0]
            .group
            .title(&leader.state)
            .ends_with("endpoints fail")
    );
    let mut open = leader.state.open_incidents();
    assert!(open.all(|incident| incident.acknowledgement.is_some()));
}

#[test]
fn an_endpoint_that_joins_an_acknowledged_outage_is_acknowledged() {
    let mut leader = TestLeader::new();
    leader.serve(3 * MINUTE_MS, &except([refused("/orders/a")]));
    leader.acknowledge_incident(1);
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    assert!(leader.incidents(AlarmKind::EndpointFailing).len() > 1);
    let mut open = leader.state.open_incidents();
    assert!(open.all(|incident| incident.acknowledgement.is_some()));
}

#[test]
fn the_acknowledgement_of_a_silenced_outage_is_not_sent() {
    let mut leader = TestLeader::new();
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    leader.plan_silence(("host", "orders:8000"), 0, HOUR_MS);
    leader.acknowledge_incident(1);
    assert_eq!(leader.events(PAGER), []);
}

#[test]
fn the_last_silence_of_an_incident_holds_and_ending_it_spares_a_wider_one() {
    let mut leader = TestLeader::new();
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    let remaining_hours = |leader: &TestLeader| {
        let silence =
            crate::silence_of(&leader.state, leader.state.incident(1).unwrap(), leader.now);
        silence.map(|silence| (silence.until_ms - leader.now) / HOUR_MS)
    };
    let silence = |leader: &mut TestLeader, is_of_cause: bool, hours: Option<u64>| {
        let duration_ms = hours.map(|hours| hours * HOUR_MS);
        match duration_ms.filter(|_| is_of_cause) {
            Some(duration_ms) => {
                leader.change_alerting(AlertingCommand::AddSilence(LabelSilence {
                    matchers: matchers(&[("cause", "orders:8000"), ("fleet", "default")]),
                    starts_ms: leader.now,
                    ends_ms: leader.now + duration_ms,
                    by: "ops".into(),
                    comment: String::new(),
                }))
            }
            None => leader.change_incident(IncidentCommand::SetSilence {
                id: 1,
                duration_ms,
                by: "ops".into(),
            }),
        }
    };
    for [first, second] in [[true, true], [true, false], [false, true], [false, false]] {
        silence(&mut leader, first, Some(168));
        silence(&mut leader, second, Some(1));
        assert_eq!(remaining_hours(&leader), Some(1), "{first}, {second}");
        silence(&mut leader, false, None);
        assert_eq!(remaining_hours(&leader), None, "{first}, {second}");
    }
    leader.plan_silence(("fleet", "default"), 0, 2 * HOUR_MS);
    silence(&mut leader, true, Some(5));
    silence(&mut leader, false, None);
    assert_eq!(remaining_hours(&leader), Some(2));
}

#[test]
fn a_quiet_endpoint_does_not_page_for_maintenance_that_still_fills_its_window() {
    let mut leader = TestLeader::new();
    let minute = |leader: &mut TestLeader, load: Load| {
        leader.serve(STEP_MS, &except([load]));
        leader.serve(MINUTE_MS - STEP_MS, &except([responses("/users", 200, 0)]));
    };
    leader.plan_silence(("endpoint", "GET /users"), 0, 20 * MINUTE_MS);
    for _ in 0..20 {
        minute(&mut leader, responses("/users", 500, 2));
    }
    assert!(leader.state.open_incidents().count() > 0);
    for _ in 0..15 {
        minute(&mut leader, responses("/users", 200, 2));
    }
    assert_eq!(leader.pages, [""; 0]);
}

/// Gives two endpoints of the service `orders` to two teams, and returns a member of each.
fn add_two_teams(leader: &mut TestLeader) -> [AuditActor; 2] {
    [("a", 71), ("b", 72)].map(|(name, number)| {
        let team = Team {
            prefixes: [format!("/orders/{name}")].into(),
            ..Team::default()
        };
        let command = TeamCommand::SetTeam {
            name: name.into(),
            team: Some(team),
            by: "admin".into(),
        };
        leader.apply(command.in_fleet(&fleet()));
        let record = TokenRecord {
            id: node_id(number).0,
            name: name.into(),
            role: TokenRole::Viewer,
            sha256: Digest::default(),
            created_by: "admin".into(),
            expires_ms: None,
        };
        let grants = GrantSet::from_iter([Grant {
            kind: GrantKind::Member,
            team: Some(name.into()),
            fleets: [].into(),
        }]);
        let token = NewToken::with_grants(record, TokenScope::default(), &grants);
        leader.apply(Command::Identity(Box::new(IdentityCommand::create_token(
            token, grants,
        ))));
        AuditActor {
            token_id: Some(node_id(number).0),
            name: name.into(),
            role: None,
            address: None,
            via: AuditChannel::Api,
            request: String::new(),
            action: None,
        }
    })
}

#[test]
fn a_team_s_acknowledgement_does_not_stop_a_page_that_it_shares_with_another() {
    let mut leader = TestLeader::new();
    let members = add_two_teams(&mut leader);
    leader.route("shared", ("fleet", "default"));
    leader.route("own", ("team", "a"));
    let outage = except([refused("/orders/a"), refused("/orders/b")]);
    leader.serve(3 * MINUTE_MS, &outage);
    assert_eq!(
        [leader.events("shared"), leader.events("own")],
        [[Opened]; 2]
    );
    for (actor, shared, own) in [
        (&members[0], vec![], vec![Acknowledged]),
        (&members[1], vec![Acknowledged], vec![]),
    ] {
        let state = leader.state.clone();
        let mut open = state.open_incidents();
        let incident =
            open.find(|incident| state.team_of_incident(incident.id) == Some(&actor.name));
        let command = IncidentCommand::SetAcknowledged {
            id: incident.unwrap().id,
            is_acknowledged: true,
            by: actor.name.clone(),
        };
        leader.apply(Command::Audited {
            actor: actor.clone(),
            command: Box::new(Command::Incident(Box::new(command))),
        });
        assert_eq!(
            (leader.events("shared"), leader.events("own")),
            (shared, own)
        );
    }
}

#[test]
fn a_scanner_that_outlasts_maintenance_does_not_page() {
    let mut leader = TestLeader::new();
    let scanned = |status| {
        except([
            responses("/users", status, 20),
            responses("/users", 401, 60),
        ])
    };
    leader.serve(30 * MINUTE_MS, &scanned(200));
    leader.plan_silence(("fleet", "default"), 0, 20 * MINUTE_MS);
    leader.serve(20 * MINUTE_MS, &scanned(500));
    leader.serve(10 * MINUTE_MS, &scanned(200));
    assert_eq!(leader.pages, [""; 0]);
}
