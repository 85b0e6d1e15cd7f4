//! Tests that one cause is one group, with the right name.

use krakend_domain::{
    AccessChange, AccessCommand, Command, EndpointSample, IncidentSeverity, MINUTE_MS,
    NotificationFormat,
};

use super::leader::*;
use crate::NotificationEvent::{Opened, Resolved};
use crate::{AlarmKind, incident_labels};

#[test]
fn a_dead_host_is_one_page_and_its_cause_outlives_the_evidence() {
    let mut leader = TestLeader::new();
    leader.set_destination(
        "chat",
        destination(NotificationFormat::Slack, IncidentSeverity::Info),
    );
    leader.serve(10 * MINUTE_MS, &orders_are_down());
    assert_eq!(
        leader.only_page(),
        "orders:8000 refuses connections; 3 endpoints fail"
    );
    assert_eq!(leader.events("chat"), [Opened]);
    leader.serve(5 * MINUTE_MS, &healthy());
    assert_eq!(leader.events("chat"), [Resolved]);

    leader.fail_over();
    let incident = &leader.incidents(AlarmKind::EndpointFailing)[0];
    assert_eq!(
        leader.state.incident_cause(incident.id).unwrap().summary,
        "orders:8000 refuses connections"
    );
    let expected = matchers(&[
        ("cause", "orders:8000"),
        ("endpoint", "GET /orders/a"),
        ("fleet", "default"),
        ("host", "orders:8000"),
        ("kind", "endpoint-failing"),
    ]);
    assert_eq!(incident_labels(&leader.state, incident), expected.0);
}

#[test]
fn alertmanager_and_an_existing_json_destination_get_each_incident() {
    let mut leader = TestLeader::new();
    for format in [NotificationFormat::Alertmanager, NotificationFormat::Json] {
        leader.set_destination(format.name(), destination(format, IncidentSeverity::Info));
    }
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    let count = leader.state.incidents().count();
    assert!(count >= 4);
    assert_eq!(
        [
            leader.events("alertmanager").len(),
            leader.events("json").len()
        ],
        [count; 2]
    );
}

#[test]
fn a_second_cause_gets_its_own_page_and_a_failover_repeats_neither() {
    let mut leader = TestLeader::new();
    leader.serve(3 * MINUTE_MS, &orders_are_down());
    for _ in 0..2 {
        leader.serve(3 * MINUTE_MS, &PATHS.map(refused));
        leader.fail_over();
    }
    assert_eq!(leader.pages.len(), 2, "{:?}", leader.pages);
    assert!(leader.pages[1].starts_with("users:8000 refuses connections"));
}

#[test]
fn an_endpoint_that_is_first_called_late_in_an_outage_joins_its_group() {
    let mut leader = TestLeader::new();
    leader.serve(5 * MINUTE_MS, &[refused("/orders/a"), ok("/users")]);
    leader.serve(5 * MINUTE_MS, &orders_are_down());
    assert_eq!(leader.incidents(AlarmKind::EndpointFailing).len(), 3);
    leader.only_page();
}

#[test]
fn a_node_that_fails_alone_is_named_in_place_of_the_hosts_that_it_cannot_reach() {
    let mut leader = TestLeader::new();
    let loads = PATHS.map(|path| [ok(path).on_node(1), refused(path).on_node(2)]);
    leader.serve(5 * MINUTE_MS, &loads.concat());
    assert!(
        leader.only_page().starts_with("Node gateway-2 is failing"),
        "{:?}",
        leader.pages
    );
}

#[test]
fn a_dead_key_server_pages_and_a_revoked_token_only_warns() {
    let mut leader = TestLeader::new();
    leader.serve(
        3 * MINUTE_MS,
        &PATHS.map(|path| responses(path, 401, 20).rejected("token-key")),
    );
    assert!(leader.only_page().starts_with("The key server"));

    for reason in ["token-revoked", "krakend"] {
        let mut leader = TestLeader::new();
        leader.apply(Command::Access(Box::new(AccessCommand {
            fleet: fleet(),
            by: "admin".into(),
            change: AccessChange::AddRevocation {
                claim: "sub".into(),
                value: "maria".into(),
                expires_ms: None,
            },
        })));
        leader.serve(
            90 * MINUTE_MS,
            &except([responses("/users", 401, 20).rejected(reason)]),
        );
        assert_eq!(
            leader.incidents(AlarmKind::EndpointUnauthorized).len(),
            1,
            "{reason}"
        );
        assert_eq!(leader.pages, [""; 0], "{reason}");
    }
}

#[test]
fn an_incident_that_an_old_release_opened_without_details_ends_under_its_own_id() {
    let mut leader = TestLeader::new();
    let alarm = crate::ActiveAlarm::new(AlarmKind::EndpointFailing, leader.now, "it fails")
        .fleet(&fleet())
        .subject(crate::EndpointName::new("GET", "/users").to_subject());
    leader.change_incident(krakend_domain::IncidentCommand::Observe(
        alarm.to_observation(),
    ));
    leader.serve(3 * MINUTE_MS, &except([refused("/users")]));
    let id = leader.only_incident(AlarmKind::EndpointFailing).id;
    assert_eq!(leader.state.incident_details(id), None);
    let pages = leader.pages.len();
    leader.fail_over();
    leader.serve(5 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(3 * MINUTE_MS, &healthy());
    assert_eq!(leader.only_incident(AlarmKind::EndpointFailing).id, id);
    assert_eq!(leader.pages.len(), pages);
    leader.assert_recovered();
}

#[test]
fn backends_are_one_cause_only_if_they_begin_to_fail_together() {
    let dead = |count: usize| {
        except(
            PATHS[..count]
                .iter()
                .map(|path| refused(path).refused_by(&path.replace('/', "-"))),
        )
    };
    let mut leader = TestLeader::new();
    leader.serve(10 * MINUTE_MS, &dead(4));
    assert!(leader.only_page().starts_with("4 backends fail together"));

    let mut leader = TestLeader::new();
    for count in 1..=4 {
        leader.serve(3 * MINUTE_MS, &dead(count));
    }
    leader.serve(10 * MINUTE_MS, &dead(4));
    assert_eq!(leader.pages.len(), 4, "{:?}", leader.pages);
    assert!(
        leader
            .pages
            .iter()
            .all(|page| page.contains("refuses connections;") && !page.contains("together"))
    );
}

#[test]
fn a_host_that_recovers_ends_its_group_although_another_keeps_its_endpoint_incomplete() {
    let lacking = |host| {
        responses("/users", 200, 20)
            .marked(EndpointSample::INCOMPLETE)
            .refused_by(host)
    };
    let mut leader = TestLeader::new();
    leader.serve(
        25 * MINUTE_MS,
        &except([lacking("orders:8000"), refused("/orders/a")]),
    );
    leader.serve(8 * MINUTE_MS, &except([lacking("users:8000")]));
    leader.serve(
        3 * MINUTE_MS,
        &except([lacking("users:8000"), refused("/orders/a")]),
    );
    let hosts = leader
        .pages
        .iter()
        .map(|page| page.split(' ').next().unwrap());
    assert_eq!(
        Vec::from_iter(hosts),
        ["orders:8000", "users:8000", "orders:8000"]
    );
}
