//! Tests of the health findings that are attributed to a version, and of the rollback target.

use std::sync::Arc;

use super::*;
use crate::{Command, Digest, RolloutOptions, VersionPublication, VersionRecord};

/// The endpoints of a test version, selected by the first byte of its digest.
fn endpoints(version: &VersionRecord) -> Option<Arc<EndpointSet>> {
    let paths: &[&str] = match version.digest.0[0] {
        1 => &["/a", "/b"],
        2 => &["/new"],
        3 => &["/b"],
        _ => return None,
    };
    let methods = std::collections::BTreeSet::from(["GET".to_owned()]);
    let all = paths.iter().map(|path| ((*path).into(), methods.clone()));
    Some(Arc::new(all.collect()))
}

fn health(group: &TestCluster) -> HealthReport {
    let limits = HealthLimits::default();
    check_health(
        &group.state,
        &limits,
        &endpoints,
        &|_, _| Default::default(),
        &|_| None,
        group.now,
    )
}

/// Each finding's symptom, with the version that introduced it.
fn symptoms(group: &TestCluster) -> Vec<(Option<u64>, HealthSymptom)> {
    let all = health(group).findings.into_iter();
    all.map(|it| (it.version, it.symptom)).collect()
}

fn rollback_target(group: &TestCluster) -> Option<u64> {
    health(group).rollback_targets.values().next().copied()
}

/// Whether the newest version is healthy.
fn is_healthy(group: &TestCluster) -> bool {
    !health(group).healthy_fleets.is_empty()
}

/// Publishes `content` at the start of a minute. Node 1 applies it, or refuses it with `refusal`.
fn publish(group: &mut TestCluster, content: u8, refusal: Option<&str>) {
    publish_with(group, content, refusal, RolloutOptions::default());
}

fn publish_with(
    group: &mut TestCluster,
    content: u8,
    refusal: Option<&str>,
    options: RolloutOptions,
) {
    let fleet = FleetName::default_fleet();
    let newest = group.state.newest_version(&fleet);
    let parent = newest.map(|it| it.digest);
    let digest = Digest([content; 32]);
    let publication = VersionPublication {
        fleet: fleet.clone(),
        parent,
        digest,
        body: vec![content].into(),
        size_bytes: 1,
        author: "maria".into(),
        message: String::new(),
    };
    group.apply(Command::PublishWith {
        publication,
        upload: None,
        options: Box::new(options),
        files: None,
    });
    let fleet = group.state.fleet(&fleet).expect("a fleet").clone();
    group.apply(Command::AcknowledgeVersion {
        node_id: id(1),
        epoch: group.state.meta().epoch,
        generation: fleet.generation,
        number: fleet.newest,
        digest,
        rendered: digest,
        refusal: refusal.map(Into::into),
    });
}

/// Both nodes report `rows` (path, status, count) once a minute for `minutes` minutes.
fn serve(group: &mut TestCluster, minutes: u64, rows: &[(&str, u16, u64)]) {
    for _ in 0..minutes {
        for node in 1..=2 {
            let rows = rows.iter();
            let rows = rows.map(|(path, status, count)| endpoint(path, &[(*status, *count)], &[]));
            let sample = sample(group.now, rows.collect());
            group.send(node, sample);
        }
        group.advance(MINUTE_MS);
    }
}

/// A cluster in which v1 has served successfully for several minutes.
fn with_healthy_v1() -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    publish(&mut group, 1, None);
    serve(&mut group, 8, &[("/a", 200, 50), ("/b", 200, 10)]);
    group
}

#[test]
fn a_version_without_the_endpoints_in_use_is_an_outage_and_the_one_before_is_offered() {
    let mut group = with_healthy_v1();
    assert_eq!(
        (symptoms(&group), rollback_target(&group)),
        (Vec::new(), None)
    );
    publish(&mut group, 2, None);
    serve(&mut group, 2, &[("/a", 404, 50), ("/b", 404, 10)]);
    let removed = |requests| HealthSymptom::RemovedEndpoints {
        requests,
        missed: requests,
        worst: ("/a".into(), "GET".into()),
    };
    assert_eq!(symptoms(&group), [(Some(2), removed(120))]);
    assert_eq!(rollback_target(&group), Some(1));

    // A version that tried to fix the problem, but fails too, must not become the rollback target.
    publish(&mut group, 4, None);
    serve(&mut group, 3, &[("/a", 404, 50), ("/b", 404, 10)]);
    assert!(matches!(
        symptoms(&group)[..],
        [(
            Some(2),
            HealthSymptom::Rejected {
                fleet_wide: true,
                ..
            }
        )]
    ));
    assert_eq!(rollback_target(&group), Some(1));

    publish(&mut group, 1, None);
    serve(&mut group, 2, &[("/a", 200, 50), ("/b", 200, 10)]);
    assert_eq!(symptoms(&group), []);
    assert_eq!(
        rollback_target(&group),
        None,
        "v1 is what serves, the others were bad"
    );
}

/// Restarting the nodes is the first remedy that an operator tries. It must not clear the finding, although restarted nodes no
/// longer know the endpoints of earlier versions.
#[test]
fn an_outage_is_still_reported_after_the_nodes_restart() {
    let mut group = with_healthy_v1();
    publish(&mut group, 2, None);
    serve(&mut group, 2, &[("/a", 404, 50), ("/b", 404, 10)]);
    serve(&mut group, 4, &[("(no route)", 404, 60)]);
    let all = symptoms(&group);
    let fleet_wide = all.iter().find(|(_, it)| {
        matches!(
            it,
            HealthSymptom::Rejected {
                fleet_wide: true,
                ..
            }
        )
    });
    assert_eq!(
        fleet_wide.map(|(version, _)| *version),
        Some(Some(2)),
        "{all:?}"
    );
    serve(&mut group, 30, &[("(no route)", 404, 60)]);
    let all = symptoms(&group);
    assert!(
        matches!(
            all[..],
            [(
                Some(2),
                HealthSymptom::Rejected {
                    fleet_wide: true,
                    ..
                }
            )]
        ),
        "{all:?}"
    );
}

#[test]
fn an_endpoint_that_is_gone_has_no_alarm_of_its_own_any_more() {
    let mut group = with_healthy_v1();
    serve(&mut group, 1, &[("/a", 503, 50), ("/b", 200, 500)]);
    assert_eq!(symptoms(&group).len(), 2, "the fleet and the endpoint");
    publish(&mut group, 3, None);
    serve(&mut group, 1, &[("/b", 200, 9_000)]);
    assert_eq!(symptoms(&group), []);
}

#[test]
fn a_few_requests_for_a_removed_endpoint_are_reported_for_an_hour() {
    let mut group = with_healthy_v1();
    publish(&mut group, 3, None);
    let rows = [("/a", 404, 3), ("/b", 200, 1_000)];
    serve(&mut group, 5, &rows);
    let is_reported = |group: &TestCluster| {
        matches!(
            symptoms(group)[..],
            [(Some(2), HealthSymptom::RemovedEndpoints { .. })]
        )
    };
    assert!(is_reported(&group), "{:?}", symptoms(&group));
    serve(&mut group, 60, &rows);
    assert_eq!(symptoms(&group), []);
}

#[test]
fn requests_for_a_removed_endpoint_keep_their_share_until_they_have_clearly_stopped() {
    let mut group = with_healthy_v1();
    publish(&mut group, 3, None);
    serve(&mut group, 2, &[("/a", 404, 10), ("/b", 200, 40)]);
    let during = symptoms(&group);
    assert_eq!(during.len(), 1);
    serve(&mut group, 1, &[("/b", 200, 40)]);
    assert_eq!(symptoms(&group), during);
    serve(&mut group, 1, &[("/b", 200, 40)]);
    assert_eq!(symptoms(&group), []);
}

#[test]
fn an_endpoint_stays_removed_while_no_node_runs_and_when_one_returns_with_an_old_version() {
    let mut group = with_healthy_v1();
    let meta = group.state.meta().clone();
    group.apply(Command::AcknowledgeVersion {
        node_id: id(2),
        epoch: meta.epoch,
        generation: meta.generation,
        number: 1,
        digest: Digest([1; 32]),
        rendered: Digest([1; 32]),
        refusal: None,
    });
    publish(&mut group, 3, None);
    serve(&mut group, 3, &[("/a", 404, 50), ("/b", 200, 10)]);
    for node in [1, 2] {
        group.apply(Command::LeaveNode {
            node_id: id(node),
            hold_seat: true,
        });
        let all = symptoms(&group);
        assert!(
            matches!(all[..], [(Some(2), HealthSymptom::RemovedEndpoints { .. })]),
            "{all:?}"
        );
    }
}

#[test]
fn rejections_are_reported_if_a_version_causes_them_and_not_if_an_attacker_does() {
    let mut group = with_healthy_v1();
    publish(&mut group, 5, None);
    // An attacker guesses passwords and paths, while all other clients are served.
    let attack = [
        ("/a", 200, 50),
        ("/b", 200, 10),
        ("/b", 401, 5_000),
        ("(no route)", 404, 9_000),
    ];
    serve(&mut group, 3, &attack);
    assert_eq!(symptoms(&group), []);
    assert_eq!(rollback_target(&group), Some(1));

    serve(&mut group, 6, &[("/a", 200, 50), ("/b", 200, 10)]);
    publish(&mut group, 6, None);
    serve(&mut group, 3, &[("/a", 200, 500), ("/b", 401, 10)]);
    let rejected = HealthSymptom::Rejected {
        fleet_wide: false,
        endpoint: Some(("/b".into(), "GET".into())),
        requests: 40,
        rejected: 40,
    };
    assert_eq!(symptoms(&group), [(Some(3), rejected)]);
    assert_eq!(rollback_target(&group), Some(2));
}

#[test]
fn a_drop_in_steady_traffic_since_a_version_is_reported() {
    let mut group = with_healthy_v1();
    publish(&mut group, 7, None);
    serve(&mut group, 3, &[]);
    let dropped = HealthSymptom::TrafficDrop {
        before: 120,
        current: 0,
    };
    assert_eq!(symptoms(&group), [(Some(2), dropped)]);
    // Here the traffic ends only long after the publication, so the version is not the cause.
    let mut group = with_healthy_v1();
    publish(&mut group, 7, None);
    serve(&mut group, 10, &[("/a", 200, 50), ("/b", 200, 10)]);
    serve(&mut group, 10, &[]);
    assert_eq!(symptoms(&group), []);
}

#[test]
fn a_drop_in_traffic_is_reported_however_briefly_the_versions_around_it_served() {
    for minutes in 1..=6 {
        let mut group = with_healthy_v1();
        publish(&mut group, 6, None);
        serve(&mut group, minutes + 1, &[("/a", 200, 50), ("/b", 200, 10)]);
        publish(&mut group, 7, None);
        serve(&mut group, minutes, &[]);
        publish(&mut group, 8, None);
        serve(&mut group, 3, &[]);
        let dropped = HealthSymptom::TrafficDrop {
            before: 120,
            current: 0,
        };
        assert_eq!(symptoms(&group), [(Some(3), dropped)], "{minutes}");
    }
}

#[test]
fn a_version_is_not_blamed_for_what_began_before_it_or_returned_long_after_its_repair() {
    let good = [("/a", 200, 50), ("/b", 200, 10)];
    let mut group = with_healthy_v1();
    serve(&mut group, 10, &[]);
    publish(&mut group, 7, None);
    serve(&mut group, 5, &[]);
    assert_eq!(symptoms(&group), []);

    for bad in [&[][..], &[("/a", 403, 50), ("/b", 200, 10)]] {
        let mut group = with_healthy_v1();
        publish(&mut group, 7, None);
        serve(&mut group, 4, bad);
        publish(&mut group, 8, None);
        serve(&mut group, 20, &good);
        serve(&mut group, 6, bad);
        let all = symptoms(&group);
        assert!(all.iter().all(|it| it.0.is_none()), "{all:?}");
        assert_eq!(all.is_empty(), bad.is_empty(), "{all:?}");
    }
}

#[test]
fn rejections_are_reported_if_no_healthy_version_served_the_endpoint_for_a_whole_minute() {
    let rows = |status| [("/a", 200, 500), ("/c", status, 50)];
    for mut group in [TestCluster::bootstrapped(), with_healthy_v1()] {
        for content in [5, 6] {
            publish(&mut group, content, None);
            serve(&mut group, 1, &rows(200));
        }
        let version = group.state.serving_version(&FleetName::default_fleet()) + 1;
        // A further version that changes nothing does not make the rejections normal.
        for content in [7, 8] {
            publish(&mut group, content, None);
            serve(&mut group, 8, &rows(429));
            let all = symptoms(&group);
            assert!(
                matches!(all[..], [(Some(it), HealthSymptom::Rejected { .. })] if it == version),
                "{all:?}"
            );
        }
    }
}

#[test]
fn failures_name_the_version_with_which_they_began_if_they_began_with_one() {
    let mut group = with_healthy_v1();
    publish(&mut group, 8, None);
    serve(&mut group, 2, &[("/a", 503, 50), ("/b", 200, 10)]);
    let all = symptoms(&group);
    assert!(
        matches!(
            all[..],
            [
                (Some(2), HealthSymptom::Fleet { .. }),
                (Some(2), HealthSymptom::Endpoint { .. })
            ]
        ),
        "{all:?}"
    );
    assert_eq!(rollback_target(&group), Some(1));
    let mut group = with_healthy_v1();
    publish(&mut group, 8, None);
    serve(&mut group, 20, &[("/a", 200, 50), ("/b", 200, 10)]);
    serve(&mut group, 2, &[("/a", 503, 50), ("/b", 200, 10)]);
    let all = symptoms(&group);
    assert!(
        matches!(
            all[..],
            [
                (None, HealthSymptom::Fleet { .. }),
                (None, HealthSymptom::Endpoint { .. })
            ]
        ),
        "{all:?}"
    );
}

#[test]
fn a_version_that_the_gateways_refused_is_not_a_rollback_target() {
    let mut group = with_healthy_v1();
    publish(&mut group, 9, Some("no such endpoint"));
    serve(&mut group, 3, &[("/a", 200, 50), ("/b", 200, 10)]);
    assert_eq!(
        rollback_target(&group),
        Some(1),
        "which the nodes still serve"
    );
    publish(&mut group, 10, None);
    serve(&mut group, 3, &[("/a", 200, 50), ("/b", 200, 10)]);
    assert_eq!(
        (symptoms(&group), rollback_target(&group)),
        (Vec::new(), Some(1))
    );
}

#[test]
fn the_newest_version_serves_well_once_it_has_answered_and_while_nothing_is_wrong_with_it() {
    let good = [("/a", 200, 50), ("/b", 200, 10)];
    let mut group = with_healthy_v1();
    assert!(is_healthy(&group));
    publish(&mut group, 5, None);
    assert!(!is_healthy(&group), "nobody has asked it yet");
    serve(&mut group, 3, &good);
    assert!(is_healthy(&group));
    serve(&mut group, 9, &good);
    serve(&mut group, 6, &[("/a", 503, 50), ("/b", 200, 10)]);
    assert!(!is_healthy(&group), "it fails, whoever is to blame");

    // A small share of the requests is still for the removed endpoint.
    let mut group = with_healthy_v1();
    publish(&mut group, 3, None);
    serve(&mut group, 5, &[("/a", 404, 3), ("/b", 200, 1_000)]);
    assert!(!is_healthy(&group));

    let mut group = with_healthy_v1();
    publish(&mut group, 9, Some("no such endpoint"));
    serve(&mut group, 3, &good);
    assert!(!is_healthy(&group), "a gateway refuses it");
}

#[test]
fn a_rollback_that_removes_an_endpoint_is_reported_only_if_the_endpoint_worked() {
    for (status, expected) in [(200, 1), (503, 0)] {
        let mut group = TestCluster::bootstrapped();
        publish(&mut group, 3, None);
        serve(&mut group, 3, &[("/b", 200, 10)]);
        publish(&mut group, 1, None);
        serve(&mut group, 3, &[("/a", status, 50), ("/b", 200, 10)]);
        publish_with(
            &mut group,
            3,
            None,
            RolloutOptions {
                rollback_to: Some(1),
                ..RolloutOptions::default()
            },
        );
        assert_eq!(
            group.state.version_status(&FleetName::default_fleet(), 2),
            crate::VersionStatus::RolledBack
        );
        serve(&mut group, 3, &[("/a", 404, 50), ("/b", 200, 10)]);
        let removed = symptoms(&group)
            .into_iter()
            .filter(|it| matches!(it.1, HealthSymptom::RemovedEndpoints { .. }));
        assert_eq!(removed.count(), expected, "{status}");
        assert_eq!(
            group
                .state
                .version_before(&FleetName::default_fleet(), 3, group.now),
            Some(2)
        );
    }
}
